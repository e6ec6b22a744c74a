//! The replicated state as this replica has applied it, shared by the task that applies entries and by all
//! readers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bramah_machine::internal::consul::News;
use bramah_machine::internal::{Changes, Response, apply};
use bramah_machine::keyspace::Effects;
use bramah_machine::{Event, LogEntry, Path, State};
use openraft::type_config::alias::{CommittedLeaderIdOf, LogIdOf, StoredMembershipOf};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::long_entries::LongEntries;
use super::state_capture::StateCapture;
use crate::activity::Activity;
use crate::clock::LastTime;
use crate::consensus::{Member, Members, ReplicaId, TypeConfig};
use crate::consul_feed::ConsulFeed;
use crate::entry_times::EntryTimes;
use crate::events::{Bounds, Hub};
use crate::keyspace_feed::{KeyspaceFeed, Mailbox};
use crate::memory::Gauge;
use crate::pressure::Pressure;

/// After a call of a client, a follower expects more for this long. Readiness probes come less often.
const CLIENTS_STAY: Duration = Duration::from_secs(1);

/// The numbers of members that were removed for good.
pub(super) type Removed = BTreeSet<ReplicaId>;

/// Members that are out of the cell for a moment, with their addresses.
pub(super) type ReadmittedMembers = BTreeMap<ReplicaId, Member>;

/// The state, and the log entry after which it is the state.
#[derive(Clone, Default)]
pub(crate) struct AppliedState {
    pub(crate) state: State,
    pub(crate) last: Option<LogIdOf<TypeConfig>>,
    pub(crate) membership: StoredMembershipOf<TypeConfig>,
    /// Members that were removed for good.
    pub(crate) removed: Arc<Removed>,
    /// Members that a leader took out in order to add them again with an empty log. They keep their
    /// addresses.
    pub(crate) away: Arc<ReadmittedMembers>,
    /// The leader whose entries precede those of the leader of `last`. Snapshots do not contain it.
    pub(super) previous_leader: Option<CommittedLeaderIdOf<TypeConfig>>,
    /// How long before the first entry of the leader of `last` this replica applied that of its predecessor, or started.
    pub(crate) previous_term: Duration,
    /// Whether the state has less history than it had after `last`, to make room for the snapshot that replaces it.
    pub(super) is_shrunk: bool,
}

impl AppliedState {
    /// The leader whose entries precede those of `leader`. It is known only while `leader` wrote the last entry.
    pub(crate) fn predecessor_of(
        &self,
        leader: CommittedLeaderIdOf<TypeConfig>,
    ) -> Option<CommittedLeaderIdOf<TypeConfig>> {
        self.previous_leader.filter(|_| self.last.is_some_and(|last| last.leader_id == leader))
    }

    /// The members, and whether each votes.
    pub(crate) fn members(&self) -> Members {
        let membership = self.membership.membership();
        let votes = |id: ReplicaId| membership.voter_ids().any(|voter| voter == id);
        let members = membership.nodes().filter(|(_, member)| !member.is_leaving());
        members.map(|(id, member)| (*id, member.clone(), votes(*id))).collect()
    }

    pub(super) fn set_membership(&mut self, membership: StoredMembershipOf<TypeConfig>) {
        let stays = |id: &ReplicaId| membership.membership().get_node(id).is_some();
        let mut away = (*self.away).clone();
        for (id, member) in self.membership.membership().nodes().filter(|(id, _)| !stays(id)) {
            match member.is_leaving() {
                true => drop(Arc::make_mut(&mut self.removed).insert(*id)),
                false => drop(away.insert(*id, member.clone())),
            }
        }
        away.retain(|id, _| !stays(id));
        self.away = Arc::new(away);
        self.membership = membership;
    }
}

/// The applied state with everything that readers follow.
pub(crate) struct StateMachine {
    applied: RwLock<AppliedState>,
    index: watch::Sender<u64>,
    /// The same index for clients. It is separate, so that other tasks can follow the log without counting as one.
    awaited_index: watch::Sender<u64>,
    hub: Arc<Hub>,
    /// The last index with events that somebody follows, once the answers of that entry are on their way.
    events_ready: watch::Sender<u64>,
    /// How often ACLs changed.
    acl_changes: watch::Sender<u64>,
    /// Changes when a session may have been revoked.
    pub(crate) revocations: watch::Sender<()>,
    /// When the first entry of the newest leader was applied.
    term_began: LastTime,
    snapshot_bytes: AtomicU64,
    pub(crate) pressure: Arc<Pressure>,
    /// The memory that the old and the new state may take together while a snapshot is installed.
    install_limit: AtomicU64,
    capture: StateCapture,
    applications: EntryTimes,
    keyspace: OnceLock<Arc<Mailbox>>,
    consul: OnceLock<Arc<ConsulFeed>>,
    /// When the time of the state last advanced.
    time_advanced: LastTime,
    /// Whether an entry is being applied on another thread.
    is_applying_long: watch::Sender<bool>,
    /// When a client last called this replica as a follower.
    last_call: LastTime,
    /// Snapshots and digests that read the whole state.
    pub(crate) scans: Activity,
    /// Whether a snapshot was stored that only a restart can load.
    pub(crate) needs_restart: AtomicBool,
    has_begun_transfer: AtomicBool,
    /// The index of the last batch that this process has applied.
    pub(crate) last_batch: AtomicU64,
    /// Watches the memory while a start applies the log, before anybody reports it.
    pub(crate) gauge: Mutex<Option<Gauge>>,
    /// Whether the start has given up because the state does not fit.
    pub(crate) is_too_large: AtomicBool,
    /// The snapshot that is about to be installed, if it has been decoded already.
    pub(super) preloaded: Mutex<Option<AppliedState>>,
}

/// For readers.
impl StateMachine {
    /// The state right after the entry `index`, once that is applied. The sender is dropped if it is too late
    /// for that, or when another index is asked for.
    pub(crate) fn state_at(&self, index: u64) -> oneshot::Receiver<State> {
        let applied = self.applied.read();
        self.capture.request(index, applied.last.map_or(0, |log_id| log_id.index), &applied.state)
    }

    /// Makes this replica's state differ from the one that it should have.
    #[cfg(feature = "simulation")]
    pub(crate) fn alter(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.applied.write().state);
    }

    /// Looks at the state. `look` must be short, because no entry is applied meanwhile. Use
    /// [`StateMachine::view`] for long reads.
    pub(crate) fn read<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        look(&self.applied.read().state)
    }

    /// A copy of the state as it is now. It costs a few pointer copies, and does not change any more.
    pub(crate) fn view(&self) -> AppliedState {
        self.applied.read().clone()
    }

    /// The term of the last applied entry.
    pub(crate) fn applied_term(&self) -> u64 {
        self.applied.read().last.map_or(0, |last| last.leader_id.term)
    }

    /// Follows the index of the last applied entry, without any effect on replication.
    pub(crate) fn observe_index(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    /// The same for a client: entries are [awaited](Self::is_awaited) while the receiver exists, as
    /// [`Cell::applied_index`](crate::Cell::applied_index) promises.
    pub(crate) fn applied_index(&self) -> watch::Receiver<u64> {
        self.awaited_index.subscribe()
    }

    /// Waits until an entry is applied. Entries are [awaited](Self::is_awaited) meanwhile.
    pub(crate) async fn until_applied(&self, index: u64) {
        // The sender is a part of `self`, so this cannot fail.
        let _ = self.applied_index().wait_for(|applied| *applied >= index).await;
    }

    /// Whether a client of this replica may be waiting for the next entry to be applied.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.awaited_index.is_closed() || self.last_call.ago() < CLIENTS_STAY || self.hub.has_followers()
    }

    pub(crate) fn note_call(&self) {
        self.last_call.now();
    }

    /// Changes when there are events to hand out. The callers of their entry have their answers by then: many
    /// clients may watch what one writes, and the writer would otherwise wait until all of them are told.
    pub(crate) fn events_to_hand_out(&self) -> watch::Receiver<u64> {
        self.events_ready.subscribe()
    }

    /// Follows changes of ACLs: of the ACLs that nodes name, and of the principals that an ACL contains.
    pub(crate) fn acl_changes(&self) -> watch::Receiver<u64> {
        self.acl_changes.subscribe()
    }

    /// The latest events, and who follows them.
    pub(crate) fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }

    /// Follows the keyspace from the present state on; `None` if somebody does already.
    pub(crate) fn follow_keyspace(&self) -> Option<KeyspaceFeed> {
        // No entry is applied meanwhile.
        let applied = self.applied.read();
        let mailbox = Arc::new(Mailbox::new(rand::random(), &applied.state));
        self.keyspace.set(Arc::clone(&mailbox)).ok().map(|()| KeyspaceFeed(mailbox))
    }

    /// Follows Consul's table from the present state on.
    pub(crate) fn follow_consul(&self) -> Arc<ConsulFeed> {
        let applied = self.applied.read();
        let feed = self.consul.get_or_init(|| ConsulFeed::new(rand::random()));
        feed.post(None, &applied.state);
        Arc::clone(feed)
    }

    /// The time of the state, and the time that has passed here since it got that.
    pub(crate) fn estimated_time_ms(&self) -> u64 {
        self.read(|state| state.time_ms() + self.time_advanced.ago().as_millis() as u64)
    }

    pub(crate) fn long_entries(&self) -> LongEntries {
        LongEntries(self.is_applying_long.subscribe())
    }

    /// When the latest entries were applied.
    pub(crate) fn applications(&self) -> &EntryTimes {
        &self.applications
    }

    /// Length of the newest snapshot.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Ordering::Relaxed)
    }
}

/// For the task that applies entries.
impl StateMachine {
    pub(super) fn new(applied: AppliedState, events: Bounds, snapshot_bytes: u64) -> Self {
        let hub = Hub::new(events, applied.state.revision());
        let index = applied.last.as_ref().map_or(0, |log_id| log_id.index);
        Self {
            applied: RwLock::new(applied),
            index: watch::Sender::new(index),
            awaited_index: watch::Sender::new(index),
            hub,
            events_ready: watch::Sender::new(index),
            acl_changes: watch::Sender::new(0),
            revocations: watch::Sender::new(()),
            term_began: LastTime::default(),
            snapshot_bytes: AtomicU64::new(snapshot_bytes),
            pressure: Arc::default(),
            install_limit: AtomicU64::new(u64::MAX),
            capture: StateCapture::default(),
            applications: EntryTimes::default(),
            keyspace: OnceLock::new(),
            consul: OnceLock::new(),
            time_advanced: LastTime::default(),
            is_applying_long: watch::Sender::new(false),
            last_call: LastTime::default(),
            scans: Activity::default(),
            needs_restart: AtomicBool::new(false),
            has_begun_transfer: AtomicBool::new(false),
            last_batch: AtomicU64::new(0),
            gauge: Mutex::default(),
            is_too_large: AtomicBool::new(false),
            preloaded: Mutex::default(),
        }
    }

    /// The index of the entry that has to be applied next.
    pub(crate) fn next_index(&self) -> u64 {
        self.applied.read().last.map_or(0, |last| last.index + 1)
    }

    /// Applies the entry `log_id`. Readers see the changed state when this returns.
    pub(super) fn apply<R>(
        &self,
        log_id: LogIdOf<TypeConfig>,
        change: impl FnOnce(&mut AppliedState) -> R,
    ) -> R {
        let mut applied = self.applied.write();
        let result = change(&mut applied);
        if let Some(before) = applied.last.replace(log_id)
            && before.leader_id != log_id.leader_id
        {
            applied.previous_leader = Some(before.leader_id);
            applied.previous_term = self.term_began.ago();
            self.term_began.now();
        }
        self.capture.applied(log_id.index, &applied.state);
        result
    }

    /// Applies the entry `log_id`, which is a batch.
    pub(super) fn apply_batch(
        &self,
        log_id: LogIdOf<TypeConfig>,
        entry: LogEntry,
    ) -> (Vec<Response>, Vec<Event>) {
        self.apply(log_id, |AppliedState { state, .. }| {
            let mut changes =
                Changes { events: Vec::new(), effects: self.no_effects(), news: self.no_news() };
            // The first entry of a new leader may have the time of the state, however long the election took.
            if entry.batch.time_ms >= state.time_ms() {
                self.time_advanced.now();
            }
            let outcomes = apply(state, entry, log_id.leader_id.term, &mut changes);
            let Changes { events, effects, news } = changes;
            self.publish_effects(effects, Some(news), state);
            (outcomes, events)
        })
    }

    /// The same on a copy of the state, so that readers need not wait meanwhile. Call it where blocking is allowed.
    pub(super) fn apply_long_batch(
        &self,
        log_id: LogIdOf<TypeConfig>,
        entry: LogEntry,
    ) -> (Vec<Response>, Vec<Event>) {
        self.is_applying_long.send_replace(true);
        let mut changed = self.view().state;
        let began = Instant::now();
        let mut changes = Changes { events: Vec::new(), effects: self.no_effects(), news: self.no_news() };
        let outcomes = apply(&mut changed, entry, log_id.leader_id.term, &mut changes);
        let Changes { mut events, effects, news } = changes;
        let generation = |state: &State| state.node(&Path::root()).map(|root| root.content_generation);
        let is_new_history = generation(&changed) != self.read(generation);
        let replaced = self.apply(log_id, |AppliedState { state, .. }| {
            // Watchers may come with revisions of the promoted mirror's source, so all get a gap.
            if is_new_history {
                events.clear();
                self.hub.reset(changed.revision());
            }
            if changed.time_ms() > state.time_ms() {
                self.time_advanced.at(began);
            }
            self.publish_effects(effects, Some(news), &changed);
            std::mem::replace(state, changed)
        });
        if is_new_history {
            self.note_acl_change();
            self.release_events(log_id.index);
        }
        // Freeing it takes long, too.
        drop(replaced);
        self.is_applying_long.send_replace(false);
        (outcomes, events)
    }

    fn no_news(&self) -> News {
        News { sender: self.consul.get().map(|feed| feed.sender), ..News::default() }
    }

    fn no_effects(&self) -> Effects {
        self.keyspace.get().map(|mailbox| mailbox.effects()).unwrap_or_default()
    }

    /// Passes on the effects that led to this state.
    fn publish_effects(&self, effects: Effects, news: Option<News>, state: &State) {
        if let Some(feed) = self.consul.get() {
            feed.post(news, state);
        }
        if let Some(mailbox) = self.keyspace.get() {
            mailbox.post(effects, state);
        }
    }

    /// Changes where the state is in memory, and nothing else.
    pub(super) fn rearrange(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.applied.write().state);
    }

    /// Replaces the state by a copy with less history. Call it where blocking is allowed.
    pub(super) fn shrink(&self, state: State) {
        let mut applied = self.applied.write();
        applied.is_shrunk = true;
        let replaced = std::mem::replace(&mut applied.state, state);
        drop(applied);
        drop(replaced);
    }

    /// Replaces the state by that of a snapshot from another replica. Returns the old one, which takes long to free.
    pub(super) fn install(&self, mut applied: AppliedState, snapshot_bytes: u64) -> AppliedState {
        let index = applied.last.as_ref().map_or(0, |log_id| log_id.index);
        {
            let mut installed = self.applied.write();
            std::mem::swap(&mut *installed, &mut applied);
            self.capture.applied(index, &installed.state);
            self.hub.reset(installed.state.revision());
            self.time_advanced.now();
            self.publish_effects(Effects::default(), None, &installed.state);
        }
        self.note_acl_change();
        self.revocations.send_replace(());
        self.publish_index(index);
        self.release_events(index);
        self.set_snapshot_bytes(snapshot_bytes);
        applied
    }

    /// Tells those who follow the index that the entry is applied.
    pub(super) fn publish_index(&self, index: u64) {
        self.index.send_replace(index);
        self.awaited_index.send_replace(index);
    }

    /// Has the events up to this entry handed out.
    pub(super) fn release_events(&self, index: u64) {
        self.events_ready.send_replace(index);
    }

    pub(crate) fn set_install_limit(&self, bytes: u64) {
        self.install_limit.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn install_limit(&self) -> u64 {
        self.install_limit.load(Ordering::Relaxed)
    }

    /// True only for the first caller.
    pub(super) fn claim_preload(&self) -> bool {
        !self.has_begun_transfer.swap(true, Ordering::Relaxed)
    }

    pub(super) fn note_acl_change(&self) {
        self.acl_changes.send_modify(|changes| *changes += 1);
    }

    pub(super) fn set_snapshot_bytes(&self, bytes: u64) {
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Wakes all who follow the index or the events, though nothing was applied.
    pub(super) fn wake_followers(&self) {
        self.index.send_modify(|_| ());
        self.awaited_index.send_modify(|_| ());
        self.events_ready.send_modify(|_| ());
    }
}

/// Refuses a version of the cell that this program does not know. A replica that went on without knowing what
/// entries do from then on would get a state that differs from the others'.
pub(super) fn check_version(version: u32, newest: u32) -> io::Result<()> {
    if version <= newest {
        return Ok(());
    }
    let message = format!(
        "the cell is at version {version}, but this replica supports only versions up to {newest}: start it \
         with the binary that the other replicas run, and without --hold-version"
    );
    Err(io::Error::new(io::ErrorKind::Unsupported, message))
}
