// The nodes of Consul's catalog, with their checks.

/** @import { Host } from "../types.js" */
/** @import { List } from "../parts/filter.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { number, readable } from "../lib/format.js";
import { usePoll } from "../lib/poll.js";
import { Matches, useFilter } from "../parts/filter.js";
import { live } from "../parts/live.js";
import { PAGE_ROWS, table, usePages } from "../parts/table.js";
import { headline } from "../parts/text.js";
import { STATES } from "./services.js";

/** A replica goes through the whole registry for a page. */
const PAUSE_MS = 3000;
const SHOWN_CHECKS = 10;

/** Those that fail come first. @param {Host} host */
function checksOf({ checks }) {
  const sorted = ["critical", "warning", "passing"].flatMap((wanted) => checks.filter(({ status }) => status === wanted));
  const shown = sorted.slice(0, SHOWN_CHECKS).map(({ name, status, output }) => html`<div>
    <span class="dot ${STATES[status]}">${name}: ${status}</span>
    ${status !== "passing" && output && html`<p class="reason">${readable(output)}</p>`}
  </div>`);
  return [shown, checks.length > SHOWN_CHECKS && `and ${number(checks.length - SHOWN_CHECKS)} more`];
}

/** @type {List<Host>} */
const HOSTS = {
  load: (after, limit) => read("consul/hosts", "", { after, limit }),
  name: ({ id }) => id,
  texts: ({ name, address, checks }) => [name, address, ...checks.flatMap((check) => [check.name, check.status])],
  show: (hosts) => table(hosts, ({ id }) => id, [
    ["Host", ({ name }) => html`<b>${name}</b>`],
    ["Address", ({ address }) => html`<code>${address}</code>`],
    ["Checks", checksOf, "health"],
    ["Instances", ({ instances }) => number(instances), "right"],
  ]),
};

export function Hosts() {
  const { after, buttons } = usePages();
  const { filter, field } = useFilter("Name, address, check or health");
  return live(usePoll(after, () => HOSTS.load(after, PAGE_ROWS), PAUSE_MS), ({ rows, more }) => html`
    ${headline("Hosts", "These are the nodes of Consul's catalog. Bramah's own instances have none.")}
    ${field}
    ${filter
      ? html`<${Matches} key=${filter} list=${HOSTS} filter=${filter} />`
      : [HOSTS.show(rows), buttons(more, rows.at(-1)?.id)]}`);
}
