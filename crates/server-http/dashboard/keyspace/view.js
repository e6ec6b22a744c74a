// The keyspace that clients of etcd use: its figures, and the keys that begin with a prefix.

/** @import { Answers } from "../types.js" */
/** @import { Source } from "./list.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { bytes, count, number } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { OwnData } from "../parts/own-data.js";
import { figure, headline } from "../parts/text.js";
import { Key } from "./key.js";
import { Keys } from "./list.js";

/** From this share of the quota on, the view warns, as the alert does. */
const NEARLY_FULL = 0.8;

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

/** @type {Source<Answers["keyspace/keys"]["keys"][number]>} */
const KEYS = {
  view: "keys",
  load: (query) => read("keyspace/keys", "", query),
  columns: [
    ["Lease", ({ lease }) => (lease ? html`<code>${lease}</code>` : "none"), "soft"],
    ["Version", ({ version }) => number(version), "right"],
    ["Revision", ({ mod_revision }) => number(mod_revision), "right"],
    ["Size", ({ length }) => bytes(length), "right"],
  ],
  hint: "to see a key, run `etcdctl put greeting hello`",
};

/** @param {{ subject: string }} props The prefix, which may be a whole key. */
export function Keyspace({ subject }) {
  const polled = usePoll("keyspace", () => read("keyspace"));
  return html`<div class="keyspace">
    ${live(polled, summary)}
    ${polled.problem?.status === 403 && html`<${OwnData} />`}
    ${polled.data && html`<div key=${subject}>
      ${subject && html`<${Key} name=${subject} />`}
      <${Keys} source=${KEYS} prefix=${subject} />
    </div>`}
  </div>`;
}
