// Who floods the cell, and who fills it.

/** @import { Part } from "../types.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { bytes, count, number, series } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { STORES } from "../parts/own-data.js";
import { table } from "../parts/table.js";
import { headline, prose } from "../parts/text.js";

/** Each count goes through a whole store. */
const PAUSE_MS = 30_000;
/** From this share of a quota on, the view marks it, as the status and the alert do. */
const NEARLY_FULL = 0.9;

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

/** The larger of the two shares of its quota that a part uses. @param {Part} part */
function share({ bytes, entries, max_bytes, max_entries }) {
  /** @param {number} used @param {number | null} limit */
  const of = (used, limit) => (limit === null ? 0 : used >= limit ? 1 : used / limit);
  return Math.max(of(bytes, max_bytes), of(entries, max_entries));
}

/** @param {Part} part */
function quota(part) {
  const { max_bytes, max_entries } = part;
  const limits = [max_bytes !== null && bytes(max_bytes), max_entries !== null && count(max_entries, "entry", "entries")];
  const text = limits.filter(Boolean).join(", ") || "–";
  if (share(part) < NEARLY_FULL) return text;
  return html`<span class="dot warn">${text}: ${share(part) < 1 ? "nearly full" : "full"}</span>`;
}

/** The largest parts, and after them the smaller ones that are at their quota. @param {string} store */
async function load(store) {
  const [usage, quotas] = await Promise.all([
    read("stores/usage", "", { store, depth: 2, limit: 10 }),
    read("stores/quotas", "", { store }),
  ]);
  const largest = [usage.total, ...usage.parts];
  const full = quotas.rows.filter((part) => share(part) >= NEARLY_FULL && largest.every(({ name }) => name !== part.name));
  return { parts: [...largest, ...full], partial: usage.partial };
}

/** @param {{ store: string, title: string }} props */
function Largest({ store, title }) {
  const polled = usePoll(store, () => load(store), PAUSE_MS);
  return html`<section class="below">
    <h2>${title}</h2>
    ${live(polled, ({ parts, partial }) => html`
      ${table(parts, ({ name }) => name, [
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
