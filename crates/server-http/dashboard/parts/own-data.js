// The parts of the cell that the user may read, for somebody who may not list what is around them.

/** @import { Entitlement } from "../types.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { keyLink, link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { table } from "./table.js";

/** @type {Record<string, string>} */
export const STORES = { tree: "The tree", etcd: "etcd's keys", consul: "Consul's keys" };
/** A replica goes through the whole tree for an answer. */
const PAUSE_MS = 10_000;
const SHOWN = 100;

export const useRights = () => usePoll("rights", () => read("rights"), PAUSE_MS);

/** A directory, or keys such as `vault/*`. @param {string} store @param {string} part */
export function partLink(store, part) {
  const prefix = part.replace(/\*$/, "");
  const target = store === "tree" ? link("files", part) : keyLink(prefix, store === "etcd" ? "keys" : "consul");
  return html`<a class="name brass" href=${target}>${part === "*" ? "all keys" : part}</a>`;
}

/** @param {Entitlement} entitlement */
const verbs = ({ read, write, administer }) =>
  [read && "read", write && "write", administer && "administer"].filter(Boolean).join(", ");

/** @param {Entitlement[]} rights */
export function ownData(rights) {
  const usable = rights.filter(verbs);
  return html`<section class="below own-data">
    <h2>Your data</h2>
    ${table(usable.slice(0, SHOWN), ({ store, part }) => `${store} ${part}`, [
      ["Part", ({ store, part }) => partLink(store, part), "wide"],
      ["Store", ({ store }) => STORES[store], "soft"],
      ["You may", verbs],
    ])}
    ${usable.length > SHOWN && html`<p class="note"><code>bramah acl audit</code> lists the rest.</p>`}
    ${usable.length === 0 && html`<p class="empty">Nothing was granted to you yet.</p>`}
  </section>`;
}

/** Anonymous users have no data of their own, so it shows them nothing. */
export function OwnData() {
  const { data } = useRights();
  return data?.principal ? ownData(data.rights) : null;
}
