//! Holds writes back at the leader, before they are proposed, until no cache has what they change (guarantee C-1).
//!
//! The gate is part of the proposer's task, and also answers the messages of caches. So a path is either registered
//! before a write arrives, and is then invalidated, or is refused until the write is applied. While no session has
//! declared a subtree, the gate does not look at requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::caching::{Footprint, PendingWrites};
use bramah_machine::internal::decode_touching;
use bramah_machine::{SessionId, State};
use futures_util::future::{BoxFuture, OptionFuture};
use openraft::type_config::alias::CommittedLeaderIdOf;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::deadline_timer::DEADLINE_GRAIN;
use super::held::HeldSubmissions;
use super::intake::{BarrierRequest, Intake};
use super::leases::PROPOSAL_LIMIT;
use super::submission::Submission;
use crate::caches::{CacheLinks, CachingSessions, Incoming, Receiver, Renewal};
use crate::consensus::{ReplicaId, TypeConfig};
use crate::error::ProposeError;
use crate::raft::{Leadership, StateMachine};

/// Requests for leases wait this long after the previous round, so that many share a round of heartbeats.
const RENEWAL_WINDOW: Duration = Duration::from_millis(100);

/// Held requests may take this fraction of the intake. The rest is for the writes that need not wait.
const INTAKE_DIVISOR: usize = 4;

/// A leader and its term.
pub(super) type LeaderId = CommittedLeaderIdOf<TypeConfig>;

/// Those who asked for leases, and which of their sessions have ended. `None`: leadership was not confirmed.
type Renewed = (Vec<Renewal>, Option<BTreeSet<SessionId>>);

/// What the gate has let into one log entry. Give it back when the entry is applied, or never will be.
#[derive(Default)]
pub(super) struct Passed {
    leader: Option<LeaderId>,
    footprints: Vec<Footprint>,
    has_unexamined: bool,
}

/// What the gate knows in one term of this replica. It begins when all entries of earlier leaders are applied.
struct Term {
    leader: LeaderId,
    sessions: CachingSessions,
    pending: PendingWrites,
    held: HeldSubmissions,
    renewing: Option<BoxFuture<'static, Renewed>>,
    next_renewal: Instant,
    /// The state has entries of a later leader.
    is_over: bool,
}

pub(crate) struct CacheGate {
    replica: ReplicaId,
    machine: Arc<StateMachine>,
    applied: watch::Receiver<u64>,
    intake: Intake,
    links: Arc<CacheLinks>,
    incoming: Receiver<Incoming>,
    /// The term in which this replica leads now, as far as it knows.
    leads_in: Option<u64>,
    term: Option<Term>,
}

impl CacheGate {
    pub(crate) fn new(
        replica: ReplicaId,
        machine: Arc<StateMachine>,
        intake: Intake,
        links: Arc<CacheLinks>,
        incoming: Receiver<Incoming>,
    ) -> Self {
        Self {
            replica,
            applied: machine.observe_index(),
            machine,
            intake,
            links,
            incoming,
            leads_in: None,
            term: None,
        }
    }

    /// Notes who leads. Returns the held submissions if they must go to another leader.
    pub(super) fn follow(&mut self, leadership: &Leadership) -> Vec<Submission> {
        self.leads_in = leadership.here.then_some(leadership.term);
        if self.leader().is_some() {
            return Vec::new();
        }
        let returned = self.take_all();
        // A leader that has lost its majority may get it back in the same term.
        if self.term.take_if(|term| term.leader.term != leadership.term).is_some() {
            let mut counts = self.links.counts.lock();
            (counts.paths, counts.held_requests) = (0, 0);
        }
        if leadership.here {
            self.applied.mark_unchanged();
            self.begin_term(leadership.term);
        }
        returned
    }

    fn begin_term(&mut self, term: u64) {
        let view = self.machine.view();
        let is_own = |leader: &LeaderId| (leader.term, leader.node_id) == (term, self.replica);
        self.term = view.last.map(|last| last.leader_id).filter(is_own).map(|leader| Term {
            leader,
            sessions: CachingSessions::inherit(&view.state, Instant::now()),
            pending: PendingWrites::default(),
            held: HeldSubmissions::default(),
            renewing: None,
            next_renewal: Instant::now(),
            is_over: false,
        });
    }

    /// The leader as which entries may be proposed. Under any other, the gate would not know what is cached.
    pub(super) fn leader(&self) -> Option<LeaderId> {
        self.term
            .as_ref()
            .filter(|term| !term.is_over)
            .map(|term| term.leader)
            .filter(|leader| Some(leader.term) == self.leads_in)
    }

    /// Waits for something to do, and does it. Cancel-safe.
    pub(super) async fn work(&mut self) {
        let leads = self.leader().is_some();
        match &mut self.term {
            Some(term) if leads => {
                let due = term.next_due();
                let has_room = !term.sessions.has_messages();
                tokio::select! {
                    Some(messages) = self.incoming.next_batch(), if has_room => term.accept(messages),
                    Some(renewed) = OptionFuture::from(term.renewing.as_mut()) => term.grant(renewed, &self.machine),
                    Some(()) = OptionFuture::from(due.map(sleep_until)) => {}
                    () = tokio::task::yield_now(), if term.sessions.has_backlog() => {}
                    else => std::future::pending().await,
                }
                match term.own_state(&self.machine) {
                    Some(state) => term.sessions.work(&state, &term.pending, Instant::now()),
                    None => term.is_over = true,
                }
                term.expire_held();
                term.renew_if_due(&self.intake);
                self.tidy();
            }
            // The messages of caches wait until the term begins.
            _ if self.leads_in.is_some() => drop(self.applied.changed().await),
            _ => self.incoming.next_batch().await.iter().flatten().for_each(Incoming::reset),
        }
    }

    /// Lets a submission into the next entry, or holds it back and tells the caches to drop what it changes.
    pub(super) fn admit(&mut self, submission: Submission, passed: &mut Passed) -> Option<Submission> {
        let Some(term) = &mut self.term else { return Some(submission) };
        passed.leader = Some(term.leader);
        if term.held.is_empty() && !self.machine.read(State::has_cached_subtrees) {
            if !std::mem::replace(&mut passed.has_unexamined, true) {
                term.pending.add_unexamined();
            }
            return Some(submission);
        }
        let requests = match decode_touching(submission.count as usize, &submission.requests) {
            Ok(requests) => requests,
            Err(error) => {
                submission.fail(ProposeError::Unreadable { why: error.to_string() });
                return None;
            }
        };
        let ticket = term.held.next_ticket();
        let (is_blocked, footprint) = self.machine.read(|state| {
            let footprint = term.pending.add(state, &requests);
            (term.sessions.invalidate(ticket, &footprint.touches, state), footprint)
        });
        let (requests, bytes) = self.intake.capacity();
        let has_room = term.held.has_room(&submission, (requests / INTAKE_DIVISOR, bytes / INTAKE_DIVISOR));
        if !has_room && (is_blocked || term.held.has_earlier(&footprint)) {
            term.sessions.cancel(ticket);
            term.refuse(submission, footprint);
            return None;
        }
        let Some((submission, footprint)) = term.held.hold(ticket, is_blocked.into(), submission, footprint)
        else {
            self.tidy();
            return None;
        };
        passed.footprints.push(footprint);
        Some(submission)
    }

    /// How many held requests wait no longer. They go before all others.
    pub(super) fn ready_requests(&self) -> usize {
        self.term.as_ref().map_or(0, |term| term.held.ready_requests)
    }

    pub(super) fn first_ready(&self) -> Option<&Submission> {
        self.term.as_ref()?.held.first_ready()
    }

    pub(super) fn take_ready(&mut self, passed: &mut Passed) -> Option<Submission> {
        let term = self.term.as_mut()?;
        let (submission, footprint) = term.held.take_ready()?;
        if !self.machine.read(|state| term.pending.still_covers(state, &footprint)) {
            term.refuse(submission, footprint);
            return None;
        }
        passed.leader = Some(term.leader);
        passed.footprints.push(footprint);
        Some(submission)
    }

    /// Takes out all held submissions.
    pub(super) fn take_all(&mut self) -> Vec<Submission> {
        let all = self.term.as_mut().map(|term| term.held.take_all()).unwrap_or_default();
        self.tidy();
        all
    }

    /// What the entry may have changed can be cached again.
    pub(super) fn settled(&mut self, passed: Passed) {
        let Some(term) = self.term.as_mut().filter(|term| Some(term.leader) == passed.leader) else { return };
        if passed.has_unexamined {
            term.pending.remove_unexamined();
        }
        if passed.footprints.is_empty() {
            return;
        }
        self.machine.read(|state| {
            for footprint in passed.footprints {
                footprint.sessions.iter().for_each(|session| term.sessions.forget_if_ended(*session, state));
                term.pending.remove(footprint);
            }
        });
        self.tidy();
    }

    /// Releases the submissions that wait for nobody any more, and updates the counts.
    fn tidy(&mut self) {
        let Some(term) = &mut self.term else { return };
        term.held.unblock(term.sessions.take_unblocked());
        term.held.take_abandoned().into_iter().for_each(|footprint| term.pending.remove(footprint));
        let mut counts = self.links.counts.lock();
        term.sessions.count(&mut counts);
        counts.held_requests = term.held.blocked_requests as u64;
    }
}

impl Term {
    /// The state, unless it has entries of a later leader: this replica has not noticed yet that its term is over.
    fn own_state(&self, machine: &StateMachine) -> Option<State> {
        let view = machine.view();
        view.last.is_some_and(|last| last.leader_id == self.leader).then_some(view.state)
    }

    fn accept(&mut self, messages: Vec<Incoming>) {
        for incoming in messages {
            match incoming.is_for(self.leader.node_id, self.leader.term) {
                true => self.sessions.accept(incoming),
                false => incoming.reset(),
            }
        }
    }

    /// The caller may send it again soon.
    fn refuse(&mut self, submission: Submission, footprint: Footprint) {
        self.pending.remove(footprint);
        submission
            .fail(ProposeError::Overloaded { waiting: self.held.blocked_requests, retry_after_ms: 100 });
    }

    fn next_due(&self) -> Option<Instant> {
        let renewal = (self.renewing.is_none() && self.sessions.has_renewals()).then_some(self.next_renewal);
        let deadline = self.held.earliest_deadline.map(|deadline| deadline + DEADLINE_GRAIN);
        [renewal, deadline, self.sessions.next_due()].into_iter().flatten().min()
    }

    fn expire_held(&mut self) {
        let now = Instant::now();
        if self.held.earliest_deadline.is_some_and(|deadline| deadline + DEADLINE_GRAIN <= now) {
            for submission in self.held.take_blocked(|submission| submission.deadline <= now) {
                let waited = now - submission.submitted;
                let members =
                    "(none: a client that caches the node did not answer, which delays a write by up to 5 s)";
                submission.fail(ProposeError::Deadline { waited, members: members.to_owned() });
            }
        }
    }

    /// Proves that this replica still leads, and extends the leases of the sessions, so that these outlast their caches.
    fn renew_if_due(&mut self, intake: &Intake) {
        let asked = Instant::now();
        if self.renewing.is_some() || !self.sessions.has_renewals() || asked < self.next_renewal {
            return;
        }
        self.next_renewal = asked + RENEWAL_WINDOW;
        let renewals = self.sessions.take_renewals();
        let sessions_alive = renewals.iter().map(|(session, _)| *session).collect();
        let (done, confirmed) = oneshot::channel();
        let deadline = asked + PROPOSAL_LIMIT;
        intake.barrier(BarrierRequest {
            sessions_alive,
            only_if_leading: true,
            asked,
            deadline,
            done,
            _place: None,
        });
        self.renewing = Some(Box::pin(async move {
            let barrier = confirmed.await.ok().and_then(Result::ok);
            (renewals, barrier.map(|barrier| barrier.lapsed.into_iter().collect()))
        }));
    }

    fn grant(&mut self, (renewals, lapsed): Renewed, machine: &StateMachine) {
        self.renewing = None;
        let confirmed = self.own_state(machine).zip(lapsed);
        let now = Instant::now();
        for renewal @ (session, _) in renewals {
            let alive = confirmed.as_ref().filter(|(_, lapsed)| !lapsed.contains(&session));
            self.sessions.renew(renewal, alive.and_then(|(state, _)| state.cache_lease_ms(session)), now);
        }
    }
}
