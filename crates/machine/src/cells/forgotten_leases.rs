//! How long etcd's locks wait, under cell version 6, for holders that a new history does not know. `compat/version_6` acts on it.
//!
//! A session's lease has a maximum, but a client of etcd chooses its own. So the cell remembers the longest one that a lock has had.
//! A lock that it has never seen probably has the lease of its other contenders, so each of them also waits for its own.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Beyond this, one wait for all keys replaces those of the prefixes.
const MAX_WAITS: usize = 64;

/// The order of the fields is part of the durable format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ForgottenLeases {
    /// The longest time to live that a lock has had, in seconds.
    pub(crate) longest_ttl: i64,
    pub(crate) waits: Vec<Wait>,
}

/// The locks with a prefix may have holders in another history. All times are those of the cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wait {
    pub(crate) prefix: Bytes,
    /// No lock is granted before this.
    pub(crate) until_ms: u64,
    /// When the other history ended at the latest, or `None` if an operator has chosen the delay.
    pub(crate) since_ms: Option<u64>,
}

pub(crate) fn ms_of(ttl: i64) -> u64 {
    ttl.max(0).unsigned_abs().saturating_mul(1_000)
}

impl Wait {
    pub(crate) fn end_for(&self, ttl: i64) -> u64 {
        self.since_ms.map_or(0, |since| since.saturating_add(ms_of(ttl))).max(self.until_ms)
    }
}

impl ForgottenLeases {
    /// Until when a contender with this key and this time to live must wait.
    pub(crate) fn end_for(&self, key: &[u8], ttl: i64) -> u64 {
        let waits = self.waits.iter().filter(|wait| key.starts_with(&wait.prefix));
        waits.map(|wait| wait.end_for(ttl)).max().unwrap_or(0)
    }

    /// A new wait never shortens an earlier one.
    pub(crate) fn add(&mut self, mut new: Wait) {
        let is_all = self.waits.len() >= MAX_WAITS;
        if is_all {
            new.prefix = Bytes::new();
        }
        for old in self.waits.extract_if(.., |old| is_all || old.prefix == new.prefix) {
            (new.until_ms, new.since_ms) = (new.until_ms.max(old.until_ms), new.since_ms.max(old.since_ms));
        }
        self.waits.push(new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_waits_become_one_that_is_as_long_as_any() {
        let mut leases = ForgottenLeases::default();
        for number in 0..=MAX_WAITS as u64 {
            assert_eq!(leases.end_for(b"other", 0), 0);
            leases.add(Wait { prefix: number.to_string().into(), until_ms: 100 - number, since_ms: None });
        }
        assert_eq!((leases.waits.len(), leases.end_for(b"other", 0)), (1, 100));
    }
}
