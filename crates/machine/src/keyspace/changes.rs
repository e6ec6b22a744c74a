//! A revision as the operations that repeat it in another keyspace.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Keyspace;
use super::key_range::KeyRange;
use super::leases::{MAX_TTL, MIN_TTL};
use super::store::Store;
use super::version::{KeyEvent, Version, bytes_of};
use crate::cells::embargoes::Embargoes;

/// How many operations etcd accepts in a transaction by default.
pub const MAX_CHANGES: usize = 128;

/// The time to live of a copied lease that etcd no longer knew when it was asked.
pub const UNKNOWN_TTL: i64 = MIN_TTL;

/// A part of a revision. The order is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "part of the stored format")]
pub enum Change {
    /// Puts a key, with its value and its lease.
    Put(Bytes, Bytes, i64),
    /// Deletes keys.
    Delete(KeyRange),
    /// Revokes a lease. This is a whole revision.
    Revoke(i64),
}

impl From<&Version> for Change {
    fn from(version: &Version) -> Change {
        match version.is_deletion() {
            true => Change::Delete(KeyRange::key(version.key.clone())),
            false => Change::Put(version.key.clone(), version.value.clone(), version.lease),
        }
    }
}

impl Change {
    /// What it adds to a keyspace.
    pub fn bytes(&self) -> u64 {
        match self {
            Change::Put(key, value, _) => bytes_of(key, value),
            Change::Delete(range) => bytes_of(&range.start, &range.end),
            Change::Revoke(_) => 0,
        }
    }

    fn deleted(&self) -> Option<&Bytes> {
        if let Change::Delete(range) = self { Some(&range.start) } else { None }
    }
}

/// The oldest revision whose keys and successors a store still has, although clients may see it as compacted.
pub fn oldest_kept(store: &Store) -> i64 {
    let unswept = store.unswept().next().map(|first| first.revision - i64::from(first.index == 0));
    store.compacted().min(unswept.unwrap_or(i64::MAX))
}

/// Whether a store still has versions that its last compaction is going to free.
pub fn has_held_history(store: &Store) -> bool {
    store.unswept().next().is_some_and(|first| first.revision < store.compacted())
}

/// The changes of single keys that followed a readable revision, as few operations. `has_ended` says whether they may stand for the
/// revocation of a lease that all these keys had.
pub fn condensed(
    store: &Store,
    before: i64,
    changes: Vec<Change>,
    has_ended: impl Fn(i64) -> bool,
) -> Vec<Change> {
    if changes.len() <= MAX_CHANGES {
        return changes;
    }
    let put = |change: &Change| if let Change::Put(key, ..) = change { Some(key.clone()) } else { None };
    let puts = BTreeSet::from_iter(changes.iter().filter_map(put));
    let mut ranges = Vec::new();
    let mut rest = &changes[..];
    while let Some(first) = rest.first() {
        let length = first.deleted().map_or(1, |start| {
            let end = puts.range(start.clone()..).next().cloned().unwrap_or(Bytes::from_static(&[0]));
            let following = KeyRange { start: start.clone(), end };
            let pairs = store.scan(&following, before).flatten().zip(rest);
            pairs.take_while(|(live, change)| change.deleted() == Some(&live.key)).count().max(1)
        });
        ranges.push(match first.deleted().zip(rest[length - 1].deleted()).filter(|_| length > 1) {
            Some((start, last)) => {
                Change::Delete(KeyRange { start: start.clone(), end: [&last[..], &[0]].concat().into() })
            }
            None => first.clone(),
        });
        rest = &rest[length..];
    }
    let lease_of =
        |change: &Change| Some(store.scan(&KeyRange::key(change.deleted()?.clone()), before).next()??.lease);
    let common = lease_of(&changes[0]).filter(|lease| ranges.len() > MAX_CHANGES && *lease != 0);
    match common.filter(|lease| changes.iter().all(|it| lease_of(it) == Some(*lease)) && has_ended(*lease)) {
        Some(lease) => vec![Change::Revoke(lease)],
        None => ranges,
    }
}

impl Keyspace {
    /// Makes the next revision.
    pub(crate) fn repeat(&mut self, changes: Vec<Change>, now_ms: u64, events: &mut Vec<KeyEvent>) {
        self.store.begin();
        for change in changes {
            let keys: Vec<Bytes> = match change {
                Change::Put(key, value, lease) => {
                    // An error says that there is no lease, or that it is known.
                    let _ = self.leases.grant(lease, UNKNOWN_TTL, now_ms);
                    events.push(self.store.put(key, value, lease));
                    continue;
                }
                Change::Delete(range) => {
                    self.store.scan(&range, self.store.revision).flatten().map(|it| it.key.clone()).collect()
                }
                Change::Revoke(lease) => self.store.keys_of_lease(lease).cloned().collect(),
            };
            events.extend(keys.into_iter().map(|key| self.store.delete(key)));
        }
    }

    /// Renews a lease as etcd has done. Returns false if the cell would have answered otherwise.
    pub(crate) fn repeat_renewal(&mut self, id: i64, ttl: i64, embargoes: &Embargoes, now_ms: u64) -> bool {
        !self.has_disputed_keys(id, embargoes) && self.leases.renew(id, now_ms) == Ok(ttl)
    }

    /// Whether a change would pass on a lock that waits for another cell.
    pub(crate) fn passes_on_lock(&self, change: &Change, embargoes: &Embargoes) -> bool {
        match change {
            _ if embargoes.is_empty() => false,
            Change::Put(..) => false,
            Change::Delete(range) => self
                .store
                .scan(range, self.store.revision)
                .flatten()
                .any(|it| self.embargo_on_successor(&it.key, embargoes).is_some()),
            Change::Revoke(id) => self.embargo_on_lease(*id, embargoes).is_some(),
        }
    }

    /// Gives a lease the time to live that it has elsewhere, or ends it. One with keys stays until their deletion has been repeated.
    pub(crate) fn copy_lease(&mut self, id: i64, ttl: Option<i64>, now_ms: u64) {
        if ttl.is_some() || self.store.keys_of_lease(id).next().is_none() {
            let _ = self.leases.remove(id);
            let _ = ttl.map(|ttl| self.leases.grant(id, ttl.min(MAX_TTL), now_ms));
        }
    }
}
