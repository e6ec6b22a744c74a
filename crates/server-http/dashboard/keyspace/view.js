// The keyspace that clients of etcd use: its figures, and the keys that begin with a prefix.

/** @import { Answers } from "../types.js" */
/** @import { Row } from "./levels.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { bytes, count, number } from "../lib/format.js";
import { keyLink } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { PAGE_ROWS, table, usePages } from "../parts/table.js";
import { figure, headline, prose } from "../parts/text.js";
import { Key } from "./key.js";
import { level } from "./levels.js";

/** From this share of the quota on, the view warns, as the alert does. */
const NEARLY_FULL = 0.8;
/** The keys of one request. A branch is counted this far at most. */
const READ_KEYS = 100;

/** @param {Answers["keyspace"]} keyspace */
function summary(keyspace) {
  const keys = keyspace.keys ? count(keyspace.keys, "key") : "no keys";
  const head = keyspace.bytes > NEARLY_FULL * keyspace.quota_bytes
    ? headline("The keyspace is nearly full.", "Compact it, delete keys, or raise the root quota.", "warn")
    : headline(`The keyspace has ${keys}.`, "Clients of the etcd API store their data here.");
  return html`${head}<div class="facts">
    ${figure(number(keyspace.revision), "revision")}
    ${keyspace.compacted ? figure(number(keyspace.compacted), "compacted at") : figure("never", "compacted")}
    ${figure(bytes(keyspace.bytes), `used of ${bytes(keyspace.quota_bytes)}`)}
    ${figure(bytes(keyspace.history_bytes), "of that is history")}
    ${figure(number(keyspace.leases), keyspace.leases === 1 ? "lease" : "leases")}
    ${figure(keyspace.auth_enabled ? "enabled" : "disabled", "etcd Auth")}
  </div>`;
}

/** @param {string} prefix */
function search(prefix) {
  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  function show(event) {
    event.preventDefault();
    location.hash = keyLink(String(new FormData(event.target).get("prefix")));
  }
  return html`<form class="prefix" onSubmit=${show}>
    <label>
      Key prefix <input name="prefix" defaultValue=${prefix} autocapitalize="none" spellcheck=${false} />
    </label>
    <button>Show</button>
    ${prefix && html`<a class="button" href=${keyLink("")}>All</a>`}
  </form>`;
}

/** Each part of a key up to a slash leads to the keys that begin the same. @param {string} key */
function parts(key) {
  // The limit keeps the document small whatever the keys look like.
  const ends = [...key.slice(0, 200).matchAll(/[^/]\/(?=.)/g)].slice(0, 8).map(({ index }) => index + 2);
  return html`<span class="name">${[...ends, key.length].map((end, place) => html`
    <a class=${end < key.length && "soft"} href=${keyLink(key.slice(0, end))}>${key.slice(ends[place - 1], end)}</a>`)}
  </span>`;
}

/** A branch with one key is shown as that key. @param {Row} row */
const branchIn = ({ branch, size, partial }) => (size > 1 || partial ? branch : undefined);

/** @param {Row} row */
function name(row) {
  const branch = branchIn(row);
  if (!branch) return parts(row.first.key);
  const size = row.partial ? `${number(row.size)}+ keys` : count(row.size, "key");
  return html`<b>${parts(branch)}</b> <span class="soft branch-size">${size}</span>`;
}

/** @param {(key: Row["first"]) => unknown} show @returns {(row: Row) => unknown} */
const ofKey = (show) => (row) => !branchIn(row) && show(row.first);

/** @param {{ prefix: string }} props */
function Keys({ prefix }) {
  const { after, buttons } = usePages();
  const load = (/** @type {string} */ after) => read("keyspace/keys", "", { prefix, after, limit: READ_KEYS });
  const polled = usePoll(after, () => level(load, prefix, after, PAGE_ROWS));
  const none = prefix || after ? "there are no such keys" : "to see a key, run `etcdctl put greeting hello`";
  return html`<section>${live(polled, ({ rows, more, last }) => html`
    ${table(rows, ({ first }) => first.key, [
      ["Key", name, "wide"],
      ["Lease", ofKey(({ lease }) => (lease ? html`<code>${lease}</code>` : "none")), "soft"],
      ["Version", ofKey(({ version }) => number(version)), "right"],
      ["Revision", ofKey(({ mod_revision }) => number(mod_revision)), "right"],
      ["Size", ofKey(({ length }) => bytes(length)), "right"],
    ])}
    ${rows.length === 0 && html`<p class="empty">${prose(none)}</p>`}
    ${buttons(more, last)}`)}</section>`;
}

/** @param {{ subject: string }} props The prefix, which may be a whole key. */
export function Keyspace({ subject }) {
  const polled = usePoll("keyspace", () => read("keyspace"));
  return html`<div class="keyspace">
    ${live(polled, summary)}
    ${polled.data && html`<div key=${subject}>
      ${subject && html`<${Key} name=${subject} />`}
      ${search(subject)}
      <${Keys} prefix=${subject} />
    </div>`}
  </div>`;
}
