// The sentence that says how the cell is, and what to do if something is wrong.

/** @import { Replica, Status } from "../types.js" */
/** @import { Polled } from "../lib/poll.js" */
/** @import { Finding } from "./findings.js" */
/** @import { Timeline } from "./timeline.js" */
import { html } from "../vendor/preact.js";
import { originOf, proxyPath } from "../lib/api.js";
import { count, duration } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { headline, prose } from "../parts/text.js";
import { exposures, findings } from "./findings.js";

export const STATES = { ok: "well", degraded: "warn", unavailable: "bad" };

/** What to say if the status cannot be read. */
export const SILENCE = proxyPath
  ? { title: "No replica answers through the proxy.", cause: "the cell is down, or the proxy cannot reach it" }
  : { title: "No replica answers.", cause: "the cell is down, or this browser cannot reach it" };

/** @param {Replica} replica */
export const signInElsewhere = (replica) =>
  html`Others do. <a href=${originOf(replica) + "/" + location.hash}>Sign in at replica ${replica.replica}</a> to go on.`;

/** @type {Record<number, string>} */
const ALL = { 2: "both", 3: "all three", 4: "all four", 5: "all five" };

/** @param {Status} status */
function allUp({ leader, replicas: { length } }) {
  if (length === 1) return `Replica ${leader} runs on its own.`;
  return `Replica ${leader} leads, and ${ALL[length] ?? `all ${length}`} are up.`;
}

/** @param {Status} status @param {Timeline} timeline */
function takeOver({ leader, time_ms }, { changes }) {
  const last = changes.findLast(({ kind }) => kind === "led");
  if (last?.from === undefined || last.replica !== leader) return "";
  const ago = duration(Math.max(time_ms - last.time, 1000));
  return `Replica ${leader} took over ${ago} ago. `;
}

/** @param {Finding} finding */
function explanation({ texts, replicas }) {
  const links = replicas.map((replica, place) => html`
    ${place > 0 && " · "}<a class="whole" href=${link("replicas", replica)}>Replica ${replica}</a>`);
  return [texts.map((text) => [prose(text), " "]), links];
}

/** @param {Finding[]} found */
export function findingList(found) {
  return html`<ul class="problems">
    ${found.map((finding) => html`<li><p><b>${prose(finding.title)}</b> ${explanation(finding)}</p></li>`)}
  </ul>`;
}

/** @param {Polled<Status>} cell @param {Timeline} timeline */
export function verdict({ data: status, problem, stale }, timeline) {
  if (problem?.elsewhere) return headline("This replica does not answer.", signInElsewhere(problem.elsewhere), "warn");
  if (problem?.status === 401) return headline("Sign in to see this cell.", prose(problem.message), "unknown");
  if (problem) {
    const advice = "Run `bramah status` on one of its machines. This page keeps trying";
    return headline(SILENCE.title, prose(`${SILENCE.cause}. ${advice}`), "bad");
  }
  if (!status || stale) return headline("Waiting for the cell…", "Its status has been requested.", "unknown");
  const problems = findings(status.problems, status.replicas);
  const exposed = exposures(status.replicas);
  const all = [...problems, ...exposed.map((finding) => ({ ...finding, title: `the cell ${finding.title}` }))];
  const [worst] = problems;
  if (!worst || status.health === "ok") {
    const size = `The cell holds ${count(status.nodes, "node")} and has ${count(status.sessions, "session")}.`;
    const detail = takeOver(status, timeline) + size;
    const head = exposed[0]
      ? headline(`The cell works, but ${exposed[0].title}.`, `${allUp(status)} ${detail}`, STATES[status.health])
      : headline(`All well. ${allUp(status)}`, detail, STATES[status.health]);
    return [head, findingList(all)];
  }
  const works = status.health === "unavailable" ? "" : `The cell still works. ${takeOver(status, timeline)}`;
  return [headline(prose(worst.title), [works, explanation(worst)], STATES[status.health]), findingList(all.slice(1))];
}
