// What the user may do, and, for administrators and readers, what each principal was granted.

/** @import { Answers, Holder, Privilege } from "../types.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { count, date, number } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { matches } from "../lib/scan.js";
import { noMatch, useFilter } from "../parts/filter.js";
import { live } from "../parts/live.js";
import { STORES, ownData, partLink, useRights } from "../parts/own-data.js";
import { pageOf, table, usePages } from "../parts/table.js";
import { headline, prose } from "../parts/text.js";

const PAUSE_MS = 5000;

/** The privileges without a name, by their kind. @type {Record<string, string>} */
const ROLES = {
  admin: "administrator",
  reader: "reads everything but secrets",
  all_keys: "all of etcd's keys",
  all_services: "registers any service",
  discovery: "looks up services",
};

/** @param {Privilege} privilege */
function described({ kind, name, read_only }) {
  const note = (/** @type {string} */ text) => html` <span class="soft">${text}${read_only && ", read-only"}</span>`;
  if (kind === "directory") return [partLink("tree", name), note("in the tree")];
  if (kind === "keys") return [partLink("etcd", `${name}*`), note("in etcd's keys")];
  if (kind === "consul") return [partLink("consul", `${name.replace(/^\//, "")}*`), note("in Consul's keys")];
  if (kind === "service") return html`registers <a class="name brass" href=${link("services", name)}>${name}</a>`;
  return `${ROLES[kind] ?? kind}${read_only ? ", read-only" : ""}`;
}

/** @param {string} source */
const other = (source) => (source.startsWith("/acl/") ? partLink("tree", source) : source);

/** @param {unknown[]} items */
const lines = (items) => items.map((item) => html`<div>${item}</div>`);

/** @param {Holder} holder */
const textsOf = ({ name, privileges, other }) =>
  [name, ...other, ...privileges.map((privilege) => privilege.name || ROLES[privilege.kind])];

/** @param {{ all: Answers["principals"] }} props */
function Principals({ all }) {
  const pages = usePages();
  const { filter, field } = useFilter("Principal, directory, prefix or service", () => pages.skipTo(""));
  const { rows, buttons } = pageOf(all.principals.filter((holder) => matches(filter, textsOf(holder))), pages);
  const open = all.public.map(({ name }) => name || "any service").join(", ");
  return html`<section class="principals">
    ${all.principals.length > 0 && field}
    ${table(rows, ({ name }) => name, [
      ["Principal", ({ name }) => html`<b>${name === "*" ? "everybody" : name}</b>`],
      ["Granted", ({ privileges }) => lines(privileges.map(described)), "wide"],
      ["Also listed in", (holder) => lines(holder.other.map(other)), "soft"],
    ])}
    ${filter && rows.length === 0 && noMatch()}
    ${buttons}
    ${open && html`<p class="note">Everybody may look up: ${open}.</p>`}
    ${all.partial && html`<p class="note">Some ACL files, or etcd's users, are hidden from you.</p>`}
  </section>`;
}

/** @param {Answers["rights"]["refusals"]} refusals */
const refused = (refusals) => refusals.length > 0 && html`<section class="below refusals">
  <h2>Your latest refusals</h2>
  ${table(refusals, ({ store, part, right }) => `${store} ${right} ${part}`, [
    ["You may not", ({ store, part, right }) => html`${right} <span class="name" title=${STORES[store]}>${part}</span>`],
    ["What helps", ({ remedy }) => prose(remedy), "wide"],
    ["Calls", ({ calls }) => number(calls), "right"],
    ["Latest", ({ time_ms }) => date(time_ms), "right"],
  ])}
</section>`;

/** @param {Answers["principals"]} all */
function summary({ principals }) {
  if (principals.length === 0) return headline("No ACL names a principal.", prose("`bramah acl init` appoints administrators"));
  const advice = "`bramah acl grant` and `bramah acl revoke` change them, and `bramah acl audit NAME` shows refusals";
  return headline(`${count(principals.length, "principal has", "principals have")} rights.`, prose(advice));
}

export function Rights() {
  const all = usePoll("principals", () => read("principals"), PAUSE_MS);
  if (all.problem?.status === 403) return html`<${OwnRights} />`;
  return live(all, (data) => [summary(data), html`<${Principals} all=${data} />`]);
}

function OwnRights() {
  return live(useRights(), ({ principal, rights, refusals }) => html`
    ${headline(`The rights of ${principal}`, "Only administrators and readers see those of other principals.")}
    ${ownData(rights)}
    ${refused(refusals)}`);
}
