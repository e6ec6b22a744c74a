// The other cells that this one knows, the directories that it shares with them, and its copies of their data.

/** @import { Answers, Follower, Mirror } from "../types.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { count, duration, number } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { table } from "../parts/table.js";
import { headline, prose } from "../parts/text.js";

/** @typedef {Answers["cells"]} CellMap */

const STATES = { following: "well", copying: "unknown", interrupted: "warn", paused: "warn", stopped: "bad" };

/** @param {Mirror["target"]} scope */
const name = ({ path, prefix }) => path ?? `prefix ${JSON.stringify(prefix)}`;

/** @param {string} title @param {unknown} contents */
const section = (title, contents) => contents && html`<section class="listing"><h2>${title}</h2>${contents}</section>`;

/** @param {CellMap} map @param {Mirror[]} mirrors */
function verdict({ cells, mounts }, mirrors) {
  if (cells.length === 0) return headline("This cell knows no other.", prose("add one with `bramah cell add`"));
  const totals = `It has ${count(mounts.length, "mount")} and ${count(mirrors.length, "mirror")}. Other pages show only the nodes that it stores.`;
  const closed = mounts.find(({ state }) => state === "closed");
  const behind = mirrors.find(({ trouble }) => trouble);
  if (closed) return headline(`The mount ${closed.path} is closed.`, totals, "bad");
  if (behind) return headline(`The mirror at ${name(behind.target)} is ${behind.state}.`, totals, STATES[behind.state]);
  return headline(`This cell knows ${count(cells.length, "other")}.`, totals);
}

/** @param {Mirror[]} mirrors */
const mirrorTable = (mirrors) => table(mirrors, ({ target }) => name(target), [
  ["Mirror", ({ target }) => (target.path ? html`<a href=${link("files", target.path)}>${target.path}</a>` : name(target))],
  ["Source", ({ cell, source }) => `${name(source)} in ${cell}`],
  ["State", ({ state, trouble }) => html`<span class="dot ${STATES[state]}">${state}</span>
    ${trouble && html`<p class="reason">${prose(trouble)}</p>`}`, "health"],
  ["Revision", ({ revision }) => number(revision), "right"],
  // A mirror without a revision may lack writes of any age.
  ["Age", ({ revision, age_ms }) => duration(revision === null ? null : age_ms), "right"],
]);

/** @param {Follower[]} followers */
const followerTable = (followers) => table(followers, ({ cell }) => cell, [
  ["Cell", ({ cell, listed }) => html`<b>${cell}</b>${!listed && " (not listed here)"}`],
  ["Data", ({ mirrors }) => mirrors.map(name).join(", ")],
]);

/** @param {CellMap["mounts"]} mounts */
const mountTable = (mounts) => table(mounts, ({ path }) => path, [
  ["Directory", ({ path }) => html`<a href=${link("files", path)}>${path}</a>`],
  ["Cells", ({ cells }) => cells.join(", ")],
  ["Home", ({ home }) => home],
  ["State", ({ state }) => html`<span class="dot ${state === "closed" ? "bad" : "well"}">${state}</span>`],
]);

async function load() {
  const [map, { mirrors, followers }] = await Promise.all([read("cells"), read("mirrors", "")]);
  return { map: { ...map, mounts: map.mounts.filter(({ state }) => state !== "removed") }, mirrors, followers };
}

export function Cells() {
  return live(usePoll("cells", load, 2000), ({ map, mirrors, followers }) => html`
    ${verdict(map, mirrors)}
    ${section("Mirrors", mirrorTable(mirrors))}
    ${section("Mirrored by", followerTable(followers))}
    ${section("Mounts", mountTable(map.mounts))}
    ${section("Known cells", table(map.cells, (cell) => cell.name, [
      ["Cell", (cell) => html`<b>${cell.name}</b>`],
      ["Addresses", ({ addresses }) => html`<code>${addresses.join(", ")}</code>`],
    ]))}`);
}
