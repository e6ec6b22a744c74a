//! Applies [embargoes](crate::cells::embargoes) to etcd's locks and elections (guarantees L-9, M-4).
//!
//! They have no call of their own in most clients. A contender puts the key `NAME/LEASE`, and holds the lock once the older keys of
//! that name are gone.

use super::call::Operation;
use super::txn::{Put, Step};
use super::{KeyRange, Keyspace};
use crate::cells::embargoes::{Embargoes, Locked, longest};
use crate::results::notice::Embargo;

/// `NAME/`, if the key is that of a contender.
pub fn lock_of(key: &[u8], lease: i64) -> Option<&[u8]> {
    key.strip_suffix(format!("{lease:x}").as_bytes()).filter(|name| lease > 0 && name.ends_with(b"/"))
}

impl Keyspace {
    /// The embargo on a lock that an operation asks for, or would pass on. After a fail-over, any key with a lease may be a lock.
    pub(crate) fn embargo_on<'a>(
        &self,
        operation: &Operation,
        embargoes: &'a Embargoes,
    ) -> Option<&'a Embargo> {
        let of_step = |step: &Step| match step {
            Step::Put(Put { key, lease: Some(lease @ 1..), .. }) => longest(
                embargoes.on(Locked::Key(key)).filter(|it| it.refuses() || lock_of(key, *lease).is_some()),
            ),
            Step::Delete(delete) if delete.range.is_key() => {
                self.embargo_on_successor(&delete.range.start, embargoes)
            }
            _ => None,
        };
        match operation {
            _ if embargoes.is_empty() => None,
            Operation::Revoke(lease) => self.embargo_on_lease(*lease, embargoes),
            _ => longest(operation.steps().filter_map(of_step)),
        }
    }

    /// The embargo on a lock that the end of a lease would pass on.
    pub(super) fn embargo_on_lease<'a>(&self, lease: i64, embargoes: &'a Embargoes) -> Option<&'a Embargo> {
        embargoes.iter().find(|it| it.has_live_waiters())?;
        self.store.keys_of_lease(lease).find_map(|key| self.embargo_on_successor(key, embargoes))
    }

    /// The same for the deletion of a key.
    pub(super) fn embargo_on_successor<'a>(
        &self,
        key: &[u8],
        embargoes: &'a Embargoes,
    ) -> Option<&'a Embargo> {
        let embargo = embargoes.on(Locked::Key(key)).find(|it| it.has_live_waiters())?;
        let contenders = KeyRange::prefix(lock_of(key, self.store.get(key)?.lease)?.to_vec().into());
        self.store.scan(&contenders, self.store.revision).flatten().nth(1).map(|_| embargo)
    }

    /// Cell version 6 gives such a lease another time to live. Later ones end it with the embargo.
    pub(super) fn prolong_withheld_leases(&mut self, embargoes: &Embargoes, now_ms: u64) {
        let over = self.leases.over_at(now_ms).take_while(|_| !embargoes.is_empty());
        for lease in Vec::from_iter(over.filter(|lease| self.embargo_on_lease(*lease, embargoes).is_some())) {
            let _ = self.leases.renew(lease, now_ms);
        }
    }

    pub(super) fn has_disputed_keys(&self, lease: i64, embargoes: &Embargoes) -> bool {
        embargoes.iter().any(Embargo::refuses)
            && self.store.keys_of_lease(lease).any(|key| embargoes.on(Locked::Key(key)).any(Embargo::refuses))
    }
}
