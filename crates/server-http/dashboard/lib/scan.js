// Searches in lists that the API returns page by page, with a bounded number of requests.

/**
 * @template Row
 * @typedef {{ rows: Row[], more: boolean }} Page
 */

const SCAN = { requests: 5, rows: 1000 };

/**
 * Whether each word of a filter occurs in one of the texts, in upper or lower case.
 * @param {string} filter @param {unknown[]} texts
 */
export function matches(filter, texts) {
  const all = texts.join(" ").toLowerCase();
  return filter.toLowerCase().split(/\s+/).every((word) => all.includes(word));
}

/**
 * Collects up to `wanted` rows. If there is `more`, the search goes on after `last`.
 * @template Row
 * @param {{ load: (after: string, limit: number) => Promise<Page<Row>>, name: (row: Row) => string }} list
 * @param {(row: Row) => boolean} isWanted @param {string} last @param {number} wanted
 */
export async function scan({ load, name }, isWanted, last, wanted) {
  /** @type {Row[]} */
  const rows = [];
  let more = true;
  for (let request = 0; more && request < SCAN.requests; request += 1) {
    const page = await load(last, SCAN.rows);
    for (const row of page.rows) {
      if (isWanted(row)) {
        if (rows.length === wanted) return { rows, more, last };
        rows.push(row);
      }
      last = name(row);
    }
    more = page.more;
  }
  return { rows, more, last };
}
