// The cell at a glance.

/** @import { Sample, Status } from "../types.js" */
/** @import { Polled } from "../lib/poll.js" */
/** @import { Change, Timeline } from "./timeline.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { clock, duration } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { Charts } from "./charts.js";
import { Counters } from "./counters.js";
import { cellFacts } from "./facts.js";
import { replicaList } from "./replicas.js";
import { LONGEST_SPAN_MS, timeline } from "./timeline.js";
import { verdict } from "./verdict.js";

const SHOWN_CHANGES = 5;

/** Outlives the view, because a replica that has restarted cannot supply the older samples again. */
let kept = { cellId: "", samples: /** @type {Sample[]} */ ([]) };

/** @param {string} cellId */
async function loadHistory(cellId) {
  if (!cellId) return [];
  const known = kept.cellId === cellId ? kept.samples : [];
  const all = known.concat((await read("history", "", { after_ms: known.at(-1)?.time_ms })).samples);
  const oldest = (all.at(-1)?.time_ms ?? 0) - LONGEST_SPAN_MS;
  kept = { cellId, samples: all.filter(({ time_ms }) => time_ms >= oldest) };
  return kept.samples;
}

/** @param {Change} change */
function describe({ kind, from, after }) {
  if (kind === "led") return from === undefined ? "was elected" : `took over from replica ${from}`;
  if (kind === "up") return after === undefined ? "came up" : `was back after ${duration(after)}`;
  return "stopped answering";
}

/** @param {Timeline} timeline */
function feed({ changes, samples: [first] }) {
  return html`<ol class="rows feed">
    ${changes.slice(-SHOWN_CHANGES).reverse().map((change) => html`<li>
      <time>${clock(change.time)}</time> <span><b>Replica ${change.replica}</b> ${describe(change)}</span>
    </li>`)}
    ${changes.length === 0 && first && html`<li class="soft">No fail-over since ${clock(first.time_ms)}.</li>`}
  </ol>`;
}

/** @param {{ cell: Polled<Status> }} props */
export function Overview({ cell }) {
  const cellId = cell.data ? `${cell.data.cell} ${cell.data.cell_id}` : "";
  const history = usePoll(cellId, () => loadHistory(cellId));
  const past = timeline(history.data ?? []);
  return html`
    <div>${verdict(cell, past)}</div>
    ${cell.data && html`
      ${live(cell, (status) => [replicaList(status, past), cellFacts(status)])}
      <div class="activity">
        ${live(history, () => html`<${Charts} timeline=${past} />`)}
        <div>
          <section><h2>Counters</h2><${Counters} /></section>
          <section><h2>Recent events</h2>${feed(past)}</section>
        </div>
      </div>`}`;
}
