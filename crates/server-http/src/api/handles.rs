//! Opens and closes the handles of a session for a client that knows neither handles nor the numbers of commands.
//!
//! A request looks at the state, takes the next step, and looks again, until the state is as the client wants it. So a retry
//! continues where the first try ended, at any replica.
//!
//! The replica numbers each step above the highest number of the session, and confirms all lower numbers with it.
//!
//! A request may be delayed until its client has given up and gone on. So the state records the last step of a session on
//! each node, and refuses a step whose request has not seen that one. A request takes a step before it succeeds even if it
//! has nothing to do, so that no earlier request can act after it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_machine::internal::owner_of;
use bramah_machine::{Handle, HandleId, Path, Place, Refusal, Session, SessionStep, State};
use bramah_server_front::calls::Deduplication;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::operation::Operation;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::call::Call;
use crate::headers::SessionKey;
use crate::problem::{Problem, Result};

/// Steps that a replica sends at the same time get different numbers out of this many.
const CONCURRENT_STEPS: u64 = 1 << 16;

/// The numbers of different replicas differ in their remainder by this. If two are equal even so, one step has no effect.
const REPLICAS: u64 = 64;

/// What a handle is for. Only one for an ephemeral file has the right to read, which tells them apart.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose<'a> {
    /// Each owner within a session has a handle of its own. The name may be empty.
    Lock {
        owner: &'a str,
    },
    EphemeralFile,
}

impl<'a> Purpose<'a> {
    fn owner(self) -> &'a str {
        if let Purpose::Lock { owner } = self { owner } else { "" }
    }
}

/// The handles of the caller's session on one node.
pub(super) struct Handles<'a> {
    call: &'a Call,
    pub(super) session: SessionKey,
    pub(super) path: Path,
    purpose: Purpose<'a>,
    deadline: Instant,
    /// The state and the lease at the last look.
    pub(super) state: State,
    pub(super) lease: Duration,
    /// A step may have been done.
    has_stepped: bool,
    /// The node, and the last step on it that this request builds on.
    last: SessionStep,
    /// Whether the state has recorded a step of this request.
    pub(super) is_claimed: bool,
}

impl<'a> Handles<'a> {
    /// The request may take `wait` longer than its timeout.
    pub(super) async fn of(call: &'a Call, path: Path, purpose: Purpose<'a>, wait: Duration) -> Result<Self> {
        let session = call.session().await?;
        if session.is_numbered() {
            return Err(Problem::invalid(
                "a numbered session is only for writes; for this request, open a session without `numbered`",
            ));
        }
        let deadline = call.deadline() + wait;
        let state = call.cell().view();
        let kind = [u8::from(purpose == Purpose::EphemeralFile)];
        let digest = Sha256::new()
            .chain_update(purpose.owner())
            .chain_update(kind)
            .chain_update(path.as_str())
            .finalize();
        let subject = u64::from_le_bytes(*digest.first_chunk().expect("it has 32 bytes"));
        let last = SessionStep::new(subject, call.arrival.highest);
        Ok(Self {
            call,
            session,
            path,
            purpose,
            deadline,
            state,
            lease: Duration::ZERO,
            has_stepped: false,
            last,
            is_claimed: false,
        })
    }

    /// Reads the newest state. Returns the handles, the oldest first. There is more than one only
    /// after concurrent requests, which then all use the oldest.
    pub(super) async fn look(&mut self) -> Result<Vec<(HandleId, Handle)>> {
        if Instant::now() > self.deadline {
            return Err(self.failed(Problem::new(
                Code::DeadlineExceeded,
                "the request did not finish in time; send it again",
            )));
        }
        self.catch_up().await.map_err(|problem| self.failed(problem))?;
        if self.is_overtaken() && !self.call.arrival.is_long_ago() {
            // This replica was a little behind, or the two requests are concurrent.
            self.last.seen = self.highest(&self.state);
        }
        let is_meant = |id, handle: &Handle| {
            handle.path == self.path
                && handle.mode.read == (self.purpose == Purpose::EphemeralFile)
                && self.is_own(id)
        };
        let handles = self.state.handles_of(self.session.id).filter(|(id, handle)| is_meant(*id, handle));
        Ok(handles.map(|(id, handle)| (id, handle.clone())).collect())
    }

    /// A request renews the lease when it arrives. Its client may die while it waits, so it goes on renewing only if that
    /// keeps no other lock (guarantee S-10).
    async fn catch_up(&mut self) -> Result<()> {
        let session = self.session.id;
        self.state = self.call.cell().view();
        let is_other_lock = |(id, handle): (HandleId, &Handle)| {
            matches!(handle.place, Place::Holding { .. }) && (handle.path != self.path || !self.is_own(id))
        };
        if self.lease.is_zero() || !self.state.handles_of(session).any(is_other_lock) {
            self.lease = Duration::from_millis(self.call.renew(self.session).await?.into());
        } else {
            self.call.barrier().await?;
        }
        self.state = self.call.cell().view();
        match self.state.session(session) {
            Some(_) => Ok(()),
            None => Err(Refusal::SessionExpired { session }.into()),
        }
    }

    fn is_own(&self, handle: HandleId) -> bool {
        owner_of(&self.state, self.session.id, handle) == self.purpose.owner()
    }

    /// Whether another request of the session, which may be a later one, has taken a step on the node.
    pub(super) fn is_overtaken(&self) -> bool {
        self.state.last_step(self.session.id, self.last.subject) > self.last.seen
    }

    /// Whether no earlier request can take a step any more. If not, this takes an empty one, and the caller looks again.
    pub(super) async fn claim(&mut self) -> Result<bool> {
        if self.is_claimed || !self.call.has_conditions() {
            return Ok(true);
        }
        self.step(closing(&[])).await.map(|()| false)
    }

    /// Whether the node on which the handle was opened was deleted.
    pub(super) fn is_deleted(&self, handle: &Handle) -> bool {
        self.state.node(&self.path).is_none_or(|node| node.instance != handle.instance)
    }

    pub(super) async fn open(&mut self, open: v1::OpenNode) -> Result<()> {
        let mode =
            Some(v1::Mode { read: self.purpose == Purpose::EphemeralFile, write: true, change_acl: false });
        let path = self.path.as_str().to_owned();
        self.step(Operation::OpenNode(v1::OpenNode {
            path,
            mode,
            owner: self.purpose.owner().to_owned(),
            ..open
        }))
        .await
    }

    pub(super) async fn close(&mut self, handles: &[HandleId]) -> Result<()> {
        while handles.iter().any(|id| self.state.handle(self.session.id, *id).is_some()) {
            self.step(closing(handles)).await?;
            self.look().await?;
        }
        Ok(())
    }

    /// Lets a lock that was taken from the session pass on. After an ACL change, its handle is already closed. If a
    /// generation is given, the client knows only of that acquisition.
    pub(super) async fn confirm_losses(&mut self, generation: Option<u64>) -> Result<()> {
        loop {
            let losses = self.state.unconfirmed_losses(self.session.id, &self.path).into_iter();
            // A closed handle has no owner any more, so an owner must name its acquisition.
            let is_named = |id| generation.is_some() && self.state.handle(self.session.id, id).is_none();
            let meant = losses.filter(|(id, lost)| {
                generation.is_none_or(|meant| meant == *lost) && (self.is_own(*id) || is_named(*id))
            });
            let lost: Vec<HandleId> = meant.map(|(handle, _)| handle).collect();
            if lost.is_empty() {
                return Ok(());
            }
            self.step(closing(&lost)).await?;
            self.look().await?;
        }
    }

    /// Closes a handle, unless the session has taken any step since the last look: with that step, another request may
    /// have acquired the lock through it. The very next number is free only if there was none.
    pub(super) async fn close_if_unchanged(&mut self, handle: HandleId) -> Result<()> {
        self.send(closing(&[handle]), self.highest(&self.state).saturating_add(1)).await
    }

    /// Sends a command. Only the next look shows whether it was done.
    pub(super) async fn step(&mut self, operation: Operation) -> Result<()> {
        let cell = self.call.cell();
        let offset = 1 + self.call.context.numbered_commands.fetch_add(1, Relaxed) % CONCURRENT_STEPS;
        let round = cell.read(|state| self.highest(state)) / REPLICAS + offset;
        self.send(operation, round.saturating_mul(REPLICAS).saturating_add(cell.replica() % REPLICAS)).await
    }

    fn highest(&self, state: &State) -> u64 {
        state.session(self.session.id).map_or(0, Session::highest)
    }

    async fn send(&mut self, operation: Operation, number: u64) -> Result<()> {
        if self.is_overtaken() {
            let why = "this request was delayed, and a later request of the session may have overtaken it; send \
                 it again if it is still needed";
            return Err(self.failed(Problem::new(Code::Unavailable, why)));
        }
        let numbered = Deduplication::Number { session: self.session.id, number, confirmed: number - 1 };
        let mut conditions = self.call.front().conditions_of(&self.call.identity);
        conditions.step = self.call.has_conditions().then_some(self.last);
        let sent = self.call.execute_if(conditions, operation, numbered).await;
        let refusal = sent.as_ref().err().map(Problem::code);
        // A step counts even if its command is refused.
        if refusal != Some(Code::StaleDuplicate) {
            (self.last.seen, self.is_claimed) = (number, true);
        }
        if let Err(problem) = sent
            && !matches!(problem.code(), Code::StaleDuplicate | Code::UnknownHandle | Code::NodeDeleted)
        {
            return Err(self.failed(problem));
        }
        self.has_stepped = true;
        Ok(())
    }

    /// A request that is interrupted leaves its earlier steps behind.
    fn failed(&self, problem: Problem) -> Problem {
        if problem.is_temporary() && self.has_stepped { problem.uncertain() } else { problem }
    }
}

/// Creates a file, and the directories above it.
pub(super) fn new_file(ephemeral: bool) -> v1::Creation {
    v1::Creation { kind: v1::Kind::File.into(), ephemeral, parents: true, ..v1::Creation::default() }
}

pub(super) fn closing(handles: &[HandleId]) -> Operation {
    Operation::CloseHandles(v1::CloseHandles { handles: handles.iter().map(|handle| handle.0).collect() })
}
