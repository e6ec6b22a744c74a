// A row for each replica. Its band is thick where it led, thin where it followed, and broken where it was down.

/** @import { Replica, Status } from "../types.js" */
/** @import { Timeline } from "./timeline.js" */
import { html } from "../vendor/preact.js";
import { bytes, duration, latency, number } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { figure } from "../parts/text.js";
import { periods } from "./timeline.js";

const ROLES = {
  leader: "leads",
  follower: "follows",
  candidate: "is a candidate",
  learner: "is a learner",
  down: "does not answer",
  unknown: "runs an older version",
};

/** @param {Pick<Replica, "role">} replica @param {Status} status */
export function roleOf({ role }, { leader }) {
  return role === "follower" && leader === null ? "has no leader" : ROLES[role];
}

/** @param {number} replica @param {Timeline} timeline */
function band(replica, { samples, span, x }) {
  const all = periods(samples, replica);
  const ledMs = all.reduce((sum, { from, to, led }) => sum + (led ? to - from : 0), 0);
  const label = `Led for ${duration(Math.min(ledMs, span))} of the last ${duration(span)}`;
  return html`<div class="band" role="img" title=${label}>
    ${all.map(({ from, to, led }) => html`
      <i class=${led ? "led" : ""} style=${{ left: `${x(from)}%`, right: `${100 - x(to)}%` }} />`)}
  </div>`;
}

/** @param {Status} status @param {Timeline} timeline */
export function replicaList(status, timeline) {
  return html`<ul class="replicas" aria-label="Replicas">
    ${status.replicas.map(({ replica, client_address, role, figures }) => html`<li key=${replica}>
      <div title=${figures ? `Version ${figures.version}` : ""}>
        <a href=${link("replicas", replica)}><b>Replica ${replica}</b></a>
        ${" "}<span class="role ${role}">${roleOf({ role }, status)}</span>
        <code>${client_address}</code>
      </div>
      ${band(replica, timeline)}
      ${figure(number(figures?.lag), "behind")}
      ${figure(latency(figures?.sync_us || null), "disk sync")}
      ${figure(bytes(figures?.disk_free_bytes), "disk free")}
      ${figure(bytes(figures?.memory_bytes), "memory")}
      ${figure(duration(figures?.uptime_ms), "up")}
    </li>`)}
  </ul>`;
}
