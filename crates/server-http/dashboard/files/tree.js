// The tree beside a node. Only the directories on the way to that node are open, and only their first entries shown.

/** @import { Entry } from "../types.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { number } from "../lib/format.js";
import { child, components, link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";

const SHOWN = 20;

/** @param {Partial<Entry>} entry */
function tag({ kind, stat, locked }) {
  if (locked) return html`<small class="brass">locked</small>`;
  if (stat === null) return html`<small>no access</small>`;
  return html`<small>${kind === "directory" ? number(stat?.children) : kind === "counter" && kind}</small>`;
}

/**
 * @param {string} path @param {Partial<Entry>} entry
 * @param {string[] | null} way The names from here to the selected node, if it is this one or below it.
 */
function branch(path, entry, way) {
  const isOpen = way && (way.length > 0 || entry.kind === "directory");
  const style = isOpen ? "directory open" : (entry.kind ?? "");
  return html`<li key=${path}>
    <a class=${style} href=${link("files", path)} title=${entry.name} aria-current=${way?.length === 0 && "page"}>
      <span>${entry.name}</span> ${"stat" in entry && tag(entry)}
    </a>
    ${isOpen && html`<${Level} path=${path} way=${way} />`}
  </li>`;
}

/** @param {{ path: string, way: string[] }} props @returns {unknown} */
function Level({ path, way: [next, ...rest] }) {
  const { data, stale } = usePoll(path, () => read("directories", path, { limit: SHOWN }), 2000);
  /** @type {(Partial<Entry> & { name: string })[]} */
  const entries = [...(data?.entries ?? [])];
  // The way may lead past the first entries, or through a directory that the user may not list.
  if (next && (!data || data.more) && !entries.some(({ name }) => name === next)) entries.push({ name: next });
  return html`<ul class=${stale ? "stale" : ""}>
    ${entries.map((entry) => branch(child(path, entry.name), entry, entry.name === next ? rest : null))}
    ${data?.more && html`<li><a class="soft" href=${link("files", path)}>more…</a></li>`}
  </ul>`;
}

/** @param {KeyboardEvent & { currentTarget: HTMLElement }} event */
function moveFocus(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step) return;
  event.preventDefault();
  const links = [...event.currentTarget.querySelectorAll("a")];
  links[links.findIndex((link) => link === event.target) + step]?.focus();
}

/** @param {string} selected */
export function tree(selected) {
  return html`<nav class="tree" aria-label="Tree" onKeyDown=${moveFocus}>
    <ul>${branch("/", { name: "/", kind: "directory" }, components(selected))}</ul>
  </nav>`;
}
