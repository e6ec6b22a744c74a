//! What the background tasks of a replica share: its state, its log, openraft, and the ways to propose, to
//! read and to end.
//!
//! A task gets this and the one service that it needs. Only [`Cell`](crate::Cell) knows all services.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bramah_machine::internal::Tagged;
use bramah_machine::planted::{self, Bug};
use bramah_machine::{BatchError, Outcome, Request, SessionId, State};
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::clock::ticks::Ticks;
use crate::clock::{CellTime, LastTime};
use crate::config::{CellConfig, World};
use crate::consensus::{Members, ReplicaId};
use crate::election::Elections;
use crate::error::ProposeError;
use crate::peers::PeerNetwork;
use crate::policy::{Outage, Outlook};
use crate::raft::{CellRaft, Leadership, ServerStates, StateMachine};
use crate::requests::{Barrier, BarrierRequest, Done, Intake, Requests, Submission};
use crate::storage::data_folder::{DataFolder, FolderError, Repairs, contradiction};
use crate::storage::disk;
use crate::storage::log::Log;

/// How long openraft may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// How long the barrier for a new leader, or a note of the leader, is tried.
const ERRAND_LIMIT: Duration = Duration::from_secs(10);

/// One replica of a cell, without the services that are built on it.
pub(crate) struct Replica {
    pub(crate) config: CellConfig,
    pub(crate) world: World,
    pub(crate) raft: CellRaft,
    pub(crate) server_states: ServerStates,
    pub(crate) machine: Arc<StateMachine>,
    pub(crate) log: Log,
    pub(crate) intake: Intake,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) time: Arc<Mutex<CellTime>>,
    pub(crate) network: PeerNetwork,
    pub(crate) elections: Arc<Elections>,
    pub(crate) members: watch::Sender<Members>,
    pub(crate) outage: watch::Sender<Option<Outage>>,
    /// When the runtime of consensus last ran a task.
    pub(crate) pulse: LastTime,
    /// Turns true when this replica ends.
    pub(crate) stop: watch::Sender<bool>,
    /// Why this replica has ended by itself.
    pub(crate) ended_because: OnceLock<String>,
    /// Keeps other processes from using the folder while this replica runs.
    pub(crate) folder: DataFolder,
    pub(crate) repairs: Mutex<Repairs>,
    /// Why the data folder cannot be restored.
    pub(crate) folder_trouble: Mutex<Option<String>>,
    /// How long a voter must be dead until a spare replaces it. Zero: never.
    pub(crate) replace_after: Mutex<Duration>,
    /// The policy's latest decision about spares.
    pub(crate) outlook: Mutex<Outlook>,
    pub(crate) ticks: Ticks,
}

/// Who this replica is, and what it knows.
impl Replica {
    /// This replica's number.
    pub(crate) fn id(&self) -> ReplicaId {
        self.config.replica
    }

    /// Whether this replica leads.
    pub(crate) fn leads(&self) -> bool {
        self.leadership.borrow().here
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stop.borrow()
    }

    /// The members that this replica knows, and whether each votes.
    pub(crate) fn members(&self) -> Members {
        let mut members = self.machine.view().members();
        if members.is_empty() {
            members = self.config.members.iter().map(|(id, member)| (*id, member.clone(), true)).collect();
        }
        members
    }

    /// Tells those who follow the members if they have changed.
    pub(crate) fn publish_members(&self) {
        let now = self.members();
        self.members.send_if_modified(|known| std::mem::replace(known, now) != *known);
    }

    /// Logs and stores a repair of the data folder. Blocks.
    pub(crate) fn count_repair(&self, what: String) {
        let before = self.repairs.lock().clone();
        let after = before.add(&*self.world.disk, &self.config.data, self.world.clock.now_ms(), what);
        *self.repairs.lock() = after;
    }

    /// The cell's time, at the leader of `term`.
    pub(crate) fn time_ms(&self, term: u64) -> u64 {
        let state_ms = self.machine.read(State::time_ms);
        self.time.lock().now_ms(term, state_ms)
    }
}

/// Reading.
impl Replica {
    /// A copy of the state as it is now, for long reads, during which entries are applied.
    pub(crate) fn view(&self) -> State {
        self.machine.view().state
    }

    /// Runs a long read of the present state away from async tasks. It runs to its end even if nobody waits
    /// for it any more.
    pub(crate) async fn read_long<R: Send + 'static>(
        &self,
        look: impl FnOnce(&State) -> R + Send + 'static,
    ) -> Result<R, ProposeError> {
        let view = self.view();
        let looked = disk::run(&self.world.disk, move || Ok(look(&view))).await;
        looked.map_err(|error| ProposeError::Stopping { why: error.to_string(), under_way: false })
    }

    /// Waits until this replica's state contains everything that was acknowledged before the call. Returns
    /// the index of the last of these entries.
    pub(crate) async fn read_barrier(&self, deadline: Instant) -> Result<u64, ProposeError> {
        self.barrier(Vec::new(), deadline).await.map(|barrier| barrier.index)
    }

    /// Does the same, and has the leader renew the leases of these sessions.
    pub(crate) async fn barrier(
        &self,
        sessions_alive: Vec<SessionId>,
        deadline: Instant,
    ) -> Result<Barrier, ProposeError> {
        let (done, passed) = oneshot::channel();
        let asked = Instant::now();
        self.intake.barrier(BarrierRequest {
            sessions_alive,
            only_if_leading: false,
            asked,
            deadline,
            done,
            _place: None,
        });
        let members = || self.network.addresses.describe();
        match tokio::time::timeout_at(deadline, passed).await {
            // A replica may end because its state is wrong, so nothing is read from it any more.
            Ok(Ok(_)) if self.is_stopping() => {
                Err(ProposeError::Stopping { why: "it is shutting down".to_owned(), under_way: false })
            }
            Ok(Ok(passed)) => passed,
            Ok(Err(_)) => Err(ProposeError::stopping(false)),
            Err(_) => Err(ProposeError::NoLeader { waited: asked.elapsed(), members: members() }),
        }
    }

    /// Passes a barrier with each new leader, even if no client asks for one. It carries the handover of leases, if
    /// this replica led before.
    pub(crate) async fn meet_leaders(self: Arc<Self>) {
        let mut leadership = self.leadership.clone();
        let mut met = 0;
        while let Ok(term) =
            leadership.wait_for(|now| now.leader.is_some() && now.term > met).await.map(|now| now.term)
        {
            met = term;
            // The next barrier of a client does the same.
            let _ = self.read_barrier(Instant::now() + ERRAND_LIMIT).await;
        }
    }
}

/// Proposing.
impl Replica {
    /// Has the leader, wherever it is, execute a request.
    pub(crate) async fn propose(
        &self,
        request: &Request,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        let mut requests = Requests::default();
        if let Err(error) = requests.push(request) {
            let limit = bramah_machine::MAX_REQUEST_BYTES;
            let bytes = if let BatchError::RequestTooLarge { bytes } = error { bytes } else { limit };
            return Err(ProposeError::TooLarge { bytes, limit });
        }
        self.propose_encoded(requests, deadline).await
    }

    /// The same for one encoded request.
    pub(crate) async fn propose_encoded(
        &self,
        requests: Requests,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        let list = self.outcomes_of(|done| requests.submission(deadline, done)).await?;
        list.into_iter().next().ok_or_else(|| ProposeError::stopping(true))
    }

    /// Executes requests if this replica leads, and fails otherwise.
    pub(crate) async fn propose_as_leader(
        &self,
        requests: Requests,
        deadline: Instant,
    ) -> Result<Vec<Outcome>, ProposeError> {
        self.outcomes_of(|done| of_leader(requests.submission(deadline, done))).await
    }

    /// Executes a request if this replica leads, without waiting for the outcome.
    pub(crate) fn propose_detached(&self, request: &Request, deadline: Instant) -> Result<(), BatchError> {
        let mut requests = Requests::default();
        requests.push(request)?;
        self.submit_detached(requests, deadline);
        Ok(())
    }

    /// The same for encoded requests.
    pub(crate) fn submit_detached(&self, requests: Requests, deadline: Instant) {
        let submission = of_leader(requests.submission(deadline, Box::new(|_| {})));
        let only_if_leading = !planted::is(Bug::ExpiryByDeposedLeader);
        self.intake.submit(Submission { only_if_leading, ..submission });
    }

    /// The same for a tagged command, which the caller repeats for as long as the state lacks its effect.
    pub(crate) fn note(&self, command: &impl Tagged) {
        if let Ok(requests) = Requests::of_tagged(command) {
            self.submit_detached(requests, Instant::now() + ERRAND_LIMIT);
        }
    }

    async fn outcomes_of(
        &self,
        submission: impl FnOnce(Done) -> Submission,
    ) -> Result<Vec<Outcome>, ProposeError> {
        let (sender, receiver) = oneshot::channel();
        self.intake.submit(submission(Box::new(move |outcomes| drop(sender.send(outcomes)))));
        Ok(receiver.await.map_err(|_| ProposeError::stopping(true))??.list)
    }
}

/// What a leader proposes by itself is neither forwarded nor tried again.
fn of_leader(submission: Submission) -> Submission {
    Submission { only_if_leading: true, internal: true, retriable: false, ..submission }
}

/// Ending by itself.
impl Replica {
    /// Ends this replica for good, because the cell has removed it. Notes that in its folder.
    pub(crate) fn end_as_removed(self: &Arc<Self>, why: String) {
        self.end_for_good(why, DataFolder::removed);
    }

    /// Ends this replica for good, because its state was wrong after the entry `index`. Notes that in its
    /// folder.
    pub(crate) fn end_as_wrong(self: &Arc<Self>, index: u64, why: String) {
        self.end_for_good(why, move |folder| folder.differs(index));
    }

    /// Ends this replica for good, because the leader lacks this committed entry. Notes that in its folder.
    pub(crate) fn end_as_contradicted(self: &Arc<Self>, index: u64) {
        if !self.stop.send_replace(true) {
            self.end_for_good(contradiction(index), move |folder| folder.contradicted(index));
        }
    }

    /// Ends this replica, because the folder at its path lacks what it has acknowledged. It cannot vote with that folder again before
    /// it is readmitted.
    pub(crate) fn end_as_outdated(self: &Arc<Self>, finding: String, advice: &str) {
        let replica = Arc::clone(self);
        self.end_for_good(format!("{finding}. {advice}"), move |folder| {
            if folder.require_readmission()? {
                replica.count_repair(format!("{finding}; it gave up its vote until it had caught up"));
            }
            Ok(())
        });
    }

    fn end_for_good(
        self: &Arc<Self>,
        why: String,
        note: impl FnOnce(&DataFolder) -> Result<(), FolderError> + Send + 'static,
    ) {
        let replica = Arc::clone(self);
        // In a task of its own, because the calling task ends with the others.
        tokio::spawn(async move {
            tracing::error!(why, "this replica no longer takes part in the cell");
            let _ = replica.ended_because.set(why);
            replica.stop.send_replace(true);
            let owner = Arc::clone(&replica);
            let noted =
                disk::run(&replica.world.disk, move || note(&owner.folder).map_err(std::io::Error::other));
            // Before openraft stops, which ends the process. A disk that hangs must not keep the process
            // alive.
            match tokio::time::timeout(STOP_LIMIT, noted).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::error!(%error, "could not mark the data folder, so the replica can start again from it")
                }
                Err(_) => tracing::error!("could not mark the data folder within {STOP_LIMIT:?}"),
            }
            replica.shut_raft_down().await;
        });
    }

    /// Ends this replica when its log can't be written any more. openraft would notice only with the next
    /// entry or vote, and an idle leader would go on leading until then.
    pub(crate) async fn end_with_the_log(self: Arc<Self>) {
        let why = self.log.broken().await;
        self.end(format!(
            "the log can no longer be written: {why}. Check the disk, then restart the replica"
        ));
    }

    /// Runs a task, and ends this replica if it panics. A replica without it would look healthy and not work.
    pub(crate) async fn supervise(self: Arc<Self>, name: &'static str, task: impl Future<Output = ()>) {
        if AssertUnwindSafe(task).catch_unwind().await.is_err() {
            tracing::error!(task = name, "a task has panicked, so this replica is stopping");
            self.end(format!("the task for {name} has panicked. Restart the replica, and report this bug"));
        }
    }

    fn end(self: Arc<Self>, why: String) {
        let _ = self.ended_because.set(why);
        self.stop.send_replace(true);
        // In a task of its own, because the calling one ends with the others.
        tokio::spawn(async move { self.shut_raft_down().await });
    }

    pub(crate) async fn shut_raft_down(&self) {
        if tokio::time::timeout(STOP_LIMIT, self.raft.shutdown()).await.is_err() {
            tracing::warn!("the consensus engine did not stop within {STOP_LIMIT:?}");
        }
    }
}
