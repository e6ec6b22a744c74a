//! Keeps the record of [forgotten leases](crate::forgotten_leases).

use std::sync::Arc;

use bytes::Bytes;

use super::State;
use crate::forgotten_leases::{ForgottenLeases, Wait, ms_of};
use crate::keyspace::Operation;
use crate::planted::{self, Bug};
use crate::version::LAPSE_VERSION;
use crate::{MAX_LEASE_MS, MAX_LOCK_DELAY_MS, Path};

/// The record is this [internal](Path::is_internal) file.
const RECORD: &str = "/ls/leases";

/// The delay of the tree's locks in a new history. Shorter leases need no record.
const USUAL_DELAY_MS: u64 = (MAX_LEASE_MS + MAX_LOCK_DELAY_MS) as u64;

#[doc(hidden)]
impl State {
    /// The longest time to live that a lock of etcd has had, and at least the usual delay.
    pub(crate) fn longest_lock_ttl(&self) -> i64 {
        self.forgotten_leases.longest_ttl.max(USUAL_DELAY_MS as i64 / 1_000)
    }

    pub(crate) fn note_lock_ttl(&mut self, ttl: i64) {
        if self.version >= LAPSE_VERSION && ttl > self.longest_lock_ttl() {
            self.change_forgotten_leases(|leases| leases.longest_ttl = ttl);
        }
    }

    /// Delays etcd's locks with a prefix, which another history may have granted until `since_ms`.
    pub(crate) fn await_leases(&mut self, prefix: Bytes, since_ms: u64) {
        // Locks that were imported, or taken under older rules, are in no record.
        let ttl = self.keyspace.longest_lock_ttl(self.longest_lock_ttl());
        let until_ms = since_ms.saturating_add(ms_of(ttl));
        self.note_lock_ttl(ttl);
        self.add_wait(Wait { prefix, until_ms, since_ms: Some(since_ms) });
    }

    /// The same with the delay that an operator has chosen. Only one below the usual delay shortens the wait.
    pub(crate) fn await_leases_for(&mut self, prefix: Bytes, delay_ms: Option<u64>) {
        if delay_ms.is_none_or(|it| it >= USUAL_DELAY_MS) {
            self.await_leases(prefix.clone(), self.time_ms);
        }
        self.delay_key_locks(prefix, delay_ms.unwrap_or(0));
    }

    /// Delays them for exactly this long.
    pub(crate) fn delay_key_locks(&mut self, prefix: Bytes, delay_ms: u64) {
        if delay_ms > 0 {
            self.add_wait(Wait { prefix, until_ms: self.time_ms.saturating_add(delay_ms), since_ms: None });
        }
    }

    fn add_wait(&mut self, wait: Wait) {
        if !planted::is(Bug::RestoredLocksFree) {
            self.change_forgotten_leases(|leases| leases.add(wait));
        }
    }

    /// Another cell has seen such a lock in an earlier history of this one.
    pub(crate) fn learn_lock_ttl(&mut self, ttl: i64) {
        self.note_lock_ttl(ttl);
        self.change_forgotten_leases(|leases| {
            leases.waits.iter_mut().for_each(|wait| wait.until_ms = wait.end_for(ttl))
        });
    }

    /// An operator vouches that no holder with a long lease is left. The usual delay stays.
    pub(crate) fn forget_leases(&mut self) {
        let now_ms = self.time_ms;
        self.change_forgotten_leases(|leases| {
            leases.longest_ttl = 0;
            leases.waits.retain_mut(|wait| {
                wait.until_ms =
                    wait.until_ms.min(wait.since_ms.take().unwrap_or(now_ms).saturating_add(USUAL_DELAY_MS));
                wait.until_ms > now_ms
            });
        });
    }

    /// When the waits with a known end are over, as far as they are not yet.
    pub(super) fn lease_wait_ends(&self, prefix: &[u8]) -> impl Iterator<Item = u64> {
        self.forgotten_leases.ends_within(prefix).filter(|end_ms| *end_ms > self.time_ms)
    }

    /// For how long some of etcd's locks with a prefix still wait, whatever lease they have.
    pub fn lease_wait_within(&self, prefix: &[u8]) -> u64 {
        self.lease_wait_ends(prefix).max().map_or(0, |end_ms| end_ms - self.time_ms)
    }

    /// Whether a wait lasts longer than a new history delays the locks of the tree.
    pub fn awaits_long_leases(&self) -> bool {
        let usual_end = |wait: &Wait| wait.since_ms.unwrap_or(self.time_ms).saturating_add(USUAL_DELAY_MS);
        self.forgotten_leases.waits.iter().any(|wait| wait.until_ms > usual_end(wait).max(self.time_ms))
    }

    /// For how long the lock that an operation asks for still waits for a forgotten lease.
    pub fn lease_wait_of(&self, operation: &Operation) -> u64 {
        self.keyspace.end_of_wait(operation, &self.forgotten_leases).saturating_sub(self.time_ms)
    }

    fn change_forgotten_leases(&mut self, change: impl FnOnce(&mut ForgottenLeases)) {
        change(Arc::make_mut(&mut self.forgotten_leases));
        let encoded = postcard::to_stdvec(&*self.forgotten_leases).expect("the record can be encoded");
        self.write_internal(Path::internal(RECORD), encoded.into());
    }

    /// For a state that was read from a snapshot.
    pub(crate) fn load_forgotten_leases(&mut self) -> Result<(), String> {
        if let Ok(file) = self.tree.contents(&Path::internal(RECORD)) {
            let read = postcard::from_bytes(&file.contents);
            self.forgotten_leases =
                Arc::new(read.map_err(|_| "the record of forgotten leases is malformed")?);
        }
        Ok(())
    }
}
