//! Ranges of keys, in the notation of etcd.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The keys from `start` (inclusive) to `end` (exclusive).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct KeyRange {
    /// The first key.
    pub start: Bytes,
    /// Empty: only the key `start`. A single zero byte: all keys from `start` on.
    pub end: Bytes,
}

impl KeyRange {
    /// One key.
    pub fn key(key: Bytes) -> KeyRange {
        KeyRange { start: key, end: Bytes::new() }
    }

    /// All keys that begin with these bytes.
    pub fn prefix(prefix: Bytes) -> KeyRange {
        let end = match prefix.iter().rposition(|byte| *byte < 0xff) {
            Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
            None => vec![0],
        };
        KeyRange { start: prefix, end: end.into() }
    }

    /// Whether this is one key.
    pub fn is_key(&self) -> bool {
        self.end.is_empty()
    }

    /// Whether it has no end.
    pub fn is_open(&self) -> bool {
        *self.end == [0]
    }

    /// Whether no key can be in it.
    pub fn is_empty(&self) -> bool {
        !self.is_key() && !self.is_open() && self.start >= self.end
    }

    /// Whether a key is in it.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self.is_key() {
            true => *self.start == *key,
            false => *self.start <= *key && (self.is_open() || *key < *self.end),
        }
    }

    /// The first key after the range; `None` if it has no end.
    pub(super) fn successor(&self) -> Option<Bytes> {
        match self.is_key() {
            true => Some([&self.start[..], &[0]].concat().into()),
            false => (!self.is_open()).then(|| self.end.clone()),
        }
    }

    /// The end of a range that is not one key; `None` if it is open.
    pub(super) fn upper_bound(&self) -> Option<&[u8]> {
        (!self.is_open()).then_some(&self.end)
    }
}
