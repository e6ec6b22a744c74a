// The keys that begin with a prefix, and the field that chooses it. `view` names the view to which links lead.

/** @import { KeyPage, Row } from "./levels.js" */
/**
 * @template Key
 * @typedef {object} Source
 * @property {string} view
 * @property {(query: { prefix: string, after: string, limit: number }) => Promise<KeyPage<Key>>} load
 * @property {[heading: string, cell: (key: Key) => unknown, style?: string][]} columns
 * @property {string} hint What to say if there are no keys at all.
 */
import { html } from "../vendor/preact.js";
import { count, number } from "../lib/format.js";
import { keyLink } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { OwnData } from "../parts/own-data.js";
import { PAGE_ROWS, table, usePages } from "../parts/table.js";
import { prose } from "../parts/text.js";
import { level } from "./levels.js";

/** The keys of one request. A branch is counted this far at most. */
const READ_KEYS = 100;

/** @param {string} prefix @param {string} view */
function search(prefix, view) {
  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  function show(event) {
    event.preventDefault();
    location.hash = keyLink(String(new FormData(event.target).get("prefix")), view);
  }
  return html`<form class="prefix" onSubmit=${show}>
    <label>
      Key prefix <input name="prefix" defaultValue=${prefix} autocapitalize="none" spellcheck=${false} />
    </label>
    <button>Show</button>
    ${prefix && html`<a class="button" href=${keyLink("", view)}>All</a>`}
  </form>`;
}

/** Each part of a key up to a slash leads to the keys that begin the same. @param {string} key @param {string} view */
function parts(key, view) {
  // The limit keeps the document small whatever the keys look like.
  const ends = [...key.slice(0, 200).matchAll(/[^/]\/(?=.)/g)].slice(0, 8).map(({ index }) => index + 2);
  const upTo = (/** @type {number} */ end) => keyLink(key.slice(0, end), view);
  return html`<span class="name">${[...ends, key.length].map((end, place) => html`
    <a class=${end < key.length && "soft"} href=${upTo(end)}>${key.slice(ends[place - 1], end)}</a>`)}
  </span>`;
}

/** A branch with one key is shown as that key. @param {Row<{ key: string }>} row */
const branchIn = ({ branch, size, partial }) => (size > 1 || partial ? branch : undefined);

/** @param {Row<{ key: string }>} row @param {string} view */
function name(row, view) {
  const branch = branchIn(row);
  if (!branch) return parts(row.first.key, view);
  const size = row.partial ? `${number(row.size)}+ keys` : count(row.size, "key");
  return html`<b>${parts(branch, view)}</b> <span class="soft branch-size">${size}</span>`;
}

/**
 * @template {{ key: string }} Key
 * @param {{ source: Source<Key>, prefix: string }} props
 */
export function Keys({ source: { view, load, columns, hint }, prefix }) {
  const { after, buttons } = usePages();
  const page = (/** @type {string} */ after) => load({ prefix, after, limit: READ_KEYS });
  const polled = usePoll(after, () => level(page, prefix, after, PAGE_ROWS));
  /** @type {[string, (row: Row<Key>) => unknown, string?][]} */
  const facts = columns.map(([heading, cell, style]) => [heading, (row) => !branchIn(row) && cell(row.first), style]);
  return html`${search(prefix, view)}<section>${live(polled, ({ rows, more, last }) => html`
    ${table(rows, ({ first }) => first.key, [["Key", (row) => name(row, view), "wide"], ...facts])}
    ${rows.length === 0 && html`<p class="empty">${prose(prefix || after ? "there are no such keys" : hint)}</p>`}
    ${buttons(more, last)}`)}</section>
    ${polled.problem?.status === 403 && html`<${OwnData} />`}`;
}
