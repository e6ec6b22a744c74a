// One key: its revisions, its lease, and its value now or at an earlier revision.

/** @import { Answers } from "../types.js" */
import { html, useState } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { bytes, duration, number } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { Text } from "../parts/contents.js";
import { live } from "../parts/live.js";
import { figure } from "../parts/text.js";

/** @param {Answers["keyspace/key"]} key */
function facts({ length, version, create_revision, mod_revision, lease, lease_ttl }) {
  return html`<div class="facts">
    ${figure(bytes(length), "size")}
    ${figure(number(version), "version")}
    ${figure(number(create_revision), "created at revision")}
    ${figure(number(mod_revision), "changed at revision")}
    ${figure(lease ?? "none", lease_ttl ? `lease of ${duration(lease_ttl * 1000)}` : "lease")}
  </div>`;
}

/** @param {{ value: string, truncated: boolean }} key @param {string} title */
export function contents({ value, truncated }, title) {
  return html`<section>
    <h2>${title}${truncated && " (the first 64 KiB)"}</h2>
    ${value ? html`<${Text} text=${value} />` : html`<p class="empty">This value is empty.</p>`}
  </section>`;
}

/** @param {{ name: string, revision: number }} props */
function Earlier({ name, revision }) {
  const polled = usePoll(String(revision), () => read("keyspace/key", "", { key: name, revision }));
  return live(polled, (key) => contents(key, `Value at revision ${number(revision)}`));
}

/** Shows nothing unless there is such a key, and the user may read it. @param {{ name: string }} props */
export function Key({ name }) {
  // 0 follows the key as it changes.
  const [revision, setRevision] = useState(0);
  const polled = usePoll(name, () => read("keyspace/key", "", { key: name }));
  /** @param {number} choice @param {string} label */
  const choose = (choice, label) => html`
    <button key=${choice} aria-pressed=${choice === revision} onClick=${() => setRevision(choice)}>${label}</button>`;
  return polled.data && html`<section class="key">
    <h2 class="path">${name}</h2>
    ${live(polled, (key) => html`
      ${facts(key)}
      ${revision ? html`<${Earlier} name=${name} revision=${revision} />` : contents(key, "Value")}
      ${(key.versions.length > 1 || revision > 0) && html`<section>
        <h2>Revisions</h2>
        <div class="versions">
          ${choose(0, "Latest")}
          ${key.versions.slice(1).map(({ mod_revision }) => choose(mod_revision, number(mod_revision)))}
        </div>
      </section>`}`)}
  </section>`;
}
