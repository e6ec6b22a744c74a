//! Keeps etcd's locks and elections from getting a new holder while another cell may grant them too (guarantees L-9, M-4).
//!
//! They have no call of their own in most clients. A contender puts the key `NAME/LEASE`, and holds the lock once the older keys of
//! that name are gone.

use super::call::Surroundings;
use super::txn::{Put, Step};
use super::{KeyRange, Keyspace};
use crate::claims::{Awaited, Claims};

/// `NAME/`, if the key is that of a contender.
fn lock_of(key: &[u8], lease: i64) -> Option<&[u8]> {
    key.strip_suffix(format!("{lease:x}").as_bytes()).filter(|name| lease > 0 && name.ends_with(b"/"))
}

impl Keyspace {
    /// Whether a step asks for such a lock, or passes it on. In disputed data, any key with a lease may be a lock.
    pub(super) fn gives_contested_lock(&self, step: &Step, around: &Surroundings<'_>) -> bool {
        match step {
            Step::Put(Put { key, lease: Some(lease @ 1..), .. }) => {
                let waits = around.delays_locks || around.awaited.is_some_and(|it| it.has_key(key));
                around.claims.disputes_key(key) || (waits && lock_of(key, *lease).is_some())
            }
            Step::Delete(delete) if delete.range.is_key() => {
                around.awaited.is_some_and(|it| self.has_awaited_successor(&delete.range.start, it))
            }
            _ => false,
        }
    }

    /// Whether the end of a lease would pass such a lock on.
    pub(super) fn keeps_waiter_back(&self, lease: i64, awaited: Option<&Awaited>) -> bool {
        awaited.is_some_and(|awaited| {
            self.store.keys_of_lease(lease).any(|key| self.has_awaited_successor(key, awaited))
        })
    }

    pub(super) fn prolong_awaited_locks(&mut self, awaited: Option<&Awaited>, now_ms: u64) {
        let over = awaited.into_iter().flat_map(|_| self.leases.over_at(now_ms));
        for lease in over.filter(|lease| self.keeps_waiter_back(*lease, awaited)).collect::<Vec<_>>() {
            let _ = self.leases.renew(lease, now_ms);
        }
    }

    fn has_awaited_successor(&self, key: &[u8], awaited: &Awaited) -> bool {
        let version = self.store.get(key).filter(|_| awaited.has_key(key));
        version.and_then(|version| lock_of(key, version.lease)).is_some_and(|name| {
            let contenders = KeyRange::prefix(name.to_vec().into());
            self.store.scan(&contenders, self.store.revision).flatten().nth(1).is_some()
        })
    }

    pub(super) fn has_disputed_keys(&self, lease: i64, claims: &Claims) -> bool {
        !claims.disputed.is_empty() && self.store.keys_of_lease(lease).any(|key| claims.disputes_key(key))
    }
}
