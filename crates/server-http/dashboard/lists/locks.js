// All locks that are in use.

/** @import { Lock, LockSummary, Withheld } from "../types.js" */
/** @import { List } from "../parts/filter.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { count, duration, number } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { Matches, useFilter } from "../parts/filter.js";
import { live } from "../parts/live.js";
import { who } from "../parts/lock.js";
import { PAGE_ROWS, table, usePages } from "../parts/table.js";
import { headline, prose } from "../parts/text.js";
import { locksOf, useOtherStores } from "./stores.js";

const LISTED = "only locks that you may read are listed. etcd's are recognised by their keys `NAME/LEASE`";

/** @param {Lock[]} ofTree @param {LockSummary[]} others */
function summary(ofTree, others) {
  const queues = [...ofTree.map((lock) => lock.waiter_count), ...others.map((lock) => lock.waiters)];
  if (queues.length === 0) return "No lock is in use.";
  const inUse = `${count(queues.length, "lock is", "locks are")} in use`;
  // Consul's locks have no queue.
  if (queues.includes(null)) return `${inUse}.`;
  const waiting = queues.map(Number).reduce((sum, waiters) => sum + waiters);
  const waiters = waiting ? count(waiting, "client is", "clients are") : "nobody is";
  return `${inUse}, and ${waiters} waiting.`;
}

/** @param {Lock} lock */
function holder({ holders: [first], holder_count, delay_left_ms, withheld }) {
  if (!first && withheld) return prose(withheld);
  if (!first) return `nobody: lock-delay, ${duration(delay_left_ms)} left`;
  return html`<b class="brass">${who(first)}</b>${holder_count > 1 && ` and ${number(holder_count - 1)} more`}`;
}

/** @param {Lock} lock */
function queue({ waiters: [first], waiter_count }) {
  if (!first) return html`<span class="soft">nobody</span>`;
  return html`${who(first)} is next${waiter_count > 1 && `, then ${number(waiter_count - 1)} more`}`;
}

/** @param {Withheld} it */
function embargo({ scope, keys, message }) {
  const which = keys ? `etcd's locks with the prefix ${JSON.stringify(scope)}` : `the locks in ${scope}`;
  return html`<p class="reason">${prose(`${which} are ${message}`)}</p>`;
}

/** @type {List<Lock>} */
const LOCKS = {
  load: (after, limit) => read("locks", "/", { after, limit }).then(({ locks, more }) => ({ rows: locks, more })),
  name: ({ path }) => path,
  texts: ({ path, holders, waiters }) => [path, ...[...holders, ...waiters].flatMap((it) => [it.client, it.principal])],
  show: (locks) => table(locks, ({ path }) => path, [
    ["Lock", ({ path }) => html`<a class="name" href=${link("files", path)}>${path}</a>`],
    ["Held by", holder],
    ["Waiting", queue],
    ["Held for", ({ holders }) => duration(holders[0]?.for_ms), "right"],
  ]),
};

export function Locks() {
  const { after, buttons } = usePages();
  const { filter, field } = useFilter("Path, client or principal");
  const others = useOtherStores(locksOf, filter);
  return live(usePoll(after, () => read("locks", "/", { after, limit: PAGE_ROWS })), ({ locks: rows, more, withheld }) => html`
    ${headline(more || after || !others.isWhole ? "Locks in use" : summary(rows, others.rows), prose(LISTED))}
    ${withheld.map(embargo)}
    ${field}
    ${filter ? html`<${Matches} key=${filter} list=${LOCKS} filter=${filter} />` : html`
      ${LOCKS.show(rows)}
      ${rows.length + others.rows.length === 0 && html`<p class="empty">${prose("to see one, run `bramah lock /job -- sleep 60`")}</p>`}
      ${buttons(more, rows.at(-1)?.path)}`}
    ${others.sections}`);
}
