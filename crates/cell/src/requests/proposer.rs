//! Decides where requests go: into the log if this replica leads, otherwise to the leader. Without a leader
//! they wait here.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bramah_machine::internal::{BeginTimeline, LAPSE_VERSION, LogEntry, Response, are_remedies};
use bramah_machine::planted::{self, Bug};
use bramah_machine::{
    BatchBuilder, HISTORY_VERSION, MAX_BATCH_BYTES, MAX_BATCH_REQUESTS, State, max_batch_bytes,
};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::batch_scheduler::{BatchScheduler, InFlight};
use super::cache_gate::{CacheGate, LeaderId, Passed};
use super::deadline_timer::{DEADLINE_GRAIN, DeadlineTimer};
use super::forward::Forwarders;
use super::submission::{Requests, Submission};
use super::traced::EntrySpans;
use crate::clock::CellTime;
use crate::consensus::EncodedBatch;
use crate::error::ProposeError;
use crate::peers::{Confirmations, Links, MANY_REQUESTS, PeerAddresses};
use crate::raft::{CellRaft, Leadership, StateMachine};
use crate::spans::SpanRecorder;
use crate::storage::log::{Log, Reserve, Space};

/// Why a proposed batch has no outcomes.
enum BatchFailure {
    /// openraft refused it, so it is certainly not in the log.
    Refused,
    /// It may still be committed, or never.
    Unknown,
    /// openraft has stopped.
    Stopped(String),
}

/// The index of an entry, its outcomes, and how long they took.
type Executed = (u64, Vec<Response>, Duration);

/// The number of a batch, and what became of it.
type Settled = (u64, Passed, Result<Executed, BatchFailure>);

/// The batches that were proposed and have no outcomes yet.
#[derive(Default)]
pub(crate) struct ProposedBatches {
    next: u64,
    requests: usize,
    /// For each batch its submissions, with the number of their requests. A submission is taken out when its
    /// deadline has passed, and its outcomes are then dropped.
    batches: HashMap<u64, Vec<(u32, Option<Submission>)>>,
    /// Wakes the proposer for their deadlines, and for those of the submissions that wait.
    timer: DeadlineTimer,
    settling: FuturesUnordered<BoxFuture<'static, Settled>>,
}

/// Submissions that were neither proposed nor forwarded yet, in their order.
#[derive(Default)]
pub(crate) struct WaitingRequests {
    submissions: VecDeque<Submission>,
    /// How many requests they have.
    requests: usize,
}

impl WaitingRequests {
    fn push_back(&mut self, submission: Submission) {
        self.requests += submission.count as usize;
        self.submissions.push_back(submission);
    }

    /// Puts submissions back at the head, in their order.
    fn put_back(&mut self, submissions: Vec<Submission>) {
        for submission in submissions.into_iter().rev() {
            self.requests += submission.count as usize;
            self.submissions.push_front(submission);
        }
    }

    fn pop_front(&mut self) -> Option<Submission> {
        let submission = self.submissions.pop_front()?;
        self.requests -= submission.count as usize;
        Some(submission)
    }

    fn take(&mut self) -> VecDeque<Submission> {
        std::mem::take(self).submissions
    }

    fn is_empty(&self) -> bool {
        self.submissions.is_empty()
    }
}

/// The one task that proposes and forwards requests.
pub(crate) struct Proposer {
    pub(crate) raft: CellRaft,
    pub(crate) log: Log,
    pub(crate) machine: Arc<StateMachine>,
    pub(crate) time: Arc<Mutex<CellTime>>,
    pub(crate) submitted: mpsc::UnboundedReceiver<Submission>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) forwarders: Forwarders,
    pub(crate) returned: mpsc::UnboundedReceiver<Vec<Submission>>,
    pub(crate) addresses: PeerAddresses,
    pub(crate) spans: SpanRecorder,
    pub(crate) confirmations: Arc<Confirmations>,
    pub(crate) links: Arc<Links>,
    pub(crate) scheduler: BatchScheduler,
    pub(crate) waiting: WaitingRequests,
    pub(crate) gate: CacheGate,
    pub(crate) proposed: ProposedBatches,
    /// The id of the timeline that this process begins when it first leads.
    pub(crate) timeline: u64,
    /// Nothing is proposed or forwarded before this, because openraft or the leader has just refused
    /// something.
    pub(crate) pause_until: Instant,
    /// Whether this replica, as leader, has tried to raise the version of the cell.
    pub(crate) version_attempted: Arc<AtomicBool>,
    pub(crate) stop: watch::Receiver<bool>,
}

impl Proposer {
    /// Runs until it is told to stop, or every [`Intake`](super::Intake) is gone.
    pub(crate) async fn run(mut self) {
        let mut arrived = Vec::new();
        loop {
            // The choice below is random, and could still pass a new batch to openraft, which is stopping.
            if *self.stop.borrow() {
                return self.end();
            }
            let mut awaited = None;
            let proposed = self.proposed.next;
            tokio::select! {
                Some((batch, passed, result)) = self.proposed.settling.next(), if !self.proposed.settling.is_empty() => {
                    self.gate.settled(passed);
                    awaited = self.settle(batch, result);
                }
                () = stopped(&mut self.stop) => return self.end(),
                Some(submissions) = self.returned.recv() => self.requeue(submissions),
                count = self.submitted.recv_many(&mut arrived, 1_024) => {
                    if count == 0 {
                        return self.end();
                    }
                    arrived.drain(..).for_each(|submission| self.waiting.push_back(submission));
                    self.gather().await;
                }
                Ok(()) = self.leadership.changed() => {
                    self.time.lock().set_leading(self.leadership.borrow().here);
                    self.leave_old_leader();
                    // The pause was for the previous leader.
                    self.pause_until = Instant::now();
                }
                () = self.scheduler.wait_until_due() => {}
                () = self.gate.work() => {}
                () = self.proposed.timer.due() => {
                    self.expire();
                    if !self.proposed.batches.is_empty() {
                        self.proposed.timer.set(Instant::now() + DEADLINE_GRAIN);
                    }
                }
            }
            // This must not mark the change as seen, or the loop would not call `leave_old_leader`.
            let returned = self.gate.follow(&self.leadership.borrow());
            self.waiting.put_back(returned);
            self.dispatch();
            // No next entry carries the news of the commit, and the callers that could send one wait for it.
            if let Some(index) = awaited.filter(|_| self.proposed.next == proposed) {
                self.confirmations.note_awaited(index);
            }
            if self.has_waiting() {
                self.proposed.timer.set(Instant::now() + DEADLINE_GRAIN);
            }
        }
    }

    /// Lets callers that are about to submit something do so first. One yield makes larger batches, and
    /// delays nobody on an idle cell.
    async fn gather(&mut self) {
        tokio::task::yield_now().await;
        while self.waiting.requests < MAX_BATCH_REQUESTS
            && let Ok(submission) = self.submitted.try_recv()
        {
            self.waiting.push_back(submission);
        }
    }

    /// Ends the streams to a replica that no longer leads. The requests on them come back, to be sent to the
    /// next leader.
    fn leave_old_leader(&self) {
        let leadership = self.leadership.borrow();
        self.forwarders
            .leave_unless(leadership.leader.as_ref().map(|(id, _)| *id).filter(|_| !leadership.here));
    }

    fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || self.gate.ready_requests() > 0
    }

    fn dispatch(&mut self) {
        if !self.has_waiting() {
            return;
        }
        let leadership = self.leadership.borrow().clone();
        if leadership.here {
            self.propose();
        } else {
            self.refuse_unless_leading();
            if let Some((id, _)) = leadership.leader
                && Instant::now() >= self.pause_until
                && !self.waiting.is_empty()
            {
                self.machine.note_call();
                let submissions = self.waiting.take().into();
                if let Err(submissions) = self.forwarders.submit(id, submissions) {
                    self.requeue(submissions);
                }
            }
        }
    }

    /// Refuses requests that only a leader may take. Most come from other replicas, which soon know the new
    /// leader, too.
    fn refuse_unless_leading(&mut self) {
        for submission in self.waiting.take() {
            if submission.only_if_leading {
                submission.fail(ProposeError::NotLeader);
            } else {
                self.waiting.push_back(submission);
            }
        }
    }

    fn propose(&mut self) {
        while self.batch_is_due() && Instant::now() >= self.pause_until {
            if let Space::Short { free, needed } = self.log.space() {
                if self.log.waits_for_snapshot() {
                    return;
                }
                self.refuse_all_but_remedies(&ProposeError::NoSpace { free, needed });
                if self.waiting.is_empty() && self.gate.ready_requests() == 0 {
                    return;
                }
            }
            let may_propose = !self.awaits_version() && !self.awaits_memory();
            let Some(leader) = self.gate.leader().filter(|_| may_propose) else { return };
            self.propose_batch(leader);
        }
    }

    /// Keeps only the submissions that may use the reserve of a full log.
    fn refuse_all_but_remedies(&mut self, error: &ProposeError) {
        let mut bytes = 0;
        let mut may_stay = |submission: &Submission| {
            let needed = bytes + submission.requests.len() as u64;
            let stays = self.log.has_reserve(needed, Reserve::Remedies)
                && are_remedies(submission.count as usize, &submission.requests);
            bytes = if stays { needed } else { bytes };
            stays
        };
        if !self.gate.first_ready().is_none_or(&mut may_stay) {
            self.waiting.put_back(self.gate.take_all());
        }
        for submission in self.waiting.take() {
            match may_stay(&submission) {
                true => self.waiting.push_back(submission),
                false => submission.fail(error.clone()),
            }
        }
    }

    /// Whether the first requests of a new or restored cell have to wait. They would be executed by older rules if
    /// they came before the leader has tried to raise the version.
    fn awaits_version(&self) -> bool {
        !self.version_attempted.load(Ordering::Relaxed)
            && self
                .machine
                .read(|state| state.history().id == 0 || state.delays_all_locks() || state.has_fence())
    }

    fn awaits_memory(&self) -> bool {
        self.log.is_congested()
            || self.machine.pressure.holds_back(|| self.log.bytes_since(self.machine.next_index()))
    }

    fn batch_is_due(&mut self) -> bool {
        let in_flight = InFlight { entries: self.proposed.batches.len(), requests: self.proposed.requests };
        let waiting = self.waiting.requests + self.gate.ready_requests();
        let log = &self.log;
        let is_due = self.scheduler.is_due(waiting, in_flight)
            || (waiting > 0 && self.scheduler.may_overlap(in_flight, || log.is_idle()));
        is_due && self.only_queueing_since().is_none_or(|since| self.scheduler.is_queueing_due(since))
    }

    /// Since when the waiting requests wait, if they are few and can only join the queues of locks.
    fn only_queueing_since(&self) -> Option<Instant> {
        let all = &self.waiting.submissions;
        let is_few = self.waiting.requests < MANY_REQUESTS && self.gate.ready_requests() == 0;
        let only_queue =
            |state: &State| all.iter().all(|it| state.only_queues(it.count as usize, &it.requests));
        all.front().filter(|_| is_few && self.machine.read(only_queue)).map(|first| first.submitted)
    }

    fn propose_batch(&mut self, leader: LeaderId) {
        let term = leader.term;
        let mut passed = Passed::default();
        let mut builder = self.begin_batch();
        let own = builder.len() as u32;
        let submissions = self.fill_batch(&mut builder, &mut passed);
        if builder.is_empty() {
            return self.gate.settled(passed);
        }
        self.scheduler.entry_sent(builder.len(), submissions.len());
        let batch = self.stamp(builder, term);
        let raft = self.raft.clone();
        let too_early = planted::is(Bug::AnswerBeforeCommit).then(|| self.guess(&batch, term));
        let id = self.proposed.add(own, submissions);
        self.proposed.settling.push(Box::pin(async move {
            if let Some(outcomes) = too_early {
                tokio::spawn(async move { raft.client_write(batch).await });
                return (id, passed, Ok((0, outcomes, Duration::ZERO)));
            }
            (id, passed, execute(&raft, leader, batch).await)
        }));
    }

    fn stamp(&self, builder: BatchBuilder, term: u64) -> EncodedBatch {
        let (state_ms, version) = self.machine.read(|state| (state.time_ms(), state.version()));
        let mut time = self.time.lock();
        let now_ms = time.now_ms(term, state_ms);
        EncodedBatch(match version {
            HISTORY_VERSION.. => builder.finish_at(now_ms, time.wall_ms()),
            _ => builder.finish(now_ms),
        })
    }

    /// The outcomes if the batch were applied to the present state. See [`Bug::AnswerBeforeCommit`].
    fn guess(&self, batch: &EncodedBatch, term: u64) -> Vec<Response> {
        let mut state = self.machine.view().state;
        let apply = |entry| bramah_machine::internal::apply(&mut state, entry, term, &mut Default::default());
        LogEntry::decode(&batch.0).map(apply).unwrap_or_default()
    }

    /// Each batch begins the timeline of this process until one has been applied, so no change can come before that.
    fn begin_batch(&self) -> BatchBuilder {
        let mut builder = BatchBuilder::new();
        let id = self.timeline;
        if self.machine.read(|state| state.version() >= LAPSE_VERSION && !state.timelines().contains(id)) {
            let after_restart = !self.links.local.cell_has_run();
            let begin = Requests::of_tagged(&BeginTimeline { id, after_restart });
            let pushed = begin.and_then(|begin| builder.push_all_encoded(1, &begin.encoded));
            pushed.expect("an empty batch has room for a number");
        }
        builder
    }

    fn fill_batch(&mut self, builder: &mut BatchBuilder, passed: &mut Passed) -> Vec<Submission> {
        let mut submissions = Vec::new();
        while let Some(submission) = self.gate.first_ready().or(self.waiting.submissions.front()) {
            let fits = builder.len() + submission.count as usize <= MAX_BATCH_REQUESTS
                && builder.len_bytes() + submission.requests.len() <= MAX_BATCH_BYTES;
            if !fits && !builder.is_empty() {
                break;
            }
            let next = match self.gate.first_ready() {
                Some(_) => self.gate.take_ready(passed),
                None => self.waiting.pop_front().and_then(|submission| self.gate.admit(submission, passed)),
            };
            let Some(mut submission) = next else { continue };
            let pushed = builder.push_all_encoded(submission.count as usize, &submission.requests);
            submission.traced.note_proposed();
            match pushed {
                Ok(()) => submissions.push(submission),
                // It is too large for any entry, and nothing of it was added.
                Err(_) => {
                    let bytes = submission.requests.len();
                    let limit = max_batch_bytes(submission.count as usize);
                    submission.fail(ProposeError::TooLarge { bytes, limit });
                }
            }
        }
        submissions
    }

    /// Returns the index of the entry if a follower has callers in it, and would not be told of its commit at once.
    fn settle(&mut self, batch: u64, result: Result<Executed, BatchFailure>) -> Option<u64> {
        let batch = self.proposed.remove(batch);
        self.scheduler.entry_settled();
        match result {
            Ok((index, outcomes, took)) => {
                self.scheduler.record_round(took, super::overlap::spacing(&self.links));
                self.record_spans(index, &batch);
                let mut submissions = batch.iter().filter_map(|(_, submission)| submission.as_ref());
                let is_awaited = outcomes.len() >= MANY_REQUESTS && submissions.any(Submission::is_forwarded);
                deliver_outcomes(batch, outcomes);
                return is_awaited.then_some(index);
            }
            Err(BatchFailure::Refused) => self.requeue(unexpired(batch).collect()),
            Err(BatchFailure::Unknown) => {
                let again = unexpired(batch).filter_map(|lost| lost.retry_or_fail(ProposeError::LeaderLost));
                self.requeue(again.collect());
            }
            Err(BatchFailure::Stopped(why)) => unexpired(batch).for_each(|submission| {
                submission.fail(ProposeError::Stopping { why: why.clone(), under_way: true });
            }),
        }
        None
    }

    /// Records the spans of the traced requests in an entry that was applied.
    fn record_spans(&self, index: u64, batch: &[(u32, Option<Submission>)]) {
        if !self.spans.is_on() {
            return;
        }
        let syncs = self.log.entry_syncs();
        let applications = self.machine.applications();
        let entry = EntrySpans { spans: &self.spans, syncs, applications, index };
        for submission in batch.iter().filter_map(|(_, submission)| submission.as_ref()) {
            submission.traced.executed(&entry, submission.submitted);
        }
    }

    /// Puts submissions back at the head of the queue, in their order. They wait until the timer is next due.
    fn requeue(&mut self, submissions: Vec<Submission>) {
        self.pause_until = Instant::now() + DEADLINE_GRAIN;
        self.waiting.put_back(submissions);
    }

    /// Answers the callers whose deadline has passed, even if others in their batch still have time.
    fn expire(&mut self) {
        let now = Instant::now();
        for submission in self.proposed.overdue(now) {
            let waited = now - submission.submitted;
            let members = self.addresses.describe();
            submission.fail(ProposeError::Deadline { waited, members });
        }
        if self.waiting.submissions.iter().all(|submission| submission.deadline > now) {
            return;
        }
        let is_throttled = self.log.is_congested()
            || self.log.waits_for_snapshot()
            || self.machine.pressure.throttled_for().is_some();
        let is_overloaded = is_throttled && self.leadership.borrow().here;
        let waiting = self.waiting.requests;
        for submission in self.waiting.take() {
            if submission.deadline > now {
                self.waiting.push_back(submission);
            } else if is_overloaded {
                submission.fail(ProposeError::Overloaded { waiting, retry_after_ms: 50 });
            } else {
                let waited = now - submission.submitted;
                let members = self.addresses.describe();
                submission.fail(ProposeError::NoLeader { waited, members });
            }
        }
    }

    /// Tells all callers that this replica stops. Closing the channel tells those who come later.
    fn end(&mut self) {
        self.submitted.close();
        while let Ok(submission) = self.submitted.try_recv() {
            self.waiting.push_back(submission);
        }
        let unproposed = self.gate.take_all().into_iter().chain(self.waiting.take());
        unproposed.for_each(|submission| submission.fail(ProposeError::stopping(false)));
        for (_, batch) in self.proposed.batches.drain() {
            unexpired(batch).for_each(|submission| submission.fail(ProposeError::stopping(true)));
        }
    }
}

impl ProposedBatches {
    /// Returns the number of the new batch, which begins with `own` requests that nobody waits for.
    fn add(&mut self, own: u32, submissions: Vec<Submission>) -> u64 {
        self.requests += own as usize;
        for submission in &submissions {
            self.timer.set(submission.deadline);
            self.requests += submission.count as usize;
        }
        self.next += 1;
        let batch = submissions.into_iter().map(|submission| (submission.count, Some(submission)));
        self.batches.insert(self.next, (own > 0).then_some((own, None)).into_iter().chain(batch).collect());
        self.next
    }

    fn remove(&mut self, batch: u64) -> Vec<(u32, Option<Submission>)> {
        let batch = self.batches.remove(&batch).unwrap_or_default();
        self.requests -= batch.iter().map(|(count, _)| *count as usize).sum::<usize>();
        batch
    }

    fn overdue(&mut self, now: Instant) -> Vec<Submission> {
        let places = self.batches.values_mut().flatten();
        places.filter_map(|(_, place)| place.take_if(|submission| submission.deadline <= now)).collect()
    }
}

/// Has an entry appended, but only if this replica is still this `leader`, and waits until it is applied.
async fn execute(raft: &CellRaft, leader: LeaderId, batch: EncodedBatch) -> Result<Executed, BatchFailure> {
    let (responder, outcomes) = ProgressResponder::complete_only();
    let began = Instant::now();
    let written = raft.write(batch).with_leader(leader).responder(responder).await;
    written.map_err(|fatal| BatchFailure::Stopped(fatal.to_string()))?;
    match outcomes.await {
        Ok(Ok(response)) => Ok((response.log_id.index, response.data, began.elapsed())),
        Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(BatchFailure::Refused),
        // Removed from the log here, but another replica may still have it in its own.
        Ok(Err(_)) => Err(BatchFailure::Unknown),
        Err(_) => Err(BatchFailure::Stopped("the consensus engine has stopped".to_owned())),
    }
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that the replica is gone.
    let _ = stop.wait_for(|stop| *stop).await;
}

fn unexpired(batch: Vec<(u32, Option<Submission>)>) -> impl Iterator<Item = Submission> {
    batch.into_iter().filter_map(|(_, submission)| submission)
}

fn deliver_outcomes(batch: Vec<(u32, Option<Submission>)>, outcomes: Vec<Response>) {
    let mut outcomes = outcomes.into_iter();
    for (count, submission) in batch {
        let own = outcomes.by_ref().take(count as usize).collect();
        if let Some(submission) = submission {
            submission.succeed(own);
        }
    }
}
