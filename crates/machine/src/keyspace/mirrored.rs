//! The keys of mirrors: only the mirror writes them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Keyspace;
use super::key_range::KeyRange;
use super::leases::{MAX_TTL, MIN_TTL};
use super::txn::Step;
use super::version::KeyEvent;
use crate::cells::mirrors::{Mirror, Mirrors};
use crate::names::scope::Scope;

/// "mirror" in ASCII. Keys that have a lease at their source get this one, which never expires. A promotion finds them by
/// it.
const LEASE: i64 = 0x6d69_7272_6f72;
/// If the time to live at the source is known, it is added to this id instead.
const LEASE_WITH_TTL: i64 = LEASE << 16;
/// The time to live after a promotion, in seconds, of a key whose source has not told it.
const UNKNOWN_TTL: i64 = 120;

/// A key, and unless it is deleted, its value and the time to live of its lease at the source, which is 0 if it is unknown.
type MirroredKey = (Bytes, Option<(Bytes, Option<i64>)>);

impl Keyspace {
    /// Changes keys with one revision.
    pub(crate) fn write_mirrored(
        &mut self,
        changes: Vec<MirroredKey>,
        now_ms: u64,
        events: &mut Vec<KeyEvent>,
    ) {
        let mut leases = BTreeSet::from([self.placeholder(0)]);
        self.store.begin();
        for (key, change) in changes {
            let before = self.store.get(&key).map(|version| version.lease);
            leases.extend(before.filter(|lease| ttl_in(*lease).is_some() && self.never_expires(*lease)));
            events.extend(match change {
                Some((value, ttl)) => {
                    let lease = ttl.map(|ttl| self.placeholder(ttl));
                    leases.extend(lease);
                    Some(self.store.put(key, value, lease.unwrap_or(0)))
                }
                None => before.map(|_| self.store.delete(key)),
            });
        }
        for lease in leases {
            // An error says that the lease is already there, or already gone.
            if self.store.keys_of_lease(lease).next().is_some() {
                let _ = self.leases.grant(lease, MAX_TTL, now_ms);
            } else {
                let _ = self.leases.remove(lease);
            }
        }
    }

    fn never_expires(&self, lease: i64) -> bool {
        self.leases.get(lease).is_none_or(|lease| lease.ttl == MAX_TTL)
    }

    /// A client may have chosen such an id for a lease that does expire.
    fn placeholder(&self, ttl: i64) -> i64 {
        let with_ttl = Some(LEASE_WITH_TTL.wrapping_add(ttl)).filter(|id| ttl_in(*id).is_some());
        with_ttl.into_iter().chain(LEASE..).find(|id| self.never_expires(*id)).unwrap_or(LEASE)
    }

    /// The time to live of a lease, or of the one that it stands for, if that is known.
    pub(crate) fn ttl_to_mirror(&self, lease: i64) -> Option<i64> {
        Some(self.leases.get(lease)?.ttl).filter(|ttl| *ttl < MAX_TTL).or(ttl_in(lease))
    }

    /// Makes mirrored keys this cell's own, at a revision that their source has not reached. Clients that remember an earlier
    /// one find it compacted, and no comparison with a number of the source holds. Leased keys get one more time to live.
    pub(crate) fn take_over(&mut self, range: &KeyRange, revision: i64, now_ms: u64) {
        let versions: Vec<_> = self.store.scan(range, self.store.revision).flatten().cloned().collect();
        let mut successors = BTreeMap::from([(0, 0)]);
        self.store.revision = revision - 1;
        self.store.begin();
        for version in versions {
            let lease = *successors
                .entry(version.lease)
                .or_insert_with(|| self.grant_successor(version.lease, now_ms));
            self.store.put_as_new(version.key.clone(), version.value.clone(), lease);
        }
        for placeholder in successors.into_keys() {
            if self.store.keys_of_lease(placeholder).next().is_none() {
                let _ = self.leases.remove(placeholder);
            }
        }
        // The versions that were replaced are freed only by a compaction at a later revision.
        self.store.revision = revision + 1;
        self.store.drop_history(revision + 1);
    }

    /// Ends the leases of keys that become a mirror, so that their holders learn of it. The keys stay: those in the range for
    /// as long as their new source has them, and others for one more time to live.
    pub(crate) fn hand_over(&mut self, range: &KeyRange, now_ms: u64, events: &mut Vec<KeyEvent>) {
        let leases = self.store.scan(range, self.store.revision).flatten().map(|version| version.lease);
        let leases: BTreeSet<i64> = leases.collect();
        let mut mirrored = Vec::new();
        self.store.begin();
        for lease in leases.into_iter().filter(|lease| *lease != 0) {
            let ttl = self.ttl_to_mirror(lease).unwrap_or(0);
            let mut successor = None;
            let versions = self.store.keys_of_lease(lease).filter_map(|key| self.store.get(key));
            for (key, value) in versions.map(|it| (it.key.clone(), it.value.clone())).collect::<Vec<_>>() {
                if range.contains(&key) {
                    mirrored.push((key, Some((value, Some(ttl)))));
                } else {
                    let successor = *successor.get_or_insert_with(|| self.grant_successor(lease, now_ms));
                    events.push(self.store.put(key, value, successor));
                }
            }
            let _ = self.leases.remove(lease);
        }
        self.write_mirrored(mirrored, now_ms, events);
    }

    /// Cancels all watches, if keys that were handed over had leases. A client that waits for a lock or in an election would
    /// take the deletion of the key before its own, which the new source is about to send, for its turn.
    pub(crate) fn dismiss_waiters(&mut self, range: &KeyRange) {
        if self.store.scan(range, self.store.revision).flatten().any(|version| version.lease != 0) {
            // A watch that is up to date wants the next revision, so that one must be compacted too.
            self.store.revision += 2;
            self.store.drop_history(self.store.revision);
        }
    }

    /// A lease that nobody renews, with the time to live of this one.
    fn grant_successor(&mut self, lease: i64, now_ms: u64) -> i64 {
        let id =
            (LEASE + self.store.revision..).find(|id| self.leases.get(*id).is_none()).unwrap_or_default();
        let _ = self.leases.grant(id, self.ttl_to_mirror(lease).unwrap_or(UNKNOWN_TTL), now_ms);
        id
    }

    pub(super) fn has_mirrored_keys(&self, lease: i64, mirrors: &Mirrors) -> bool {
        self.leases.get(lease).is_some_and(|lease| lease.ttl == MAX_TTL)
            && self
                .store
                .keys_of_lease(lease)
                .any(|key| prefixes(mirrors).any(|prefix| key.starts_with(prefix)))
    }
}

fn ttl_in(placeholder: i64) -> Option<i64> {
    Some(placeholder.wrapping_sub(LEASE_WITH_TTL)).filter(|ttl| (MIN_TTL..MAX_TTL).contains(ttl))
}

pub(super) fn prefixes(mirrors: &Mirrors) -> impl Iterator<Item = &Bytes> {
    mirrors.iter().filter_map(|mirror| match &mirror.target {
        Scope::Keys(prefix) => Some(prefix),
        Scope::Tree(_) => None,
    })
}

impl Step {
    /// A mirror that the step would change.
    pub(crate) fn written_mirror<'a>(&self, mirrors: &'a Mirrors) -> Option<&'a Mirror> {
        mirrors.iter().find(|mirror| match (&mirror.target, self) {
            (Scope::Keys(prefix), Step::Put(put)) => put.key.starts_with(prefix),
            (Scope::Keys(prefix), Step::Delete(it)) => {
                it.range.start.starts_with(prefix) || it.range.contains(prefix)
            }
            _ => false,
        })
    }
}
