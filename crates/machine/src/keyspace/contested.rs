//! Keeps etcd's locks and elections from getting a new holder while another cell may grant them too (guarantees L-9, M-4).
//!
//! They have no call of their own in most clients. A contender puts the key `NAME/LEASE`, and holds the lock once the older keys of
//! that name are gone.

use bytes::Bytes;

use super::call::{Operation, Sharing};
use super::txn::{Put, Step};
use super::{KeyRange, Keyspace};
use crate::claims::{Awaited, Claims};
use crate::forgotten_leases::ForgottenLeases;

/// `NAME/`, if the key is that of a contender.
fn lock_of(key: &[u8], lease: i64) -> Option<&[u8]> {
    key.strip_suffix(format!("{lease:x}").as_bytes()).filter(|name| lease > 0 && name.ends_with(b"/"))
}

fn greatest<T: Ord>(operation: &Operation, of_step: impl Fn(&Step) -> Option<T>) -> Option<T> {
    match operation {
        Operation::Step(step) => of_step(step),
        Operation::Txn(txn) => txn.steps().filter_map(of_step).max(),
        _ => None,
    }
}

impl Keyspace {
    /// The key of a step that asks for a lock, and the time to live of its lease, if `counts` accepts that.
    fn contender<'a>(&self, step: &'a Step, counts: impl Fn(i64) -> bool) -> Option<(&'a Bytes, i64)> {
        let Step::Put(Put { key, lease: Some(lease @ 1..), .. }) = step else { return None };
        let ttl = self.leases.get(*lease)?.ttl;
        (counts(ttl) && lock_of(key, *lease).is_some()).then_some((key, ttl))
    }

    /// The longest time to live among the contenders of an operation, if it exceeds the known one.
    pub(crate) fn longer_lock_ttl(&self, operation: &Operation, known: i64) -> Option<i64> {
        greatest(operation, |step| Some(self.contender(step, |ttl| ttl > known)?.1))
    }

    /// The longest time to live among the present contenders and the known one.
    #[doc(hidden)]
    pub fn longest_lock_ttl(&self, known: i64) -> i64 {
        let is_of_lock = |id| self.store.keys_of_lease(id).any(|key| lock_of(key, id).is_some());
        let long = self.leases.iter().filter(|(id, lease)| lease.ttl > known && is_of_lock(*id));
        long.map(|(_, lease)| lease.ttl).max().unwrap_or(known)
    }

    /// Until when the contenders of an operation must wait, or 0.
    pub(crate) fn end_of_wait(&self, operation: &Operation, forgotten: &ForgottenLeases) -> u64 {
        if forgotten.waits.is_empty() {
            return 0;
        }
        let of_step =
            |step: &Step| self.contender(step, |_| true).map(|(key, ttl)| forgotten.end_for(key, ttl));
        greatest(operation, of_step).unwrap_or(0)
    }

    /// Whether a step asks for such a lock, or passes it on. In disputed data, any key with a lease may be a lock.
    pub(super) fn gives_contested_lock(&self, step: &Step, sharing: &Sharing<'_>) -> bool {
        match step {
            Step::Put(Put { key, lease: Some(lease @ 1..), .. }) => {
                let waits = sharing.awaited.is_some_and(|it| it.has_key(key));
                sharing.claims.disputes_key(key) || (waits && lock_of(key, *lease).is_some())
            }
            Step::Delete(delete) if delete.range.is_key() => {
                sharing.awaited.is_some_and(|it| self.has_awaited_successor(&delete.range.start, it))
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

    pub(super) fn has_awaited_successor(&self, key: &[u8], awaited: &Awaited) -> bool {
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
