// What clients of Consul's API store: figures, the keys that begin with a prefix, and sessions.

/** @import { Answers, ConsulKey } from "../types.js" */
/** @import { Source } from "./list.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { bytes, count, number } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { PAGE_ROWS, table, usePages } from "../parts/table.js";
import { figure, headline, prose } from "../parts/text.js";
import { contents } from "./key.js";
import { Keys } from "./list.js";

/** @param {Answers["consul"]} all */
function summary(all) {
  if (!all.opened) return headline("Consul's API is off.", prose("to serve it, set `consul.listen` on every replica"));
  return headline(
    `Consul's API has ${count(all.keys, "key")} and ${count(all.sessions, "session")}.`,
    html`Its data takes ${bytes(all.bytes)}. Its catalog is under <a href=${link("services")}>Services</a>
      ${" "}and <a href=${link("hosts")}>Hosts</a>.`,
  );
}

/** Names need not be unique, so the start of the id follows. @param {ConsulKey} key */
const holder = ({ session, session_name }) => session && `${session_name || "session"} (${session.slice(0, 8)})`;

/** @type {Source<ConsulKey>} */
const KEYS = {
  view: "consul",
  load: (query) => read("consul/keys", "", query),
  columns: [
    ["Held by", (key) => (key.session ? html`<span class="brass">${holder(key)}</span>` : "nobody"), "soft"],
    ["Flags", ({ flags }) => flags, "right"],
    ["Size", ({ length }) => bytes(length), "right"],
  ],
  hint: "there are no keys that you may read",
};

/** Shows nothing unless there is such a key, and the user may read it. @param {{ name: string }} props */
function Key({ name }) {
  const polled = usePoll(name, () => read("consul/key", "", { key: name }));
  return polled.data && html`<section class="key">
    <h2 class="path">${name}</h2>
    ${live(polled, (key) => html`
      <div class="facts">
        ${figure(bytes(key.length), "size")}
        ${figure(key.flags, "flags")}
        ${figure(holder(key) ?? "nobody", "holds it")}
        ${figure(number(key.lock_index), "lock index")}
      </div>
      ${contents(key, "Value")}`)}
  </section>`;
}

function Sessions() {
  const { after, buttons } = usePages();
  const polled = usePoll(after, () => read("consul/sessions", "", { after, limit: PAGE_ROWS }));
  return html`<section>${live(polled, ({ sessions, more }) => html`
    ${table(sessions, ({ id }) => id, [
      ["Session", ({ id, name }) => html`<b>${name || "unnamed"}</b> <code class="soft">${id}</code>`, "wide"],
      ["Node", ({ node }) => node],
      ["Checks", ({ checks }) => checks.join(", ") || "none", "soft"],
      ["TTL", ({ ttl }) => ttl || "none", "right"],
      ["Holds", ({ holding }) => count(holding, "key"), "right"],
    ])}
    ${sessions.length === 0 && html`<p class="empty">There are no sessions that you may see.</p>`}
    ${buttons(more, sessions.at(-1)?.id)}`)}</section>`;
}

/** @param {{ subject: string }} props The prefix, which may be a whole key. */
export function Consul({ subject }) {
  const polled = usePoll("consul", () => read("consul"));
  return html`<div class="keyspace">
    ${live(polled, summary)}
    ${polled.data?.opened && html`<div key=${subject}>
      ${subject && html`<${Key} name=${subject} />`}
      <${Keys} source=${KEYS} prefix=${subject} />
      ${!subject && html`<${Sessions} />`}
    </div>`}
  </div>`;
}
