//! The keys of mirrors: only the mirror writes them.

use bytes::Bytes;

use super::Keyspace;
use super::key_range::KeyRange;
use super::leases::MAX_TTL;
use super::txn::Step;
use super::version::KeyEvent;
use crate::mirror_table::{Mirrors, Scope};

/// "mirror" in ASCII. Keys that have a lease at their source get this one, which never expires. A promotion finds them by
/// it.
const LEASE: i64 = 0x6d69_7272_6f72;

/// A key, and unless it is deleted, its value and whether it has a lease at the source.
type MirroredKey = (Bytes, Option<(Bytes, bool)>);

impl Keyspace {
    /// Changes keys with one revision.
    pub(crate) fn write_mirrored(
        &mut self,
        changes: Vec<MirroredKey>,
        now_ms: u64,
        events: &mut Vec<KeyEvent>,
    ) {
        // A client may have chosen the id for a lease that does expire.
        let is_usable = |id: &i64| self.leases.get(*id).is_none_or(|lease| lease.ttl == MAX_TTL);
        let lease = (LEASE..).find(is_usable).unwrap_or(LEASE);
        self.store.begin();
        for (key, change) in changes {
            events.extend(match change {
                Some((value, is_leased)) => {
                    Some(self.store.put(key, value, if is_leased { lease } else { 0 }))
                }
                None => self.store.get(&key).is_some().then(|| self.store.delete(key)),
            });
        }
        // An error says that the lease is already there, or already gone.
        if self.store.keys_of_lease(lease).next().is_some() {
            let _ = self.leases.grant(lease, MAX_TTL, now_ms);
        } else {
            let _ = self.leases.remove(lease);
        }
    }

    pub(super) fn has_mirrored_keys(&self, lease: i64, mirrors: &Mirrors) -> bool {
        self.leases.get(lease).is_some_and(|lease| lease.ttl == MAX_TTL)
            && self
                .store
                .keys_of_lease(lease)
                .any(|key| prefixes(mirrors).any(|prefix| key.starts_with(prefix)))
    }
}

pub(super) fn prefixes(mirrors: &Mirrors) -> impl Iterator<Item = &Bytes> {
    mirrors.iter().filter_map(|mirror| match &mirror.target {
        Scope::Keys(prefix) => Some(prefix),
        Scope::Tree(_) => None,
    })
}

impl Step {
    pub(super) fn writes_to(&self, mirrors: &Mirrors) -> bool {
        let overlaps =
            |range: &KeyRange, prefix: &Bytes| range.start.starts_with(prefix) || range.contains(prefix);
        prefixes(mirrors).any(|prefix| match self {
            Step::Put(put) => put.key.starts_with(prefix),
            Step::Delete(delete) => overlaps(&delete.range, prefix),
            Step::Read(_) | Step::Nested(_) => false,
        })
    }
}
