//! Keeps the record of [forgotten leases](crate::cells::forgotten_leases).

use std::sync::Arc;

use bytes::Bytes;

use crate::cells::embargoes::HISTORY_DELAY_MS;
use crate::cells::forgotten_leases::{ForgottenLeases, Wait, ms_of};
use crate::keyspace::{Keyspace, Operation, Put, Step, lock_of};
use crate::names::path::Path;
use crate::names::scope::Scope;
use crate::results::notice::{Cause, Embargo};
use crate::state::State;

/// The record is this [internal](Path::is_internal) file.
const RECORD: &str = "/ls/leases";

impl Keyspace {
    /// The keys with which an operation asks for locks, each with the time to live of its lease.
    fn contenders<'a>(&self, operation: &'a Operation) -> impl Iterator<Item = (&'a Bytes, i64)> {
        operation.steps().filter_map(|step| {
            let Step::Put(Put { key, lease: Some(lease), .. }) = step else { return None };
            lock_of(key, *lease).and(self.leases.get(*lease)).map(|lease| (key, lease.ttl))
        })
    }

    /// The longest time to live among the present contenders and the known one.
    #[doc(hidden)]
    pub fn longest_lock_ttl(&self, known: i64) -> i64 {
        let is_of_lock = |id| self.store.keys_of_lease(id).any(|key| lock_of(key, id).is_some());
        let long = self.leases.iter().filter(|(id, lease)| lease.ttl > known && is_of_lock(*id));
        long.map(|(_, lease)| lease.ttl).max().unwrap_or(known)
    }
}

#[doc(hidden)]
impl State {
    /// The longest time to live that a lock of etcd has had, and at least the usual delay.
    pub(crate) fn longest_lock_ttl(&self) -> i64 {
        self.forgotten_leases.longest_ttl.max(HISTORY_DELAY_MS as i64 / 1_000)
    }

    pub(crate) fn note_lock_ttl(&mut self, ttl: i64) {
        if self.is_version_6() && ttl > self.longest_lock_ttl() {
            self.change_forgotten_leases(|leases| leases.longest_ttl = ttl);
        }
    }

    /// The longest time to live with which an operation asks for a lock.
    pub(crate) fn lock_ttl_of(&self, operation: &Operation) -> Option<i64> {
        self.is_version_6().then(|| self.keyspace.contenders(operation).map(|(_, ttl)| ttl).max())?
    }

    /// The same if the record of a live move lacks it. The cell refuses the operation until then.
    pub fn unrecorded_lock_ttl(&self, operation: &Operation) -> Option<i64> {
        let link = self.etcd_link().filter(|link| link.phase.is_writable())?;
        self.lock_ttl_of(operation).filter(|ttl| *ttl > link.lock_ttl)
    }

    /// Delays etcd's locks with a prefix, which another history may have granted until `since_ms`.
    pub(crate) fn await_leases(&mut self, prefix: Bytes, since_ms: u64) {
        // Locks that were imported, or taken under older rules, are in no record.
        let ttl = self.keyspace.longest_lock_ttl(self.longest_lock_ttl());
        let until_ms = since_ms.saturating_add(ms_of(ttl));
        self.note_lock_ttl(ttl);
        self.add_wait(Wait { prefix, until_ms, since_ms: Some(since_ms) });
    }

    /// Delays the locks of a mirror that this cell takes over from another one.
    pub(crate) fn delay_taken_over(
        &mut self,
        scope: &Scope,
        cell: &str,
        cause: &Cause,
        delay_ms: Option<u64>,
    ) {
        let prefix = match scope {
            Scope::Tree(top) => return self.delay_locks_within(top, delay_ms),
            Scope::Keys(prefix) => prefix.clone(),
        };
        self.note_lock_ttl(self.progress_of(cell).map_or(0, |seen| seen.lock_ttl));
        // At a switch, the source has told how long its locks still wait.
        if delay_ms.is_none_or(|it| it >= HISTORY_DELAY_MS && *cause != Cause::Switch) {
            self.await_leases(prefix.clone(), self.time_ms);
        }
        self.delay_key_locks(prefix, delay_ms.unwrap_or(0));
    }

    pub(super) fn replace_key_delays(&mut self, delay_ms: Option<u64>) {
        self.forget_key_delays();
        self.delay_key_locks(Bytes::new(), delay_ms.unwrap_or(HISTORY_DELAY_MS));
    }

    pub(super) fn forget_key_delays(&mut self) {
        self.forgotten_leases = Arc::default();
        self.tree.nodes.remove(&Path::internal(RECORD));
    }

    /// Delays them for exactly this long.
    fn delay_key_locks(&mut self, prefix: Bytes, delay_ms: u64) {
        if delay_ms > 0 {
            self.add_wait(Wait { prefix, until_ms: self.time_ms.saturating_add(delay_ms), since_ms: None });
        }
    }

    fn add_wait(&mut self, wait: Wait) {
        self.change_forgotten_leases(|leases| leases.add(wait));
    }

    /// Another cell has seen such a lock in an earlier history of this one.
    pub(crate) fn learn_lock_ttl(&mut self, ttl: i64) {
        if !self.is_version_6() {
            return;
        }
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
                wait.until_ms = wait
                    .until_ms
                    .min(wait.since_ms.take().unwrap_or(now_ms).saturating_add(HISTORY_DELAY_MS));
                wait.until_ms > now_ms
            });
        });
    }

    /// The waits that are not over. With `is_new_rule`, only an operator's choice makes one longer than usual.
    pub(super) fn key_embargoes(&self, is_new_rule: bool) -> impl Iterator<Item = Embargo> {
        let longest_ms = ms_of(self.longest_lock_ttl());
        self.forgotten_leases.waits.iter().filter_map(move |Wait { prefix, until_ms, since_ms }| {
            let since_ms =
                since_ms.filter(|since| is_new_rule && *until_ms <= since.saturating_add(longest_ms));
            let until_ms =
                since_ms.map_or(u64::MAX, |since| since.saturating_add(HISTORY_DELAY_MS)).min(*until_ms);
            let cause = if prefix.is_empty() { Cause::Restore } else { Cause::Promotion };
            let embargo = Embargo { scope: Scope::Keys(prefix.clone()), cause, until_ms: Some(until_ms) };
            (until_ms > self.time_ms).then_some(embargo)
        })
    }

    /// Whether a wait lasts longer than a new history delays the locks of the tree.
    pub fn awaits_long_leases(&self) -> bool {
        let usual_end = |wait: &Wait| wait.since_ms.unwrap_or(self.time_ms).saturating_add(HISTORY_DELAY_MS);
        self.forgotten_leases.waits.iter().any(|wait| wait.until_ms > usual_end(wait).max(self.time_ms))
    }

    /// For how long the lock that an operation asks for still waits for a forgotten lease.
    pub fn lease_wait_of(&self, operation: &Operation) -> u64 {
        if self.forgotten_leases.waits.is_empty() || !self.is_version_6() {
            return 0;
        }
        let ends =
            self.keyspace.contenders(operation).map(|(key, ttl)| self.forgotten_leases.end_for(key, ttl));
        ends.max().unwrap_or(0).saturating_sub(self.time_ms)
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
