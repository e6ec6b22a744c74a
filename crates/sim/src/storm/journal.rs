//! Where the clients of the keyspace record what they see, and the storm what the replicas have applied.

use std::collections::BTreeSet;
use std::sync::Arc;

use bramah_checkers::check::keyspace::{
    self, Call, Change, Compaction, Message, Outcome, Records, Request, Revision, Watch,
};
use bramah_checkers::check::{Report, sessions};
use bramah_etcd::keyspace::Keyspace;
use parking_lot::Mutex;

use crate::engine::now_ns;

const NS_PER_SECOND: u64 = 1_000_000_000;

/// The records. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Journal(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    records: Records,
    leases: Vec<sessions::Record>,
    /// The leases that their clients have asked to revoke.
    revoked: BTreeSet<i64>,
    /// The leases that have ended before their client learned of them.
    unheard_of: BTreeSet<i64>,
    /// The last entry of the newest state that was sampled, and its leases.
    applied: u64,
    alive: BTreeSet<i64>,
}

impl Entries {
    fn newest_revision(&self) -> i64 {
        self.records.revisions.last_key_value().map_or(1, |(number, _)| *number)
    }

    fn note_lease(&mut self, id: i64, at: u64, event: sessions::Event) {
        self.leases.push(sessions::Record { session: id as u64, at, event });
    }

    fn note_lease_gone(&mut self, id: i64, at: u64) {
        if self.leases.iter().all(|record| record.session != id as u64) {
            self.unheard_of.insert(id);
        }
        if !self.revoked.contains(&id) {
            self.note_lease(id, at, sessions::Event::Expired);
        }
    }
}

impl Journal {
    /// Takes the new revisions from the state of a replica, and notes which leases have ended. The digests show
    /// whether the other replicas agree.
    pub(super) fn sample(&self, at: u64, applied: u64, keyspace: &Keyspace) {
        let entries = &mut *self.0.lock();
        if applied <= entries.applied {
            return;
        }
        entries.applied = applied;
        for event in keyspace.store().events_from(entries.newest_revision() + 1, |_| false) {
            let version = event.version;
            let put = (!version.is_deletion()).then(|| (version.value.clone(), version.lease));
            let revision = entries.records.revisions.entry(version.revision);
            let revision = revision.or_insert(Revision { seen: at, changes: Vec::new() });
            revision.changes.push(Change { key: version.key.clone(), put });
        }
        let alive: BTreeSet<i64> = keyspace.leases().iter().map(|(id, _)| id).collect();
        // A replica that passes a grant on to etcd repeats it if a switch comes between.
        for id in entries.unheard_of.extract_if(.., |id| alive.contains(id)) {
            let is_end = |it: &sessions::Record| {
                it.session == id as u64 && matches!(it.event, sessions::Event::Expired)
            };
            entries.leases.retain(|record| !is_end(record));
        }
        for id in &std::mem::replace(&mut entries.alive, alive) - &entries.alive {
            entries.note_lease_gone(id, at);
        }
    }

    /// The newest revision that was sampled. No client compacts beyond it, so that the samples miss nothing.
    pub(super) fn newest_revision(&self) -> i64 {
        self.0.lock().newest_revision()
    }

    /// The newest of them that deleted a key.
    pub(super) fn newest_deletion(&self) -> Option<i64> {
        let entries = self.0.lock();
        let deletes = |revision: &Revision| revision.changes.iter().any(|change| change.put.is_none());
        entries.records.revisions.iter().rfind(|(_, revision)| deletes(revision)).map(|(number, _)| *number)
    }

    /// The revision of the newest compaction that was acknowledged; 0 if there was none.
    pub(super) fn compacted(&self) -> i64 {
        self.0.lock().records.compacted_at_least(u64::MAX)
    }

    /// Records a call, whose outcome is unknown so far. Returns its place.
    pub(super) fn begin_call(&self, request: Request) -> usize {
        let calls = &mut self.0.lock().records.calls;
        calls.push(Call { invoked: now_ns(), returned: u64::MAX, request, outcome: Outcome::Unknown });
        calls.len() - 1
    }

    pub(super) fn end_call(&self, place: usize, outcome: Outcome) {
        let call = &mut self.0.lock().records.calls[place];
        (call.returned, call.outcome) = (now_ns(), outcome);
    }

    pub(super) fn begin_compaction(&self, revision: i64) -> usize {
        let compactions = &mut self.0.lock().records.compactions;
        compactions.push(Compaction { revision, invoked: now_ns(), acknowledged: None });
        compactions.len() - 1
    }

    pub(super) fn acknowledge_compaction(&self, place: usize) {
        self.0.lock().records.compactions[place].acknowledged = Some(now_ns());
    }

    pub(super) fn begin_watch(&self, watch: Watch) -> usize {
        let watches = &mut self.0.lock().records.watches;
        watches.push(watch);
        watches.len() - 1
    }

    pub(super) fn tell_watch(&self, place: usize, message: Message) {
        self.0.lock().records.watches[place].messages.push((now_ns(), message));
    }

    /// Records that a lease was granted or renewed. Its time counts from when the client asked.
    pub(super) fn promise_lease(&self, id: i64, asked: u64, seconds: i64) {
        let until = asked + seconds as u64 * NS_PER_SECOND;
        self.0.lock().note_lease(id, asked, sessions::Event::Granted { until });
    }

    /// Records that a client was told that its lease does not exist.
    pub(super) fn lose_lease(&self, id: i64) {
        self.0.lock().note_lease_gone(id, now_ns());
    }

    /// Records that a client is about to revoke its lease.
    pub(super) fn revoke_lease(&self, id: i64) {
        let mut entries = self.0.lock();
        entries.revoked.insert(id);
        entries.note_lease(id, now_ns(), sessions::Event::Closed);
    }

    /// Records that the network has replayed a connection, of a client or between replicas.
    pub(super) fn note_replay(&self, at: u64, of_client: bool) {
        let records = &mut self.0.lock().records;
        records.doubted_until = at;
        if of_client {
            records.copied_until = at;
        }
    }

    /// The reports about calls, watches and leases.
    pub(super) fn check(&self, rules: sessions::Rules) -> [Report; 3] {
        let entries = self.0.lock();
        let [calls, watches] = keyspace::check(&entries.records);
        [calls, watches, sessions::check_leases(&entries.leases, rules)]
    }
}
