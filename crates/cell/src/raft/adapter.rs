//! The state machine as openraft drives it: applies entries, and writes and installs snapshots.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_machine::internal::apply;
use bramah_machine::internal::revokes;
use bramah_machine::planted::{self, Bug};
use bramah_machine::{Batch, Change, Command, Event, LogEntry, RaiseVersion, Request, State};
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftLogReader, RaftStateMachine};
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, OptionalSend, Raft};
use tokio::time::Instant;

use super::defragment::Defragmenter;
use super::snapshot_builder::SnapshotBuilder;
use super::snapshot_codec;
use super::state_machine::{AppliedState, StateMachine, check_version};
use crate::consensus::TypeConfig;
use crate::events::Bounds;
use crate::memory::{Gauge, Memory};
use crate::storage::disk::{self, Disk};
use crate::storage::log::Log;
use crate::storage::snapshots::{SnapshotFile, SnapshotStore};

/// openraft, as a cell uses it.
pub(crate) type CellRaft = Raft<TypeConfig, StateMachineAdapter>;

pub(crate) const RESTART_TO_INSTALL: &str = "the leader's snapshot does not fit into the memory limit beside this replica's outdated \
     data. The snapshot is on disk, and nothing is lost: start the replica again to load it";

/// Whether an event changes an ACL. Nearly all events are of other nodes, which the first bytes of their
/// names show.
fn changes_acls(event: &Event) -> bool {
    (event.path.as_str().starts_with("/acl/") || matches!(event.change, Change::AclChanged { .. }))
        && event.changes_acls()
}

/// Applies openraft's log entries to the [`StateMachine`] that readers share.
pub(crate) struct StateMachineAdapter {
    machine: Arc<StateMachine>,
    disk: Arc<dyn Disk>,
    snapshots: SnapshotStore,
    /// The newest version of the cell that this replica supports.
    newest_version: u32,
    /// The source of the batches that are [missing](Log::without_batches) in the entries to apply.
    log: Option<Log>,
    /// For the entries that a start applies: the applied bytes at which it last measured its memory.
    gauged_at: u64,
    defragmenter: Defragmenter,
}

impl StateMachineAdapter {
    /// Begins with the newest snapshot on disk, or with an empty state.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        snapshots: SnapshotStore,
        events: Bounds,
        newest_version: u32,
    ) -> Result<Self, io::Error> {
        Self::open_within(disk, snapshots, events, newest_version, None)
    }

    /// The same, but the error is [`io::ErrorKind::OutOfMemory`] if the gauge shows that the snapshot does not fit.
    pub(crate) fn open_within(
        disk: Arc<dyn Disk>,
        snapshots: SnapshotStore,
        events: Bounds,
        newest_version: u32,
        gauge: Option<Gauge>,
    ) -> Result<Self, io::Error> {
        let (applied, snapshot_bytes) = match (snapshots.newest(), &gauge) {
            (Some(file), Some(gauge)) => {
                (snapshot_codec::read_within(&file, newest_version, gauge)?, file.length())
            }
            (Some(file), None) => (snapshot_codec::read(&file, newest_version, None)?, file.length()),
            (None, _) => (AppliedState::default(), 0),
        };
        let machine = Arc::new(StateMachine::new(applied, events, snapshot_bytes));
        *machine.gauge.lock() = gauge;
        let defragmenter = Defragmenter::default();
        Ok(Self { machine, disk, snapshots, newest_version, log: None, gauged_at: 0, defragmenter })
    }

    /// Lets a start move scattered values as the running replica did, and ends it before the kernel would.
    async fn mind_memory(&mut self) -> io::Result<()> {
        let machine = &self.machine;
        if machine.pressure.applied_bytes() - self.gauged_at < snapshot_codec::GAUGE_BYTES {
            return Ok(());
        }
        self.gauged_at = machine.pressure.applied_bytes();
        let Some(gauge) = machine.gauge.lock().clone() else { return Ok(()) };
        let memory = gauge();
        machine.pressure.report(memory.limit, memory.resident);
        self.defragmenter.pass_if_due(machine, &self.disk).await?;
        // Memory that was freed stays resident for a while, and a state within the capacity reuses it.
        let capacity = Memory::capacity_within(memory.hard_limit);
        if memory.is_exhausted() && machine.read(State::memory_bytes) > capacity {
            machine.is_too_large.store(true, Ordering::Relaxed);
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(())
    }

    /// Returns the log that openraft must be given with this state machine.
    pub(crate) fn attach(&mut self, log: &Log) -> Log {
        self.log.insert(log.clone()).without_batches()
    }

    /// Fills in the batch of an entry, which `following` more come after. `piece` keeps what was read beyond it.
    async fn complete(
        &mut self,
        entry: &mut EntryOf<TypeConfig>,
        following: u64,
        piece: &mut VecDeque<EntryOf<TypeConfig>>,
    ) -> io::Result<()> {
        let log_id = entry.log_id;
        let read = piece.pop_front();
        let is_missing = matches!(&entry.payload, EntryPayload::Normal(batch) if batch.0.is_empty());
        let Some(log) = self.log.as_mut().filter(|_| is_missing) else { return Ok(()) };
        if read.is_none() {
            *piece = log.limited_get_log_entries(log_id.index, log_id.index + 1 + following).await?.into();
        }
        let read = read.or_else(|| piece.pop_front()).filter(|read| read.log_id == log_id);
        *entry =
            read.ok_or_else(|| io::Error::other(format!("the log lacks the committed entry {log_id}")))?;
        Ok(())
    }

    /// See [`Bug::EventBeforeChange`].
    async fn tell_early(&self, entry: &EntryOf<TypeConfig>) {
        if let EntryPayload::Normal(batch) = &entry.payload
            && let Ok(batch) = Batch::decode(&batch.0)
        {
            let mut events = Vec::new();
            self.machine.view().state.apply_decoded(batch, entry.log_id.leader_id.term, &mut events);
            self.machine.hub().push(events);
            self.machine.wake_followers();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// The state machine, which readers share.
    pub(crate) fn machine(&self) -> Arc<StateMachine> {
        Arc::clone(&self.machine)
    }

    /// See [`Bug::SkippedEntry`]. Replicas differ in when their snapshots are written.
    fn skips(&self, index: u64) -> bool {
        planted::is(Bug::SkippedEntry) && (index ^ self.machine.snapshot_bytes()).is_multiple_of(61)
    }

    /// Applies an entry and answers its callers. Returns whether somebody follows its events.
    async fn apply_one(&self, (entry, responder): EntryResponder<TypeConfig>) -> io::Result<bool> {
        let log_id = entry.log_id;
        // A read of the log leaves out purged entries without an error.
        let expected = self.machine.next_index();
        if log_id.index != expected {
            let message =
                format!("log entry {log_id} cannot be applied, because entry {expected} comes next");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        let term = log_id.committed_leader_id().term;
        let began = self.machine.applications().begin();
        let mut has_revoked = false;
        let (outcomes, events) = match entry.payload {
            EntryPayload::Blank => self.machine.apply(log_id, |_| Default::default()),
            EntryPayload::Normal(batch) => {
                self.machine.pressure.admit(batch.0.len() as u64).await;
                let batch = LogEntry::decode(&batch.0).map_err(|error| {
                    io::Error::new(io::ErrorKind::InvalidData, format!("log entry {log_id}: {error}"))
                })?;
                check_version(raised_to(&batch.batch), self.newest_version)?;
                planted::program_knows(self.newest_version);
                has_revoked = revokes(&batch);
                self.machine.last_batch.store(log_id.index, Ordering::Relaxed);
                match self.skips(log_id.index) {
                    true => self.machine.apply(log_id, |applied| {
                        (apply(&mut applied.state.clone(), batch, term, &mut Default::default()), Vec::new())
                    }),
                    false if self.machine.read(|state| state.entry_may_take_long(&batch)) => {
                        // On another thread, so that heartbeats go on meanwhile.
                        let machine = self.machine();
                        disk::run(&self.disk, move || Ok(machine.apply_long_batch(log_id, batch))).await?
                    }
                    false => self.machine.apply_batch(log_id, batch),
                }
            }
            EntryPayload::Membership(membership) => self.machine.apply(log_id, |applied| {
                applied.set_membership(StoredMembershipOf::<TypeConfig>::new(Some(log_id), membership));
                Default::default()
            }),
        };
        // After the state shows the change (guarantee E-2).
        if events.iter().any(changes_acls) {
            self.machine.note_acl_change();
        }
        if has_revoked {
            self.machine.revocations.send_replace(());
        }
        let dropped = planted::is(Bug::EventDropped) && log_id.index.is_multiple_of(61);
        let followed = !dropped && self.machine.hub().push(events);
        if let Some(began) = began {
            // Before the answer, because the leader then looks at it.
            self.machine.applications().end(log_id.index..=log_id.index, began);
        }
        if let Some(responder) = responder {
            responder.send(outcomes);
        }
        Ok(followed)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachineAdapter {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>), io::Error> {
        let applied = self.machine.view();
        Ok((applied.last, applied.membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut piece = VecDeque::new();
        while let Some(entry) = entries.next().await {
            let mut entry = entry?;
            self.complete(&mut entry.0, entries.size_hint().0 as u64, &mut piece).await?;
            let index = entry.0.log_id.index;
            let is_awaited = entry.1.is_some();
            if planted::is(Bug::EventBeforeChange) {
                self.tell_early(&entry.0).await;
            }
            let followed = self.apply_one(entry).await?;
            self.machine.publish_index(index);
            self.mind_memory().await?;
            if followed {
                if is_awaited {
                    // Lets the proposer pass the answers on first.
                    tokio::task::yield_now().await;
                }
                self.machine.release_events(index);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder::new(self.machine(), Arc::clone(&self.disk), self.snapshots.clone())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let snapshots = self.snapshots.clone();
        let newest_version = self.newest_version;
        if snapshot.meta().last_log_id != meta.last_log_id {
            let message = format!("snapshot {:?} is not the one announced", snapshot.meta().last_log_id);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        let machine = self.machine();
        let length = snapshot.length();
        let index = meta.last_log_id.map_or(0, |log_id| log_id.index);
        let began = Instant::now();
        tracing::info!(index, bytes = length, "installing a snapshot from the leader");
        machine.pressure.count_applied(length);
        let applied = disk::run(&self.disk, move || {
            let preloaded = machine.preloaded.lock().take();
            let preloaded = preloaded.filter(|applied| applied.last == snapshot.meta().last_log_id);
            match preloaded
                .map_or_else(|| snapshot_codec::read(&snapshot, newest_version, Some(&machine)), Ok)
            {
                Ok(applied) => snapshots.adopt(&snapshot).map(|()| applied),
                // The kernel would otherwise kill the replica at this point after every start.
                Err(error) if error.kind() == io::ErrorKind::OutOfMemory => {
                    snapshots.adopt(&snapshot)?;
                    machine.needs_restart.store(true, Ordering::Relaxed);
                    Err(io::Error::new(error.kind(), RESTART_TO_INSTALL))
                }
                Err(error) => Err(error),
            }
        })
        .await?;
        disk::drop_in_background(&*self.disk, self.machine.install(applied, length));
        tracing::info!(index, took = ?began.elapsed(), "installed the snapshot");
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        Ok(self
            .snapshots
            .newest()
            .map(|file| SnapshotOf::<TypeConfig, SnapshotFile> { meta: file.meta().clone(), snapshot: file }))
    }
}

/// The version that an entry raises the cell to; 0 for nearly all entries. The leader proposes this command
/// alone.
fn raised_to(batch: &Batch) -> u32 {
    match &batch.requests[..] {
        [Request { command: Command::RaiseVersion(RaiseVersion { to }), .. }] => *to,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use bramah_machine::keyspace::{Call, Delete, KeyRange, Operation, Origin, Put, SINCE_VERSION, Step};
    use bramah_machine::{BatchBuilder, Identity, NEWEST_VERSION, State};
    use futures_util::{FutureExt, stream};
    use openraft::storage::RaftLogStorageExt;
    use openraft::vote::leader_id_adv::LeaderId;
    use openraft::{Entry, LogId, RaftSnapshotBuilder};

    use super::*;
    use crate::consensus::EncodedBatch;
    use crate::raft::Preload;
    use crate::storage::disk::RealDisk;
    use crate::storage::log;

    const KEYS: u64 = 6_000;

    fn call(number: u64, step: Step) -> Command {
        let origin = Origin { sender: 7, number, settled: number - 1 };
        Command::Keyspace(Box::new(Call { origin, token: None, operation: Operation::Step(step) }))
    }

    fn open(folder: &tempfile::TempDir) -> StateMachineAdapter {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let identity = log::Identity { cell_id: 1, replica: 1 };
        let snapshots = SnapshotStore::open(Arc::clone(&disk), &folder.path().join("s"), identity).unwrap();
        StateMachineAdapter::open(disk, snapshots, Bounds::default(), NEWEST_VERSION).unwrap()
    }

    async fn apply(adapter: &mut StateMachineAdapter, index: u64, command: Command) {
        try_apply(adapter, index, command).await.unwrap();
    }

    async fn try_apply(adapter: &mut StateMachineAdapter, index: u64, command: Command) -> io::Result<()> {
        adapter.apply(stream::iter([Ok((entry(index, command), None))])).await
    }

    fn entry(index: u64, command: Command) -> EntryOf<TypeConfig> {
        let mut batch = BatchBuilder::new();
        batch.push_encoded(&Request { identity: Identity::Anonymous, command }.encode().unwrap()).unwrap();
        let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
        Entry { log_id, payload: EntryPayload::Normal(EncodedBatch(batch.finish(1))) }
    }

    #[tokio::test]
    async fn no_entry_is_skipped() {
        let folder = tempfile::tempdir().unwrap();
        let mut adapter = open(&folder);
        apply(&mut adapter, 0, Command::PassTime).await;
        let error = try_apply(&mut adapter, 2, Command::PassTime).await.unwrap_err();
        assert!(error.to_string().contains("entry 1 comes next"), "{error}");
    }

    /// Guarantee G-16: openraft collects the whole stream before the first entry is applied.
    #[tokio::test]
    async fn a_backlog_waits_in_the_log_and_not_in_memory() {
        let folder = tempfile::tempdir().unwrap();
        let (identity, mut adapter) = (log::Identity { cell_id: 1, replica: 1 }, open(&folder));
        let options = log::LogOptions { read_bytes: 1_000, ..log::LogOptions::default() };
        let mut log = Log::open(Arc::new(RealDisk), folder.path(), identity, options, true, None).unwrap();
        let put = |number: u64| {
            let (key, value) = (format!("k{number}").into(), Some("v".repeat(200).into()));
            call(number, Step::Put(Put { key, value, lease: Some(0), returns_previous: false }))
        };
        let commands = [Command::RaiseVersion(RaiseVersion { to: SINCE_VERSION })].into_iter();
        let mut entries: Vec<_> =
            (0..).zip(commands.chain((1..=20).map(put))).map(|(at, it)| entry(at, it)).collect();
        entries[10].payload = EntryPayload::Blank;
        log.blocking_append(entries).await.unwrap();

        let backlog: Vec<_> = adapter.attach(&log).entries_stream(0..21).await.collect().await;
        let is_light = |entry: &EntryOf<TypeConfig>| !matches!(&entry.payload, EntryPayload::Normal(it) if !it.0.is_empty());
        assert!(backlog.iter().flatten().all(is_light));
        adapter.apply(stream::iter(backlog).map(|entry| Ok((entry?, None)))).await.unwrap();
        assert_eq!(adapter.machine.read(|state| state.keyspace().store().key_count()), 19);
        log.close().await;
    }

    #[tokio::test]
    async fn a_new_replica_installs_what_it_decoded_during_the_transfer() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [mut leader, mut new] = folders.each_ref().map(open);
        apply(&mut leader, 0, Command::RaiseVersion(RaiseVersion { to: SINCE_VERSION })).await;
        let sent = leader.get_snapshot_builder().await.build_snapshot().await.unwrap().snapshot;
        let mut receiving =
            new.snapshots.receive(sent.meta().clone(), sent.length(), sent.checksum()).unwrap();
        let preload = Preload::begin(&mut receiving, new.machine(), Arc::clone(&new.disk), NEWEST_VERSION);
        receiving.append(&sent.read_at(0, usize::MAX).unwrap()).unwrap();
        let (file, _until_installed) = preload.finish(receiving).unwrap();
        // Reading it again would fail now.
        std::fs::write(file.path(), "").unwrap();
        new.install_snapshot(sent.meta(), file).await.unwrap();
        assert_eq!(new.machine.read(State::digest), leader.machine.read(State::digest));
    }

    /// Otherwise the leader would send no heartbeats meanwhile, and the others would replace it.
    #[test]
    fn a_large_deletion_blocks_neither_the_runtime_nor_readers() {
        let folder = tempfile::tempdir().unwrap();
        let mut adapter = open(&folder);
        let machine = adapter.machine();
        let keys = || machine.read(|state| state.keyspace().store().key_count());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .max_blocking_threads(1)
            .build()
            .unwrap();
        runtime.block_on(async {
            apply(&mut adapter, 0, Command::RaiseVersion(RaiseVersion { to: SINCE_VERSION })).await;
            for number in 1..=KEYS {
                let (key, value) = (format!("k{number}").into(), Some("v".into()));
                let put = Put { key, value, lease: Some(0), returns_previous: false };
                apply(&mut adapter, number, call(number, Step::Put(put))).await;
            }
            let mut feed = machine.follow_keyspace().unwrap();
            feed.next().await;
            // The only other thread is busy until `release` is dropped.
            let (release, released) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || released.recv());
            let delete = Delete { range: KeyRange::prefix("k".into()), returns_previous: false };
            let mut long_entries = machine.long_entries();
            let mut deleting = pin!(apply(&mut adapter, KEYS + 1, call(KEYS + 1, Step::Delete(delete))));
            assert_eq!((deleting.as_mut().now_or_never(), keys()), (None, KEYS));
            drop(release);
            deleting.await;
            assert_eq!((keys(), feed.next().await.events.len() as u64), (0, KEYS));
            assert!(!long_entries.wait().await.is_zero(), "no lease ends before the renewals have caught up");
        });
    }
}
