// One level of the keys below a prefix, as if their slashes made directories. The API only lists keys in order.

/**
 * @template Key
 * @typedef {{ keys: Key[], more: boolean }} KeyPage
 */
/**
 * A key, or the keys that begin with `branch`. If it is `partial`, there may be more of them than `size`.
 * @template Key
 * @typedef {{ first: Key, branch?: string, size: number, partial?: boolean }} Row
 */

/** Each large branch costs a request. */
const MOST_REQUESTS = 10;
/** Sorts behind nearly all keys of a branch. */
const END = "\\xff".repeat(8);

/** The key up to the slash that ends its next name. @param {string} key @param {string} prefix */
function branchOf(key, prefix) {
  const found = /[^/]\//.exec(key.slice(prefix.length));
  return found ? key.slice(0, prefix.length + found.index + 2) : undefined;
}

/**
 * Reads up to `wanted` rows, and jumps over the rest of a branch that goes beyond a page.
 * @template {{ key: string }} Key
 * @param {(after: string) => Promise<KeyPage<Key>>} load
 * @param {string} prefix @param {string} last @param {number} wanted
 */
export async function level(load, prefix, last, wanted) {
  /** @type {Row<Key>[]} */
  const rows = [];
  let more = true;
  for (let request = 0; more && request < MOST_REQUESTS; request += 1) {
    const page = await load(last);
    for (const first of page.keys) {
      const [branch, row] = [branchOf(first.key, prefix), rows.at(-1)];
      if (branch && row?.branch === branch) row.size += 1;
      else if (rows.length === wanted) return { rows, more, last };
      else rows.push({ first, branch, size: 1 });
      last = first.key;
    }
    more = page.more;
    const row = rows.at(-1);
    if (more && row?.branch) {
      row.partial = true;
      if (!last.startsWith(row.branch + END)) last = row.branch + END;
    }
  }
  return { rows, more, last };
}
