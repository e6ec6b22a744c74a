// Who floods the cell, and who fills it.

/** @import { Part } from "../types.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { bytes, count, number, series } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { table } from "../parts/table.js";
import { headline, prose } from "../parts/text.js";

const STORES = { tree: "The tree", etcd: "etcd's keys", consul: "Consul's keys" };
/** Each count goes through a whole store. */
const PAUSE_MS = 30_000;

function Callers() {
  return html`<section>
    <h2>The busiest callers of the last minute</h2>
    ${live(usePoll("callers", () => read("callers"), 2000), ({ callers, missing_replicas: missing }) => html`
      ${missing.length > 0 && html`<p class="note">The calls at replica ${series(missing)} are missing.</p>`}
      ${table(callers.slice(0, 10), (it) => [it.principal, it.address, it.protocol, it.kind].join(" "), [
        ["Caller", ({ principal }) => html`<b>${principal || "anonymous"}</b>`],
        ["Address", ({ address }) => html`<code>${address}</code>`],
        ["Protocol", ({ protocol }) => protocol],
        ["Kind", ({ kind }) => kind],
        ["Calls", ({ calls }) => number(calls), "right"],
      ])}`)}
  </section>`;
}

/** @param {Part} part */
function quota({ max_bytes, max_entries }) {
  const limits = [max_bytes !== null && bytes(max_bytes), max_entries !== null && count(max_entries, "entry", "entries")];
  return limits.filter(Boolean).join(", ") || "–";
}

/** @param {{ store: string, title: string }} props */
function Largest({ store, title }) {
  const polled = usePoll(store, () => read("stores/usage", "", { store, depth: 2, limit: 10 }), PAUSE_MS);
  return html`<section>
    <h2>${title}</h2>
    ${live(polled, ({ total, parts, partial }) => html`
      ${table([total, ...parts], ({ name }) => name, [
        ["Name", ({ name }) => html`<span class="name">${name || "all keys"}</span>`],
        ["Size", (part) => bytes(part.bytes), "right"],
        ["Entries", ({ entries }) => number(entries), "right"],
        ["Quota", quota, "right"],
      ])}
      ${partial && html`<p class="note">Only what you may read is counted.</p>`}`)}
  </section>`;
}

export const Usage = () => html`
  ${headline("Who uses the cell", prose("`bramah du` shows more levels, and `bramah quota set` limits a directory or a prefix"))}
  <${Callers} />
  ${Object.entries(STORES).map(([store, title]) => html`<${Largest} store=${store} title=${title} />`)}`;
