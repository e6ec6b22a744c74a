// All services, or the instances of one. Those in trouble come first.

/** @import { Instance, Service } from "../types.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { count, date, number, readable } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { matches } from "../lib/scan.js";
import { noMatch, useFilter } from "../parts/filter.js";
import { live } from "../parts/live.js";
import { pageOf, table, usePages } from "../parts/table.js";
import { headline, prose } from "../parts/text.js";

const HEALTHS = /** @type {const} */ (["passing", "warning", "critical"]);
export const STATES = { passing: "well", warning: "warn", critical: "bad" };
const WORST_FIRST = ["bad", "warn", "well", "unknown"];

/** @param {Service} service */
const title = ({ name, registered_as }) => registered_as ?? name;

/** @param {Service} service */
const size = ({ passing, warning, critical }) => passing + warning + critical;

/** @param {Service} service */
function state(service) {
  if (size(service) === 0) return "unknown";
  if (service.critical === size(service)) return "bad";
  return service.passing === size(service) && !service.unchecked ? "well" : "warn";
}

/** @param {Service} service */
function summary(service) {
  if (size(service) === 0) return `${title(service)} has no instances.`;
  if (service.unchecked) return `Nobody runs the checks of ${title(service)}, so its health may be wrong.`;
  return `${title(service)} has ${number(service.passing)} of ${count(size(service), "instance")} passing.`;
}

/** @param {Service[]} services Worst first. */
function verdict(services) {
  const [worst] = services;
  if (!worst) return headline("No service is registered.", prose("add one with `bramah service register`"));
  const instances = services.reduce((sum, service) => sum + size(service), 0);
  const totals = `${count(services.length, "service has", "services have")} ${count(instances, "instance")} in all.`;
  const detail = html`${totals} <a href=${link("hosts")}>See the hosts</a>`;
  return headline(state(worst) === "well" ? "All instances are passing." : summary(worst), detail, state(worst));
}

/** Instances without a port get no traffic, but their health matters. @param {Service} service */
function withHidden({ hidden, ...service }) {
  for (const health of HEALTHS) service[health] += hidden?.[health] ?? 0;
  return service;
}

function All() {
  const pages = usePages();
  const { filter, field } = useFilter("Name", () => pages.skipTo(""));
  return live(usePoll("services", () => read("services")), (answer) => {
    const services = answer.services.map(withHidden);
    const sorted = WORST_FIRST.flatMap((wanted) => services.filter((service) => state(service) === wanted));
    const { rows, buttons } = pageOf(sorted.filter((it) => matches(filter, [it.name, title(it)])), pages);
    const present = (/** @type {Service} */ service) => HEALTHS.filter((health) => service[health] > 0);
    return html`
      ${verdict(sorted)}
      ${field}
      ${table(rows, ({ name }) => name, [
        ["Service", (it) => html`<a href=${link("services", it.name)}><b>${title(it)}</b></a>`],
        ["Health", (service) => html`<div class="meter">
          ${present(service).map((health) => html`
            <i class=${STATES[health]} style=${{ flexGrow: `${service[health]}` }} />`)}
        </div>`],
        ["Instances", (service) => (
          present(service).map((health) => `${number(service[health])} ${health}`).join(", ") || "none"
        ), "right"],
      ])}
      ${filter && rows.length === 0 && noMatch()}
      ${buttons}`;
  });
}

/** With what a failing check has noted in the metadata, or with Consul's checks. @param {Instance} instance */
function healthOf({ health, metadata = {}, failing_checks = [] }) {
  const { "check-failure": reason, "check-failing-since": since } = health === "passing" ? {} : metadata;
  return html`<span class="dot ${STATES[health]}">${health}</span>
    ${since && html`<span class="soft"> since ${date(1000 * Number(since))}</span>`}
    ${reason && html`<p class="reason">${readable(reason)}</p>`}
    ${failing_checks.map(({ name, output }) => html`
      <p class="reason"><b>${name}</b>${output && `: ${readable(output)}`}</p>`)}`;
}

/** @param {Instance} instance */
const texts = ({ id, health, address, port, zone, tags = [] }) => [id, health, `${address}:${port}`, zone, ...tags];

/** @param {Instance} instance */
function weightOf({ id, weight }) {
  if (id.startsWith(".")) return "no traffic";
  return weight === 0 ? "0, draining" : number(weight);
}

/** @param {{ name: string }} props */
function One({ name }) {
  const pages = usePages();
  const { filter, field } = useFilter("Name, health, zone, tag…", () => pages.skipTo(""));
  return live(usePoll(name, () => read("services/", name)), ({ instances: listed, hidden = [], unchecked = false, registered_as }) => {
    const instances = [...listed, ...hidden];
    const service = { name, registered_as, unchecked, passing: 0, warning: 0, critical: 0 };
    for (const { health } of instances) service[health] += 1;
    const sorted = instances.toSorted((one, other) => HEALTHS.indexOf(other.health) - HEALTHS.indexOf(one.health));
    const { rows, buttons } = pageOf(sorted.filter((instance) => matches(filter, texts(instance))), pages);
    return html`
      ${headline(summary(service), html`<a href=${link("services")}>All services</a>`, state(service))}
      ${field}
      ${table(rows, ({ id }) => id, [
        ["Instance", ({ id }) => html`
          <a href=${link("files", `/services/${name}/${id}`)}><b>${id.replace(/^\./, "")}</b></a>`],
        ["Health", healthOf, "health"],
        ["Address", ({ address, port }) => html`
          <code>${address.includes(":") ? `[${address}]` : address}${port > 0 && `:${port}`}</code>`],
        ["Zone", ({ zone }) => zone || "–", "soft"],
        ["Tags", ({ tags }) => tags?.join(", ") || "–", "soft"],
        ["Weight", weightOf, "right"],
      ])}
      ${filter && rows.length === 0 && noMatch()}
      ${buttons}`;
  });
}

/** @param {{ subject: string }} props */
export const Services = ({ subject }) => (subject ? html`<${One} key=${subject} name=${subject} />` : html`<${All} />`);
