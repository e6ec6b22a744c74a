// A few counters from near the root, preferably those that are changing.

/** @typedef {{ path: string, value: string }} Counter */
import { html } from "../vendor/preact.js";
import { Problem, read } from "../lib/api.js";
import { number } from "../lib/format.js";
import { child, link, parent } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";

const SHOWN = 4;
const SEARCH = { directories: 12, entries: 50, everyMs: 4000 };

/** The readable counters and subdirectories at the start of a directory. @param {string} directory */
async function list(directory) {
  const { entries } = await read("directories", directory, { limit: SEARCH.entries }).catch((error) => {
    if (![403, 404].includes(Problem.from(error).status)) throw error;
    return { entries: [] };
  });
  return {
    counters: entries.flatMap(({ name, value_text: value }) => (value ? { path: child(directory, name), value } : [])),
    directories: entries.flatMap(({ name, stat }) => (stat?.children ? child(directory, name) : [])),
  };
}

/** Searches breadth first. @param {Counter[]} before What the previous search found. */
async function search(before) {
  const queue = ["/"];
  const found = [];
  for (const directory of queue) {
    const { counters, directories } = await list(directory);
    found.push(...counters);
    queue.push(...directories.slice(0, SEARCH.directories - queue.length));
  }
  const values = new Map(before.map(({ path, value }) => [path, value]));
  const isStill = (/** @type {Counter} */ { path, value }) => Number(values.get(path) === value);
  const chosen = found.toSorted((one, other) => isStill(one) - isStill(other)).slice(0, SHOWN);
  return { found, shown: found.filter((counter) => chosen.includes(counter)), searchedAt: performance.now() };
}

/** @param {Awaited<ReturnType<typeof search>>} [previous] */
async function load(previous) {
  if (!previous || performance.now() - previous.searchedAt > SEARCH.everyMs) return search(previous?.found ?? []);
  const paths = previous.shown.map(({ path }) => path);
  const lists = await Promise.all([...new Set(paths.map(parent))].map(list));
  return { ...previous, shown: lists.flatMap(({ counters }) => counters).filter(({ path }) => paths.includes(path)) };
}

export function Counters() {
  return live(usePoll("counters", load, 500), ({ shown }) => html`<ul class="rows counters">
    ${shown.map(({ path, value }) => html`<li key=${path}>
      <a class="name" href=${link("files", path)}>${path}</a> <b>${number(value)}</b>
    </li>`)}
    ${shown.length === 0 && html`<li>
      <p class="soft">There are none near the root. Try<br /><code>bramah counter incr /visits</code></p>
    </li>`}
  </ul>`);
}
