//! Finds the largest parts of a store in one pass, with memory only for those that it reports.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::inventory::{Inventory, Result};
use super::rows::{Part, StoreUsage};

/// About how much memory any entry takes. It counts for the order, because many empty entries also fill a cell.
const ENTRY_BYTES: u64 = 320;

#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Sum {
    memory_bytes: u64,
    name: Reverse<Vec<u8>>,
    entries: u64,
    bytes: u64,
}

impl Sum {
    fn of(name: &[u8]) -> Sum {
        Sum { name: Reverse(name.to_vec()), ..Sum::default() }
    }

    fn add(&mut self, bytes: u64) {
        self.memory_bytes += bytes + ENTRY_BYTES;
        self.entries += 1;
        self.bytes += bytes;
    }
}

/// The parts in which a name lies, below a prefix of this length. `/a/b/c` lies in `/a/` and `/a/b/`. A name without a further
/// slash is a part by itself.
fn parts_of(name: &[u8], prefix_length: usize) -> impl Iterator<Item = &[u8]> {
    let mut ends = (prefix_length + 1..name.len()).filter(|at| name[*at] == b'/').map(|at| at + 1);
    let first = ends.next().unwrap_or(name.len());
    std::iter::once(first).chain(ends).map(|end| &name[..end])
}

/// What a directory or a prefix holds, and its `limit` largest parts up to `depth` levels below it.
pub fn usage(store: &dyn Inventory, prefix: &str, depth: usize, limit: usize) -> Result<StoreUsage> {
    let prefix = store.prefix(prefix);
    let mut total = Sum::of(&prefix);
    let mut largest = BinaryHeap::new();
    let mut omitted = 0;
    let mut finish = |sum: Sum| {
        largest.push(Reverse(sum));
        if largest.len() > limit {
            largest.pop();
            omitted += 1;
        }
    };
    // The parts of the latest name, from the outermost on.
    let mut open: Vec<Sum> = Vec::new();
    store.list(&prefix, &mut |entry| {
        total.add(entry.bytes);
        for (level, part) in parts_of(&entry.name, prefix.len()).take(depth).enumerate() {
            if open.get(level).is_none_or(|sum| sum.name.0 != part) {
                open.drain(level..).for_each(&mut finish);
                open.push(Sum::of(part));
            }
            // As in its quota, a directory does not count towards itself.
            if entry.value.is_some() || *entry.name != *part || !part.ends_with(b"/") {
                open[level].add(entry.bytes);
            }
        }
    })?;
    open.into_iter().for_each(finish);
    let quotas = BTreeMap::from_iter(store.quotas().into_iter().map(|part| (part.name.clone(), part)));
    let part = |Sum { name, entries, bytes, .. }| {
        let name = store.text(&name.0);
        let quota = quotas.get(&name).cloned().unwrap_or_default();
        Part { name, entries, bytes, ..quota }
    };
    let parts = largest.into_sorted_vec().into_iter().map(|Reverse(sum)| part(sum)).collect();
    Ok(StoreUsage { total: part(total), parts, omitted, partial: store.is_partial() })
}
