// The sentence that says how the cell is, and what to do if something is wrong.

/** @import { Problem, Status } from "../types.js" */
/** @import { Polled } from "../lib/poll.js" */
/** @import { Timeline } from "./timeline.js" */
import { html } from "../vendor/preact.js";
import { proxyPath } from "../lib/api.js";
import { count, duration } from "../lib/format.js";
import { headline, prose } from "../parts/text.js";

export const STATES = { ok: "well", degraded: "warn", unavailable: "bad" };

/** What to say if the status cannot be read. */
export const SILENCE = proxyPath
  ? { title: "No replica answers through the proxy.", cause: "the cell is down, or the proxy cannot reach it" }
  : { title: "No replica answers.", cause: "the cell is down, or this browser cannot reach it" };

/** @type {Record<number, string>} */
const ALL = { 2: "both", 3: "all three", 4: "all four", 5: "all five" };

/** @param {Status} status */
function allWell({ leader, replicas: { length } }) {
  if (length === 1) return `All well. Replica ${leader} runs on its own.`;
  return `All well. Replica ${leader} leads, and ${ALL[length] ?? `all ${length}`} are up.`;
}

/** @param {Status} status @param {Timeline} timeline */
function takeOver({ leader, time_ms }, { changes }) {
  const last = changes.findLast(({ kind }) => kind === "led");
  if (last?.from === undefined || last.replica !== leader) return "";
  const ago = duration(Math.max(time_ms - last.time, 1000));
  return `Replica ${leader} took over ${ago} ago. `;
}

/** A replica of an older version sends no detail. @param {Problem} problem */
const explanation = ({ detail, advice }) => [detail, advice].filter(Boolean).map((text) => [prose(text), " "]);

/** @param {Problem[]} problems */
function list(problems) {
  return html`<ul class="problems">
    ${problems.map((problem) => html`<li><b>${prose(problem.what)}</b> ${explanation(problem)}</li>`)}
  </ul>`;
}

/** @param {Polled<Status>} cell @param {Timeline} timeline */
export function verdict({ data: status, problem, stale }, timeline) {
  if (problem) {
    const advice = "Run `bramah status` on one of its machines. This page keeps trying";
    return headline(SILENCE.title, prose(`${SILENCE.cause}. ${advice}`), "bad");
  }
  if (!status || stale) return headline("Waiting for the cell…", "Its status has been requested.", "unknown");
  const [worst, ...others] = status.problems;
  if (!worst || status.health === "ok") {
    const size = `The cell holds ${count(status.nodes, "node")} and has ${count(status.sessions, "session")}.`;
    const well = headline(allWell(status), takeOver(status, timeline) + size, STATES[status.health]);
    return [well, worst && list(status.problems)];
  }
  const works = status.health === "unavailable" ? "" : `The cell still works. ${takeOver(status, timeline)}`;
  return [headline(prose(worst.what), [explanation(worst), works], STATES[status.health]), list(others)];
}
