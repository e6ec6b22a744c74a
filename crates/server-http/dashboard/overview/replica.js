// The page of one replica: its problems, its warnings and its figures.

/** @import { Replica, Status } from "../types.js" */
/** @import { Polled } from "../lib/poll.js" */
import { html } from "../vendor/preact.js";
import { originOf, proxyPath } from "../lib/api.js";
import { bytes, duration, latency, number, readable } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { live } from "../parts/live.js";
import { figure, headline, prose } from "../parts/text.js";
import { certificate } from "./facts.js";
import { findings, warningsOf } from "./findings.js";
import { roleOf } from "./replicas.js";
import { findingList } from "./verdict.js";

/** @param {string} title @param {unknown[]} figures */
const group = (title, figures) => html`
  <section class="below"><h2>${title}</h2><div class="facts">${figures}</div></section>`;

/** @param {NonNullable<Replica["figures"]>} figures */
const measurements = (figures) => [
  group("Process", [
    figure(figures.version, "binary version"),
    figure(number(figures.cell_version), "cell version"),
    figure(number(figures.newest_version), "newest supported"),
    figure(bytes(figures.memory_bytes), "memory"),
    figure(duration(figures.uptime_ms), "up"),
  ]),
  group("Log and disk", [
    figure(number(figures.applied_index), "entries applied"),
    figure(number(figures.lag), "behind"),
    figure(bytes(figures.log_bytes), "log"),
    figure(bytes(figures.snapshot_bytes), "snapshot"),
    figure(latency(figures.sync_us || null), "disk sync"),
    figure(bytes(figures.disk_free_bytes), "disk free"),
  ]),
];

/** @param {Replica} member @param {Status} status */
function page(member, status) {
  const { replica, role, figures } = member;
  const problems = status.problems.filter((problem) => problem.replica === replica);
  const warnings = warningsOf(member).filter(({ text }) => !problems.some(({ what }) => what.endsWith(text)));
  const needsCare = status.leader === null || problems.some(({ severity }) => severity !== "notice");
  const state = role === "down" ? "bad" : needsCare ? "warn" : "well";
  const links = html`<a href=${link("")}>All replicas</a>
    ${!proxyPath && figures && html` · <a href="${originOf(member)}/">Its own dashboard</a>`}`;
  return html`
    ${headline(`Replica ${replica} ${roleOf(member, status)}.`, links, state)}
    ${findingList(findings(problems, status.replicas).map((finding) => ({ ...finding, replicas: [] })))}
    ${warnings.length > 0 && html`<section>
      <h2>Warnings</h2>
      <ul class="rows">${warnings.map(({ text }) => html`<li><p>${prose(readable(text))}</p></li>`)}</ul>
    </section>`}
    ${group("Network", [
      figure(member.client_address, "client address"),
      figure(member.peer_address, "peer address"),
      figures && certificate(figures.certificate_expires, status.time_ms),
    ])}
    ${figures && measurements(figures)}`;
}

/** @param {{ cell: Polled<Status>, subject: string }} props */
export function OneReplica({ cell, subject }) {
  return live(cell, (status) => {
    const member = status.replicas.find(({ replica }) => String(replica) === subject);
    if (member) return page(member, status);
    return headline("The cell has no such replica.", html`<a href=${link("")}>All replicas</a>`);
  });
}
