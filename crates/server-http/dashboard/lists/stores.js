// The locks, leases and sessions of etcd's and Consul's clients, which follow those of the tree.

/** @import { LockSummary, SessionSummary } from "../types.js" */
/** @import { List } from "../parts/filter.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { duration, number } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { Matches } from "../parts/filter.js";
import { live } from "../parts/live.js";
import { PAGE_ROWS, table, usePages } from "../parts/table.js";

const ETCD = { store: "etcd", owner: "etcd's", session: "lease", view: "keys" };
const CONSUL = { store: "consul", owner: "Consul's", session: "session", view: "consul" };
/** A replica goes through all keys with a lease for these lists. */
const PAUSE_MS = 3000;

/** @param {string} noun @param {LockSummary} lock */
function holder(noun, { session, holder: name, principal, delay_left_ms }) {
  if (!session) return `nobody: lock-delay, ${duration(delay_left_ms)} left`;
  return html`<b class="brass">${name ?? noun}</b>${principal && ` (${principal})`} <code class="soft">${session}</code>`;
}

/** @param {typeof ETCD} where @returns {List<LockSummary> & { title: string }} */
export const locksOf = ({ store, owner, session, view }) => ({
  title: `${owner} locks`,
  load: (after, limit) => read("stores/locks", "", { store, after, limit }),
  name: ({ name }) => name,
  texts: (lock) => [lock.name, lock.session, lock.holder, lock.principal],
  show: (locks) => table(locks, ({ name }) => name, [
    ["Lock", ({ name }) => html`<a class="name" href=${link(view, name)}>${name}</a>`],
    ["Held by", (lock) => holder(session, lock), "wide"],
    ["Waiting", ({ waiters }) => number(waiters), "right"],
  ]),
});

/** @param {typeof ETCD} where @returns {List<SessionSummary> & { title: string }} */
export const sessionsOf = ({ store, owner, session }) => ({
  title: `${owner} ${session}s`,
  load: (after, limit) => read("stores/sessions", "", { store, after, limit }),
  name: ({ id }) => id,
  texts: ({ id, name, principal, node, holds }) => [id, name, principal, node, ...holds],
  show: (sessions) => table(sessions, ({ id }) => id, [
    ["Client", ({ id, name, node }) => html`<b>${name}</b>${node && ` on ${node}`} <code class="soft">${id}</code>`, "wide"],
    ["Signed in as", ({ principal }) => (principal === "" ? "anonymous" : principal ?? "–"), "soft"],
    ["Holds", ({ holds: [first = "nothing"], holding }) => first + (holding > 1 ? ` and ${number(holding - 1)} more` : ""), "wide"],
    ["Lifetime", ({ lifetime_ms }) => (lifetime_ms ? duration(lifetime_ms) : "no limit"), "right"],
  ]),
});

/**
 * @template Row
 * @param {List<Row> & { title: string }} list @param {string} filter
 */
function useStore(list, filter) {
  const { after, buttons } = usePages();
  const polled = usePoll(after, () => list.load(after, PAGE_ROWS), PAUSE_MS);
  const { data, problem } = polled;
  const section = (problem || after || Boolean(data?.rows.length)) && html`<section>
    <h2>${list.title}</h2>
    ${filter
      ? html`<${Matches} key=${filter} list=${list} filter=${filter} />`
      : live(polled, ({ rows, more }) => [list.show(rows), buttons(more, rows.map(list.name).at(-1))])}
  </section>`;
  return { rows: data?.rows ?? [], isWhole: Boolean(data && !data.more && !after), section };
}

/**
 * The first rows of both stores, whether those are all, and a section for each store that is not empty.
 * @template Row
 * @param {(where: typeof ETCD) => List<Row> & { title: string }} listOf @param {string} filter
 */
export function useOtherStores(listOf, filter) {
  const both = [useStore(listOf(ETCD), filter), useStore(listOf(CONSUL), filter)];
  return {
    rows: both.flatMap(({ rows }) => rows),
    isWhole: both.every(({ isWhole }) => isWhole),
    sections: both.map(({ section }) => section),
  };
}
