// Tables that show one page at a time, so that the size of the cell does not slow the browser down.

import { html, useState } from "../vendor/preact.js";

export const PAGE_ROWS = 50;

/**
 * The first column names a row. On a phone, the others go below it, each with its heading.
 * @template Row
 * @param {Row[]} rows @param {(row: Row) => string | number} key
 * @param {[heading: string, cell: (row: Row) => unknown, style?: string][]} columns
 */
export function table(rows, key, columns) {
  if (rows.length === 0) return null;
  return html`<table>
    <thead><tr>${columns.map(([heading, , style]) => html`<th scope="col" class=${style}>${heading}</th>`)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr key=${key(row)}>
      ${columns.map(([heading, cell, style]) => html`<td class=${style} data-heading=${heading}>${cell(row)}</td>`)}
    </tr>`)}</tbody>
  </table>`;
}

/** The position in a list whose pages each begin after the last row of the previous one. */
export function usePages() {
  const [trail, setTrail] = useState(/** @type {string[]} */ ([]));

  /** @param {string[]} next */
  function turn(next) {
    setTrail(next);
    // The buttons disappear while the page loads, and the focus would go with them.
    document.querySelector("main")?.focus();
  }

  return {
    after: trail.at(-1) ?? "",
    /** @param {string} after */
    skipTo: (after) => setTrail(after ? [after] : []),
    /** @param {boolean} more @param {string | number | undefined} last */
    buttons: (more, last) => (more || trail.length > 0) && html`<div class="actions">
      <button disabled=${trail.length === 0} onClick=${() => turn(trail.slice(0, -1))}>Previous</button>
      <button disabled=${!more} onClick=${() => turn([...trail, String(last)])}>Next</button>
    </div>`,
  };
}

/**
 * The current page of a list that the API returns whole, and the buttons that turn it.
 * @template Row
 * @param {Row[]} rows @param {ReturnType<typeof usePages>} pages
 */
export function pageOf(rows, pages) {
  const end = Number(pages.after) + PAGE_ROWS;
  return { rows: rows.slice(end - PAGE_ROWS, end), buttons: pages.buttons(end < rows.length, end) };
}
