//! Measures a replica and its links, and makes one [`View`] of them. It decides nothing.

mod contact;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{Stream, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::{LogIdOf, StoredMembershipOf, VoteOf};
use openraft::{Instant as _, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::contact::Contact;
pub(crate) use self::contact::StreamId;
use crate::config::Tuning;
use crate::consensus::TypeConfig;
use crate::peers::{Link, PeerNetwork};
use crate::policy::{Ailment, Disk, Log, Peer, Role, State, View};
use crate::raft::CellRaft;
use crate::storage::log::Space;

/// A disk with less free space counts as full, even if no write has failed yet.
pub(crate) const LEAST_FREE_BYTES: u64 = 64 << 10;

pub(crate) struct Vitals {
    pub(crate) raft: CellRaft,
    pub(crate) network: PeerNetwork,
    pub(crate) tuning: Arc<Tuning>,
    /// The times of views count from here.
    pub(crate) began: Instant,
    /// Notified of what should not wait for the next decision.
    pub(crate) news: Notify,
    /// Asking the disk may take long, so this is the last answer.
    pub(crate) free_bytes: Mutex<Option<u64>>,
    pub(crate) size_bytes: Mutex<Option<u64>>,
    contact: Mutex<Contact>,
    has_entered: AtomicBool,
}

/// A stream of heartbeats or entries counts as open until this is dropped.
pub(crate) struct OpenStream {
    vitals: Arc<Vitals>,
    pub(crate) id: StreamId,
}

impl OpenStream {
    /// Ties this to the answers, which are dropped as soon as the connection closes, whatever the disk does.
    pub(crate) fn during<S: Stream>(self, answers: S) -> impl Stream<Item = S::Item> {
        answers.inspect(move |_| {
            let _open = &self;
        })
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.vitals.contact.lock().close_stream(self.id);
        self.vitals.news.notify_one();
    }
}

impl Vitals {
    pub(crate) fn new(raft: CellRaft, network: PeerNetwork, tuning: Tuning) -> Self {
        Self {
            raft,
            network,
            tuning: Arc::new(tuning),
            began: Instant::now(),
            news: Notify::new(),
            free_bytes: Mutex::default(),
            size_bytes: Mutex::default(),
            contact: Mutex::default(),
            has_entered: AtomicBool::new(false),
        }
    }

    /// Lets this replica stand for election, or forbids it. It is forbidden at first.
    pub(crate) fn allow_standing(&self, allowed: bool) {
        self.has_entered.store(allowed, Ordering::Relaxed);
        self.news.notify_one();
    }

    pub(crate) fn open_stream(self: &Arc<Self>) -> OpenStream {
        OpenStream { vitals: Arc::clone(self), id: self.contact.lock().open_stream() }
    }

    /// Notes a heartbeat or entries from the leader with this vote.
    pub(crate) fn hear(&self, vote: &VoteOf<TypeConfig>, resigned: bool, on: Option<StreamId>) {
        let gap = self.contact.lock().hear(vote.leader_id, resigned, on);
        let Some(gap) = gap else { return self.news.notify_one() };
        if gap > self.tuning.heartbeat * 2 {
            if let Ok(link) = self.network.links.to(vote.leader_id.node_id) {
                link.record_delay(gap - self.tuning.heartbeat);
            }
            self.news.notify_one();
        }
    }

    pub(crate) fn view(&self) -> View {
        let server = self.raft.server_metrics().borrow_watched().clone();
        self.view_as(&server)
    }

    /// The view with this role, vote and membership.
    pub(crate) fn view_as(&self, server: &RaftServerMetrics<TypeConfig>) -> View {
        let now = Instant::now();
        let raft = self.raft.metrics().borrow_watched().clone();
        let (leader, vote_age) = self.contact.lock().at(now, server);
        let membership = server.membership_config.membership();
        let votes =
            |it: &StoredMembershipOf<TypeConfig>| it.membership().voter_ids().any(|id| id == server.id);
        View {
            now: now - self.began,
            id: server.id,
            tuning: Arc::clone(&self.tuning),
            priority: self.network.links.local.priority(),
            role: match server.state {
                ServerState::Leader => Role::Leader,
                ServerState::Candidate => Role::Candidate,
                ServerState::Follower | ServerState::Shutdown => Role::Follower,
                ServerState::Learner => Role::Learner,
            },
            term: server.vote.leader_id.term,
            members: membership.nodes().map(|(id, _)| *id).collect(),
            voter_sets: membership.get_joint_config().clone(),
            may_stand: self.has_entered.load(Ordering::Relaxed)
                && (votes(&server.membership_config) || votes(&server.committed_membership_config)),
            leader,
            vote_age,
            disk: self.disk(),
            log: self.log(&raft),
            state: self.state(),
            peers: self.network.links.all().iter().map(|link| self.peer(link, &raft, now)).collect(),
        }
    }

    /// Needs no whole view, whose locks a caller of [`Cell::status`](crate::Cell::status) may hold.
    pub(crate) fn ailment(&self) -> Option<Ailment> {
        View { tuning: Arc::clone(&self.tuning), disk: self.disk(), state: self.state(), ..View::default() }
            .ailment()
    }

    fn disk(&self) -> Disk {
        let log = &self.network.log;
        let shortage = match log.space() {
            Space::Enough => None,
            Space::Short { free, needed } => Some((free, needed)),
        };
        Disk {
            sync: log.longest_sync(),
            wait: log.longest_wait(),
            shortage,
            free_bytes: *self.free_bytes.lock(),
            size_bytes: *self.size_bytes.lock(),
            log_cannot_grow: log.shortage().is_some(),
        }
    }

    fn log(&self, raft: &RaftMetrics<TypeConfig>) -> Log {
        let log = &self.network.log;
        let local = &self.network.links.local;
        let index = |log_id: Option<LogIdOf<TypeConfig>>| log_id.map_or(0, |id| id.index);
        let applied = local.machine.next_index().saturating_sub(1);
        let backups = *local.gossip.backups.lock();
        Log {
            last: raft.last_log_index.unwrap_or(0),
            committed: index(raft.local_committed),
            committed_in_cell: index(raft.cluster_committed),
            applied,
            snapshot: index(raft.snapshot),
            purged: index(raft.purged),
            archived: if local.history() == 0 { None } else { backups.map(|it| it.archived_index) },
            bytes: log.bytes_since(0),
            bytes_since_snapshot: log.bytes_since(index(raft.snapshot)),
            unapplied_bytes: log.bytes_since(applied + 1),
            damaged_until: log.damaged_until(),
        }
    }

    fn state(&self) -> State {
        let machine = &self.network.links.local.machine;
        let (bytes, is_swept) =
            machine.read(|it| (it.memory_bytes(), it.keyspace().store().needs_sweeping()));
        State {
            bytes,
            snapshot_bytes: machine.snapshot_bytes(),
            snapshot_is_damaged: self.network.snapshots.damage().is_some(),
            is_scanned: machine.scans.is_under_way(),
            is_swept,
            applies_long_entry: machine.long_entries().is_applying(),
            throttled_for: machine.pressure.throttled_for(),
            throttled_ago: machine.pressure.throttled_ago(),
            entry_waits: machine.pressure.waiting_entries.is_under_way(),
        }
    }

    fn peer(&self, link: &Link, raft: &RaftMetrics<TypeConfig>, now: Instant) -> Peer {
        let peer = link.measure(now);
        let matched = raft.replication.as_ref().and_then(|all| *all.get(&peer.id)?);
        let answered = raft.heartbeat.as_ref().and_then(|all| *all.get(&peer.id)?);
        let next_to_apply = peer.condition.next_to_apply;
        Peer {
            answer_age: answered.map(|sent| sent.elapsed()),
            matched: matched.map(|log_id| log_id.index),
            gets_snapshot: matched < raft.purged && link.carries_snapshots(),
            unapplied_bytes: next_to_apply.map_or(0, |next| self.network.log.bytes_since(next)),
            ..peer
        }
    }
}
