//! Finds the watches whose range contains a key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bramah_machine::keyspace::KeyRange;
use bytes::Bytes;

/// Maximum number of different ranges that are neither a key nor a prefix, because each event tries them. A stream
/// with half as many watches of such ranges may add no further one.
const MAX_OTHERS: usize = 4_096;

/// A stream, and the id of a watch in it.
pub(super) type WatchId = (u64, i64);

/// Nearly all watches are of one key or of a prefix, and are found by hashing. Other ranges are tried one by one.
#[derive(Default)]
pub(super) struct Index {
    keys: HashMap<Bytes, BTreeSet<WatchId>>,
    /// By their length.
    prefixes: BTreeMap<usize, HashMap<Bytes, BTreeSet<WatchId>>>,
    others: BTreeMap<KeyRange, BTreeSet<WatchId>>,
}

fn is_prefix(range: &KeyRange) -> bool {
    // A prefix that ends in 0xff has a shorter end, and the same keys.
    *range == KeyRange::prefix(range.start.clone())
}

/// Whether a range is neither a key nor a prefix.
pub(super) fn is_other(range: &KeyRange) -> bool {
    !range.is_key() && !is_prefix(range)
}

impl Index {
    /// Whether there is room for a watch of this range, in a stream with this many watches of other ranges.
    pub(super) fn admits(&self, range: &KeyRange, others_of_stream: usize) -> bool {
        (self.others.len() < MAX_OTHERS && others_of_stream < MAX_OTHERS / 2)
            || !is_other(range)
            || self.others.contains_key(range)
    }

    pub(super) fn insert(&mut self, range: &KeyRange, watch: WatchId) {
        let start = range.start.clone();
        let watches = match () {
            () if range.is_key() => self.keys.entry(start).or_default(),
            () if is_prefix(range) => self.prefixes.entry(start.len()).or_default().entry(start).or_default(),
            () => self.others.entry(range.clone()).or_default(),
        };
        watches.insert(watch);
    }

    pub(super) fn remove(&mut self, range: &KeyRange, watch: WatchId) {
        let was_last = |watches: &mut BTreeSet<WatchId>| watches.remove(&watch) && watches.is_empty();
        let remove_from = |table: &mut HashMap<Bytes, _>| {
            table.get_mut(&range.start).is_some_and(was_last)
                && table.remove(&range.start).is_some()
                && table.is_empty()
        };
        if range.is_key() {
            remove_from(&mut self.keys);
        } else if is_prefix(range) {
            if self.prefixes.get_mut(&range.start.len()).is_some_and(remove_from) {
                self.prefixes.remove(&range.start.len());
            }
        } else if self.others.get_mut(range).is_some_and(was_last) {
            self.others.remove(range);
        }
    }

    pub(super) fn watches_of(&self, key: &[u8]) -> impl Iterator<Item = WatchId> {
        let of_prefixes =
            self.prefixes.range(..=key.len()).filter_map(|(length, table)| table.get(&key[..*length]));
        let before = self.others.iter().take_while(move |(range, _)| *range.start <= *key);
        let of_others = before.filter(|(range, _)| range.contains(key)).map(|(_, watches)| watches);
        self.keys.get(key).into_iter().chain(of_prefixes).chain(of_others).flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_exactly_the_ranges_that_contain_a_key() {
        let keys = [&b"\0"[..], b"a", b"a\0", b"a\xff", b"a\xff\xff", b"ab", b"b", b"\xff", b"\xff\xff"];
        let keys = keys.map(Bytes::from_static);
        let ends = || keys.iter().cloned().chain([Bytes::new()]);
        let ranges = keys.iter().flat_map(|start| ends().map(|end| KeyRange { start: start.clone(), end }));
        let mut ranges: Vec<_> = (0..).zip(ranges).collect();
        let mut index = Index::default();
        ranges.iter().for_each(|(id, range)| index.insert(range, (1, *id)));
        while let Some((id, range)) = ranges.pop() {
            index.remove(&range, (1, id));
            for key in &keys {
                let expected = ranges.iter().filter(|(_, range)| range.contains(key)).map(|(id, _)| (1, *id));
                assert_eq!(index.watches_of(key).collect::<BTreeSet<_>>(), expected.collect());
            }
        }
        assert!(index.keys.is_empty() && index.prefixes.is_empty() && index.others.is_empty());
    }
}
