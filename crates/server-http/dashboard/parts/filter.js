// The field that narrows a list, and the rows that match it in a list that comes page by page.

/** @import { Page } from "../lib/scan.js" */
/**
 * @template Row
 * @typedef {object} List
 * @property {(after: string, limit: number) => Promise<Page<Row>>} load
 * @property {(row: Row) => string} name The next page begins after it.
 * @property {(row: Row) => unknown[]} texts Where a filter looks.
 * @property {(rows: Row[]) => unknown} show
 */
import { html, useEffect, useState } from "../vendor/preact.js";
import { usePoll } from "../lib/poll.js";
import { matches, scan } from "../lib/scan.js";
import { live } from "./live.js";
import { PAGE_ROWS, usePages } from "./table.js";

/** A search may read thousands of rows, so it waits for a pause in the typing, and is repeated less often. */
const TYPING_MS = 200;
const PAUSE_MS = 3000;

export const noMatch = () => html`<p class="empty">Nothing matches the filter.</p>`;

/** @param {string} hint What the filter looks at. @param {() => void} [onChange] */
export function useFilter(hint, onChange) {
  const [typed, setTyped] = useState("");
  const [filter, setFilter] = useState("");
  useEffect(() => {
    if (typed.trim() === filter) return;
    const timer = setTimeout(() => {
      setFilter(typed.trim());
      onChange?.();
    }, TYPING_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  const type = (/** @type {{ target: HTMLInputElement }} */ { target }) => setTyped(target.value);
  const field = html`<label class="filter">
    Filter <input type="search" placeholder=${hint} value=${typed} onInput=${type} spellcheck=${false} />
  </label>`;
  return { filter, field };
}

/**
 * @template Row
 * @param {{ list: List<Row>, filter: string }} props
 */
export function Matches({ list, filter }) {
  const { after, buttons } = usePages();
  const search = () => scan(list, (row) => matches(filter, list.texts(row)), after, PAGE_ROWS);
  const polled = usePoll(after, search, PAUSE_MS);
  return live(polled, ({ rows, more, last }) => html`
    ${list.show(rows)}
    ${rows.length === 0 && !more && noMatch()}
    ${rows.length < PAGE_ROWS && more && html`<p class="note">The list is long. “Next” continues the search.</p>`}
    ${buttons(more, last)}`);
}
