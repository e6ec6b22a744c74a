//! One running replica, as the users of this crate see it. Its background tasks are listed in [`tasks`].

mod tasks;
mod start;
mod stop;
mod counts;
mod health;
pub(crate) mod backups;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bramah_machine::{Outcome, Request, SessionId, State};
use bramah_wire::v1::CacheReply;
use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::LogIdOf;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

pub use self::counts::Counts;
use self::tasks::until_stop;
use crate::caches::{CacheLink, CacheLinks};
use crate::config::Tuning;
use crate::consensus::{Member, Members, ReplicaId, TypeConfig};
use crate::error::ProposeError;
use crate::events::{EventStream, Follower};
use crate::keyspace_feed::KeyspaceFeed;
use crate::membership::{self, Change, ChangeError, Participation, Reconfiguration};
use crate::peers::{CheckRenewals, LinkStatus, PeerReport, Reports};
use crate::policy;
use crate::raft::{Leadership, LongEntries};
use crate::replica::Replica;
use crate::requests::leases::Leases;
use crate::requests::{Barrier, Done, LeaseRenewal, Requests};
use crate::status::{Digest, Status};
use crate::storage::disk;
use crate::upkeep::{Confirmations, StateDigests};

/// One running replica of a cell. Clones are handles to the same replica.
#[derive(Clone)]
pub struct Cell {
    inner: Arc<Inner>,
}

struct Inner {
    replica: Arc<Replica>,
    leases: Arc<Leases>,
    confirmations: Arc<Confirmations>,
    participation: Arc<Participation>,
    reconfiguration: Arc<Reconfiguration>,
    digests: Arc<StateDigests>,
    reports: Arc<Reports>,
    check_renewals: Arc<CheckRenewals>,
    caches: Arc<CacheLinks>,
    peer_address: SocketAddr,
    /// Whether this replica has asked another one to take over leadership, because it stops.
    handed_over: AtomicBool,
}

/// Writing.
impl Cell {
    /// Submits requests to the leader, which executes them together and in order. `done` receives an outcome
    /// for each request, or an error.
    pub fn submit(&self, requests: Requests, deadline: Instant, done: Done) {
        self.inner.replica.intake.submit(requests.submission(deadline, done));
    }

    /// Submits one request to the leader.
    ///
    /// # Errors
    /// See [`ProposeError`]. [`ProposeError::may_have_been_done`] says whether the request may have been executed.
    pub async fn propose(&self, request: &Request, deadline: Instant) -> Result<Outcome, ProposeError> {
        self.inner.replica.propose(request, deadline).await
    }
}

/// Reading.
impl Cell {
    /// Waits until the state of this replica contains everything that was acknowledged before the call. Reads
    /// after that are linearizable (guarantee G-2). Returns the index that the state had to reach for this.
    ///
    /// # Errors
    /// When no leader confirms the index before the deadline.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<u64, ProposeError> {
        self.inner.replica.read_barrier(deadline).await
    }

    /// Does the same as [`Cell::read_barrier`], and also renews the leases of the sessions in
    /// `sessions_alive`.
    ///
    /// # Errors
    /// As [`Cell::read_barrier`].
    #[deprecated(note = "use `read_barrier` before a read, and `renew_leases` for sessions")]
    pub async fn barrier(
        &self,
        sessions_alive: Vec<SessionId>,
        deadline: Instant,
    ) -> Result<Barrier, ProposeError> {
        self.inner.replica.barrier(sessions_alive, deadline).await
    }

    /// Reads this replica's current state. `look` must return quickly, because no log entry is applied while
    /// it runs.
    pub fn read<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        self.inner.replica.machine.read(look)
    }

    /// Returns a copy of this replica's current state. The copy costs a few pointers, and reading it does not
    /// block the application of log entries.
    pub fn view(&self) -> State {
        self.inner.replica.view()
    }

    /// Subscribes to the index of the last applied log entry. While a receiver exists, the leader tells this replica of
    /// commits at once. Otherwise a follower without clients may learn of them up to 10 ms later.
    pub fn applied_index(&self) -> watch::Receiver<u64> {
        self.inner.replica.machine.applied_index()
    }

    /// Notes that a client reads this replica's state without a barrier, and so wants it to stay current.
    pub fn note_local_read(&self) {
        self.inner.replica.machine.note_call();
    }

    /// Runs a long read of the current state outside the async tasks. The read runs to completion even if the
    /// caller stops waiting.
    ///
    /// # Errors
    /// [`ProposeError::Stopping`].
    pub async fn read_long<R: Send + 'static>(
        &self,
        look: impl FnOnce(&State) -> R + Send + 'static,
    ) -> Result<R, ProposeError> {
        self.inner.replica.read_long(look).await
    }

    /// The earlier name of [`Cell::read_long`].
    ///
    /// # Errors
    /// As [`Cell::read_long`].
    #[deprecated(note = "use `read_long`")]
    pub async fn look_long<R: Send + 'static>(
        &self,
        look: impl FnOnce(&State) -> R + Send + 'static,
    ) -> Result<R, ProposeError> {
        self.read_long(look).await
    }

    /// Computes the digest of the current state in the background (guarantee G-9). Two replicas that have
    /// applied the same index have the same digest.
    ///
    /// # Errors
    /// [`ProposeError::Stopping`].
    pub async fn digest(&self) -> Result<Digest, ProposeError> {
        let replica = &self.inner.replica;
        let view = replica.machine.view();
        let index = view.last.map_or(0, |log_id| log_id.index);
        disk::run(&replica.world.disk, move || Ok(Digest { index, digest: view.state.digest() }))
            .await
            .map_err(|error| ProposeError::Stopping { why: error.to_string(), under_way: false })
    }
}

/// Sessions and events.
impl Cell {
    /// Asks the leader to renew the leases of sessions whose clients this replica has heard from. Afterwards
    /// the state of this replica contains everything that was acknowledged before the call, as after
    /// [`Cell::read_barrier`].
    ///
    /// # Errors
    /// When no leader renews them before the deadline.
    pub async fn renew_leases(
        &self,
        sessions: Vec<SessionId>,
        deadline: Instant,
    ) -> Result<LeaseRenewal, ProposeError> {
        self.inner.replica.barrier(sessions, deadline).await.map(LeaseRenewal::from)
    }

    /// Records that a session's client, which sends only KeepAlives, has received the responses to all its
    /// commands up to this number. The state will then discard them (guarantee S-6).
    pub fn note_confirmed(&self, session: SessionId, number: u64) {
        self.inner.confirmations.note(session, number);
    }

    /// Connects a session's cache to the leader. `deliver` receives the leader's messages until the link is
    /// dropped. It runs on the consensus thread, so it must not block.
    pub fn link_cache(&self, session: SessionId, deliver: impl Fn(CacheReply) + Send + 'static) -> CacheLink {
        self.inner.caches.link(session, Box::new(deliver))
    }

    /// The events of each log entry that this replica applies from now on.
    pub fn events(&self) -> EventStream {
        let machine = &self.inner.replica.machine;
        machine.hub().stream(machine.applied_index())
    }

    /// Subscribes to the events for one session: those that match its watches, and those about its handles.
    /// They arrive only while [`Cell::dispatch_events`] runs.
    pub fn follow(&self, session: SessionId) -> Follower {
        self.inner.replica.machine.hub().follow(session)
    }

    /// Whether a session has a [subscriber](Cell::follow) at this replica. Each session stream is one.
    pub fn is_followed(&self, session: SessionId) -> bool {
        self.inner.replica.machine.hub().has_follower(session)
    }

    /// The task that passes events to followers until the replica stops. Spawn it once, on the runtime that
    /// serves clients.
    pub fn dispatch_events(&self) -> impl Future<Output = ()> + Send + 'static {
        let replica = &self.inner.replica;
        let dispatch = Arc::clone(replica.machine.hub()).dispatch(replica.machine.events_to_hand_out());
        until_stop(replica.stop.subscribe(), dispatch)
    }
}

/// The keyspace.
impl Cell {
    /// Subscribes to keyspace changes, and to the replies to the calls that this replica submits. Only the
    /// first caller gets a feed.
    pub fn follow_keyspace(&self) -> Option<KeyspaceFeed> {
        self.inner.replica.machine.follow_keyspace()
    }

    /// Tracks the log entries that take long to apply. Code that expires leases must wait for them.
    pub fn long_entries(&self) -> LongEntries {
        self.inner.replica.machine.long_entries()
    }

    /// Estimates the current cell time; the state only has the time of its last entry. Use this for display
    /// only: the estimate keeps advancing while there is no leader, but the cell time does not.
    pub fn estimated_time_ms(&self) -> u64 {
        self.inner.replica.machine.estimated_time_ms()
    }
}

/// The replica and its cell.
impl Cell {
    /// The cell's name.
    pub fn name(&self) -> &str {
        &self.inner.replica.config.cell
    }

    pub(crate) fn check_renewals(&self) -> &CheckRenewals {
        &self.inner.check_renewals
    }

    pub(crate) fn as_replica(&self) -> &Replica {
        &self.inner.replica
    }

    /// This replica's number.
    pub fn replica(&self) -> ReplicaId {
        self.inner.replica.id()
    }

    /// The address of this replica's peer port.
    pub fn peer_address(&self) -> SocketAddr {
        self.inner.peer_address
    }

    /// The cell ID, which distinguishes this cell from others with the same name.
    pub fn id(&self) -> u64 {
        self.inner.replica.network.cell_id
    }

    /// Asks another voter to take over leadership, and waits up to a few seconds for the transfer. Does
    /// nothing if this replica is not the leader. [`Cell::leadership`] shows the result.
    pub async fn transfer_leadership(&self, successor: ReplicaId) {
        let replica = &self.inner.replica;
        // After a transfer that failed, the cell needs an election.
        let view = replica.elections.vitals.view();
        if replica.leads()
            && view.peer(successor).is_some_and(|peer| peer.is_up() && policy::answers(&view, peer))
        {
            replica.elections.hand_over_to(successor).await;
        }
    }

    /// Sets how much this replica is preferred as the leader. A leader hands over to a healthy voter with a higher
    /// priority. The default is 1, and 0 makes an arbiter, which votes but never keeps the lead.
    pub fn set_leader_priority(&self, priority: u8) {
        let local = &self.inner.replica.network.links.local;
        local.leader_priority.store(priority, std::sync::atomic::Ordering::Relaxed);
    }

    /// Sets how long a voter must be dead until this replica, as the leader, replaces it by a spare. The default is ten
    /// minutes, and zero means never.
    pub fn set_replace_after(&self, time: std::time::Duration) {
        *self.inner.replica.replace_after.lock() = time;
    }

    /// See [`Cell::set_leader_priority`].
    pub fn leader_priority(&self) -> u8 {
        self.inner.replica.network.links.local.priority()
    }

    /// Why this replica leads although another voter has a higher priority. `None` on a follower.
    pub fn why_not_preferred_leader(&self) -> Option<String> {
        self.inner.replica.elections.verdict.lock().passed_over.map(|why| why.to_string())
    }

    /// Subscribes to leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.replica.leadership.clone()
    }

    /// The members that this replica knows, and whether each votes.
    pub fn members(&self) -> Members {
        self.inner.replica.members()
    }

    /// Subscribes to changes of the member list that [`Cell::members`] returns.
    pub fn follow_members(&self) -> watch::Receiver<Members> {
        self.inner.replica.members.subscribe()
    }

    /// Submits a membership change to the leader. Returns when a majority has confirmed the change. Gives up
    /// before the deadline if this replica has known no leader for 2 s.
    ///
    /// # Errors
    /// See [`ChangeError`]. [`ChangeError::may_have_been_done`] says whether the change may have been made,
    /// even partly. It is always safe to ask for the same change again.
    pub async fn change_members(&self, change: Change, deadline: Instant) -> Result<(), ChangeError> {
        let Inner { replica, reconfiguration, .. } = &*self.inner;
        membership::change_members(replica, reconfiguration, change, deadline).await
    }

    /// Receives other members' requests for a report about this replica. Only the most recent receiver gets
    /// them.
    pub fn report_requests(&self) -> mpsc::Receiver<oneshot::Sender<Bytes>> {
        self.inner.reports.requests()
    }

    /// Requests a report from another member, which answers through [`Cell::report_requests`].
    pub async fn report_of(&self, id: ReplicaId, _member: &Member, deadline: Instant) -> PeerReport {
        Reports::of(&self.inner.replica.network, id, deadline).await
    }

    /// The state of this replica's link to each other member.
    pub fn links(&self) -> Vec<LinkStatus> {
        self.inner.replica.network.links.all().iter().map(|link| link.status()).collect()
    }

    /// The peer address of a replica of another cell with the same name, if one was in contact in the last seconds.
    pub fn namesake(&self) -> Option<String> {
        self.inner.replica.network.links.local.gossip.namesake()
    }

    /// That another process runs on a copy of this replica's data folder, if one has called in the last seconds.
    pub(crate) fn copy(&self) -> Option<String> {
        self.inner.participation.copy()
    }

    /// Runs a task that is essential to the replica. If the task panics, the replica [fails](Cell::failed)
    /// and reports the task's name.
    pub fn supervise<T: Future<Output = ()>>(
        &self,
        name: &'static str,
        task: T,
    ) -> impl Future<Output = ()> + use<T> {
        Arc::clone(&self.inner.replica).supervise(name, task)
    }

    /// Why this replica knows no leader, with the links at fault. `None` while it knows one.
    pub fn why_no_leader(&self) -> Option<String> {
        self.inner.replica.elections.why_no_leader()
    }

    /// This replica's timeouts and size limits.
    pub fn tuning(&self) -> &Tuning {
        &self.inner.replica.config.tuning
    }

    /// What this replica knows about itself and its cell.
    pub fn status(&self) -> Status {
        let replica = &self.inner.replica;
        let metrics = replica.raft.metrics().borrow_watched().clone();
        let view = replica.machine.view();
        let free_bytes = replica.world.disk.free_bytes(&replica.config.data).ok();
        let index = |log_id: Option<LogIdOf<TypeConfig>>| log_id.map_or(0, |id| id.index);
        Status {
            cell: replica.config.cell.clone(),
            cell_id: replica.network.cell_id,
            replica: replica.id(),
            leadership: replica.leadership.borrow().clone(),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: index(metrics.local_committed),
            applied_index: index(view.last),
            snapshot_index: index(metrics.snapshot),
            purged_index: index(metrics.purged),
            version: view.state.version(),
            newest_version: replica.config.tuning.newest_version,
            revision: view.state.revision(),
            nodes: view.state.node_count() as u64,
            sessions: view.state.session_count() as u64,
            log_bytes: replica.log.bytes_on_disk(),
            snapshot_bytes: replica.machine.snapshot_bytes(),
            disk_free_bytes: free_bytes.unwrap_or(0),
            sync_time: replica.log.sync_time(),
            uptime: replica.elections.vitals.began.elapsed(),
            members: replica.members(),
            voter_sets: metrics.membership_config.membership().get_joint_config().clone(),
            trouble: self.trouble(free_bytes).unwrap_or_default(),
        }
    }

    /// Corrupts this replica's state. For tests.
    #[cfg(feature = "simulation")]
    pub fn alter_state(&self, change: impl FnOnce(&mut State)) {
        self.inner.replica.machine.alter(change);
    }

    /// The same as [`Cell::events`], but the stream does not count as a client. For tests.
    #[cfg(feature = "simulation")]
    pub fn observe_events(&self) -> EventStream {
        let machine = &self.inner.replica.machine;
        machine.hub().stream(machine.observe_index())
    }

    /// The replica, and what changes its members, for tests of these parts.
    #[cfg(test)]
    pub(crate) fn parts(&self) -> (&Replica, &Reconfiguration) {
        (&self.inner.replica, &self.inner.reconfiguration)
    }
}
