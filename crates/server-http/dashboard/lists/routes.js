// The route tables, or the routes of one with their instances.

/** @import { Certificate, Route } from "../types.js" */
import { html, useRef } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { count, date, number, readable } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { refresh, usePoll } from "../lib/poll.js";
import { noMatch, useFilter } from "../parts/filter.js";
import { live } from "../parts/live.js";
import { table } from "../parts/table.js";
import { headline, prose } from "../parts/text.js";

const SHOWN_ADDRESSES = 3;

function All() {
  return live(usePoll("routes", () => read("routes")), ({ tables }) => html`
    ${tables.length === 0
      ? headline("There is no route table.", prose("add one with `bramah route apply`"))
      : headline(`The cell has ${count(tables.length, "route table")}.`, prose("use one with `bramah proxy --routes`"))}
    ${table(tables, (name) => name, [["Table", (name) => html`<a href=${link("routes", name)}><b>${readable(name)}</b></a>`]])}`);
}

/** @param {Route} route */
const isDown = ({ to }) => to.length > 0 && to.every(({ weight, serving }) => weight === 0 || serving.length === 0);

/** @param {Route} route */
function targets({ redirect, respond, to }) {
  if (respond) return `a fixed response with the status ${respond}`;
  if (redirect) return html`redirect to <code>${redirect}</code>`;
  const total = to.reduce((sum, { weight }) => sum + weight, 0);
  return to.map(({ description, service, weight }) => html`<div>
    ${service ? html`<a href=${link("services", service)}>${description}</a>` : readable(description)}
    ${to.length > 1 && html`<span class="soft"> ${number(Math.round(1000 * weight / total) / 10)} %</span>`}
  </div>`);
}

/** @param {Route} route */
const instances = ({ to }) => to.map(({ serving }) => html`<div>
  <span class="dot ${serving.length > 0 ? "well" : "bad"}">
    ${serving.slice(0, SHOWN_ADDRESSES).map(readable).join(", ") || "none"}
    ${serving.length > SHOWN_ADDRESSES && ` and ${number(serving.length - SHOWN_ADDRESSES)} more`}
  </span>
</div>`);

/** @param {number | null} seconds */
const when = (seconds) => (seconds === null ? "" : date(1000 * seconds));

/** @param {Certificate[]} all */
const certificateTable = (all) => table(all, ({ name, next_order }) => `${name} ${next_order}`, [
  ["Certificate", ({ name }) => html`<b>${name}</b>`],
  ["State", ({ state }) => html`<span class="dot ${state === "valid" || state === "ordering" ? "well" : "bad"}">${state}</span>`],
  ["Expires", ({ expires }) => when(expires)],
  ["Next order", ({ next_order }) => when(next_order)],
  ["Authority", ({ authority }) => authority ?? ""],
  ["Last error", ({ error }) => error ?? ""],
]);

/** @param {{ name: string }} props */
function One({ name }) {
  const { filter, field } = useFilter("Host, path, service…", refresh);
  // Another key for the poll would remove the field while somebody types in it.
  const wanted = useRef(filter);
  wanted.current = filter;
  const all = html`<a href=${link("routes")}>All tables</a>`;
  return live(usePoll(name, () => read("routes/", name, { filter: wanted.current })), ({ error, count: total, routes, certificates }) => {
    if (error) return headline(`${name} is invalid, so proxies keep their previous table.`, readable(error), "bad");
    const down = routes.filter(isDown).length;
    const failing = certificates.filter(({ state, error: last }) => last || state.startsWith("expir")).length;
    const trouble = (down > 0 ? `, ${number(down)} without an instance` : "")
      + (failing > 0 ? `, and ${count(failing, "certificate")} with a problem` : "");
    return html`
      ${headline(`${name} has ${count(total, filter ? "matching route" : "route")}${trouble}.`, all, trouble ? "warn" : "well")}
      ${field}
      ${table(routes, (route) => route.name, [
        ["Host", ({ hosts, name: own }) => html`<b>${hosts.length === 0 ? `TCP: ${own}` : hosts.map((host) => host || "*").join(", ")}</b>`],
        ["Path", ({ hosts, path, exact, condition }) => hosts.length > 0
          && html`${exact && "only "}<code>${readable(path) || "/"}</code> ${condition}`],
        ["To", targets],
        ["Guards", ({ guards }) => guards.join(", ")],
        ["Instances", instances],
      ])}
      ${filter && total === 0 && noMatch()}
      ${total > routes.length && html`<p class="soft">These are the first ${number(routes.length)}. Use the filter to find others.</p>`}
      ${certificates.length > 0 && certificateTable(certificates)}`;
  });
}

/** @param {{ subject: string }} props */
export const Routes = ({ subject }) => (subject ? html`<${One} key=${subject} name=${subject} />` : html`<${All} />`);
