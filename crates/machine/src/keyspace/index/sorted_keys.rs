//! The keys of one node of the index.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

/// The prefix is a copy, so very long keys must not make it long.
const MAX_PREFIX_BYTES: usize = if cfg!(test) { 16 } else { 256 };

/// Sorted keys. Each key is a separate allocation, so comparing one usually misses the CPU's cache. A search therefore
/// uses what is stored in the node itself: the prefix which all keys share, and each key's next eight bytes, its *head*.
#[derive(Clone, Debug, Default)]
pub(super) struct SortedKeys {
    keys: Vec<Bytes>,
    heads: SmallVec<[u64; 32]>,
    prefix: SmallVec<[u8; 64]>,
}

impl SortedKeys {
    /// The position of a key, or the position at which it belongs.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Range { start, end } = self.candidates(key);
        let found = self.keys[start..end].binary_search_by(|other| (**other).cmp(key));
        found.map(|at| start + at).map_err(|at| start + at)
    }

    /// The positions of the keys that have the same prefix and head.
    pub(super) fn candidates(&self, key: &[u8]) -> Range<usize> {
        let (prefix, rest) = key.split_at(self.prefix.len().min(key.len()));
        match prefix.cmp(&self.prefix) {
            Ordering::Less => return 0..0,
            Ordering::Greater => return self.keys.len()..self.keys.len(),
            Ordering::Equal => {}
        }
        let head = head_of(rest);
        let start = self.heads.partition_point(|other| *other < head);
        start..start + self.heads[start..].iter().take_while(|other| **other == head).count()
    }

    /// Reads each cache line that [`Self::candidates`] needs. The result has no meaning.
    pub(super) fn touch(&self) -> u64 {
        let last = self.heads.len().saturating_sub(1);
        let heads = [0, 8, 16, 24, last].map(|at| self.heads.get(at.min(last)).copied().unwrap_or(0));
        heads.into_iter().fold(self.prefix.last().copied().unwrap_or(0).into(), |sum, head| sum ^ head)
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
        let head = key.strip_prefix(&self.prefix[..]).filter(|_| !self.keys.is_empty()).map(head_of);
        insert_tightly(&mut self.keys, at, key);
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
        let [first, last] = [self.keys.first(), self.keys.last()].map(|key| key.map_or(&[][..], |key| key));
        let shared = first.iter().zip(last).take_while(|(a, b)| a == b).count().min(MAX_PREFIX_BYTES);
        self.prefix = SmallVec::from_slice(&first[..shared]);
        self.heads = self.keys.iter().map(|key| head_of(&key[shared..])).collect();
    }
}

/// Doubling would leave nearly half of a node empty, because many nodes get only a few more keys after their split.
pub(super) fn insert_tightly<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(4);
    }
    items.insert(at, item);
}

fn head_of(rest: &[u8]) -> u64 {
    match rest.first_chunk() {
        Some(head) => u64::from_be_bytes(*head),
        None => rest.iter().enumerate().fold(0, |head, (at, byte)| head | u64::from(*byte) << (56 - 8 * at)),
    }
}
