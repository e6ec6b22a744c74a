//! The keys of one node of the index.

use std::cmp::Ordering;

use bytes::Bytes;

/// Sorted keys. Each key is a separate allocation, so comparing one usually misses the CPU's cache. A search therefore
/// compares *heads*: the eight bytes that follow the prefix which all keys share.
#[derive(Clone, Debug, Default)]
pub(super) struct SortedKeys {
    keys: Vec<Bytes>,
    heads: Vec<u64>,
    prefix: usize,
}

impl SortedKeys {
    /// The position of a key, or the position at which it belongs.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(first) = self.keys.first() else { return Err(0) };
        match key[..self.prefix.min(key.len())].cmp(&first[..self.prefix]) {
            Ordering::Less => return Err(0),
            Ordering::Greater => return Err(self.keys.len()),
            Ordering::Equal => {}
        }
        let head = head_of(&key[self.prefix..]);
        let start = self.heads.partition_point(|other| *other < head);
        let ties = self.heads[start..].iter().take_while(|other| **other == head).count();
        let found = self.keys[start..start + ties].binary_search_by(|other| (**other).cmp(key));
        found.map(|at| start + at).map_err(|at| start + at)
    }

    /// How many keys are less than this one.
    pub(super) fn count_below(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|at| at)
    }

    /// How many keys are less than or equal to this one.
    pub(super) fn count_up_to(&self, key: &[u8]) -> usize {
        self.search(key).map_or_else(|at| at, |at| at + 1)
    }

    pub(super) fn as_slice(&self) -> &[Bytes] {
        &self.keys
    }

    pub(super) fn insert(&mut self, at: usize, key: Bytes) {
        let rest = self.keys.first().and_then(|first| key.strip_prefix(&first[..self.prefix]));
        let head = rest.map(head_of);
        self.keys.insert(at, key);
        match head {
            Some(head) => self.heads.insert(at, head),
            None => self.find_heads(),
        }
    }

    pub(super) fn remove(&mut self, at: usize) -> Bytes {
        self.heads.remove(at);
        self.keys.remove(at)
    }

    pub(super) fn split_off(&mut self, at: usize) -> SortedKeys {
        let mut right = SortedKeys { keys: self.keys.split_off(at), ..SortedKeys::default() };
        self.keys.shrink_to_fit();
        self.find_heads();
        right.find_heads();
        right
    }

    /// Appends greater keys.
    pub(super) fn append(&mut self, separator: Option<Bytes>, right: SortedKeys) {
        self.keys.extend(separator.into_iter().chain(right.keys));
        self.find_heads();
    }

    fn find_heads(&mut self) {
        let ends = self.keys.first().zip(self.keys.last());
        let shared =
            |(first, last): (&Bytes, &Bytes)| first.iter().zip(last).take_while(|(a, b)| a == b).count();
        self.prefix = ends.map_or(0, shared);
        self.heads = self.keys.iter().map(|key| head_of(&key[self.prefix..])).collect();
    }
}

fn head_of(rest: &[u8]) -> u64 {
    match rest.first_chunk() {
        Some(head) => u64::from_be_bytes(*head),
        None => rest.iter().enumerate().fold(0, |head, (at, byte)| head | u64::from(*byte) << (56 - 8 * at)),
    }
}
