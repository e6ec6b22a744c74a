// The read-only copies that this cell keeps of others. A cell without any shows nothing.

/** @import { Mirror } from "../types.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { duration, number } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { table } from "../parts/table.js";

/** @param {Mirror["target"]} scope */
const name = ({ path, prefix }) => path ?? `prefix ${JSON.stringify(prefix)}`;

export function Mirrors() {
  const polled = usePoll("mirrors", () => read("mirrors", ""), 2000);
  if (!polled.data?.mirrors.length) return null;
  return html`<section><h2>Mirrors</h2>${live(polled, ({ mirrors }) => table(mirrors, ({ target }) => name(target), [
    ["Mirror", ({ target }) => (target.path ? html`<a href=${link("files", target.path)}>${target.path}</a>` : name(target)), "name"],
    ["Source", ({ cell, source }) => `${name(source)} in ${cell}`],
    ["Revision", ({ revision }) => number(revision)],
    ["Age", ({ age_ms }) => duration(age_ms)],
    ["State", ({ state, trouble }) => (trouble ? html`<span><b>${state}</b>: ${trouble}</span>` : state)],
  ]))}</section>`;
}
