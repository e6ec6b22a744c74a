//! The calls of one session: this module numbers them, and decides when each is sent, sent again or given up. It does
//! no I/O and has no clock.
//!
//! Numbers begin with 1. Every call up to `confirmed` is answered or given up; the calls after it form the window. A
//! call keeps its number on all connections of the session, so the cell executes it once (guarantee S-6). When the
//! client gives a call up it confirms its number, and the cell then refuses a copy that arrives late.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::limits::DEFAULT_DEADLINE;
use bramah_wire::trace_context::TraceContext;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::lock_state::{FollowUp, LockState};
use super::retry_budget::RetryBudget;
use crate::error::Error;

mod describe;

#[cfg(feature = "opentelemetry")]
pub(crate) use describe::name;
pub(crate) use describe::{KeepTrying, describe, has_effect};

/// The result that the caller gets.
pub(crate) type Answer = Result<Answered, Error>;

/// The cell's answer, and the session in which it was given.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) outcome: v1::outcome::Outcome,
    pub(crate) session: u64,
}

/// The first and the longest wait before a refused call is sent again. The wait doubles each time, and half of it is
/// random.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));
/// The cell gets up to this much less time than the call has left, so that the cell's own error still arrives in
/// time.
const ANSWER_MARGIN: Duration = Duration::from_millis(250);
/// The shortest wait between two tries of a call that no caller waits for any more.
const KEEP_TRYING_BACKOFF: Duration = Duration::from_secs(1);
/// The time limit of a call that goes on until it is answered. Adding the longest `Duration` to a clock's time would
/// overflow.
pub(crate) const FOREVER: Duration = Duration::from_secs(86_400 * 365);

/// A call as its caller made it.
pub(crate) struct Call {
    pub(crate) operation: v1::Operation,
    /// The size of the encoded operation, in bytes.
    pub(crate) size: usize,
    /// Whether it changes anything. If not, errors never say that the call may have been executed.
    pub(crate) has_effect: bool,
    pub(crate) deadline: Instant,
    /// The time between the caller's start and the deadline, for the error text.
    pub(crate) allowed: Duration,
    /// The state of the handle through which the call is made. Such a call belongs to the handle's session alone
    /// (guarantee H-6), and the state is updated before the caller gets the answer.
    pub(crate) lock_state: Option<Arc<LockState>>,
    /// The session to which it belongs; none: any.
    pub(crate) session: Option<u64>,
    /// Whether the task goes on with the call after its caller has given up.
    pub(crate) keep_trying: KeepTrying,
    /// Its place in a trace.
    pub(crate) trace: Option<TraceContext>,
    pub(crate) reply: Reply,
}

impl Call {
    /// See [`Reply::send`].
    pub(crate) fn answer(self, answer: Answer) -> Option<Answered> {
        match (self.reply, self.operation.operation) {
            (Reply::Router(caller), Some(operation))
                if answer.as_ref().is_err_and(|error| error.wrong_cell().is_some()) =>
            {
                let _ = caller.send(Err(Box::new(Misdirected { operation, deadline: self.deadline })));
                None
            }
            (mut reply, _) => reply.send(answer),
        }
    }
}

/// A call that was refused because it belongs to another cell.
pub(crate) struct Misdirected {
    pub(crate) operation: v1::operation::Operation,
    pub(crate) deadline: Instant,
}

/// Who waits for a call.
pub(crate) enum Reply {
    Caller(oneshot::Sender<Answer>),
    /// A caller that gets a misdirected call back, and so needs no copy of it.
    Router(oneshot::Sender<Result<Answer, Box<Misdirected>>>),
    /// Callers that only want to know when the call is over. The task then drops these senders.
    Waiters(#[expect(dead_code, reason = "to be dropped is all they are for")] Vec<oneshot::Sender<()>>),
    Nobody,
}

impl Reply {
    /// Whether the caller has stopped waiting. A call that never had a caller still has to be made.
    fn is_closed(&self) -> bool {
        match self {
            Self::Caller(caller) => caller.is_closed(),
            Self::Router(caller) => caller.is_closed(),
            Self::Waiters(_) | Self::Nobody => false,
        }
    }

    /// Gives the caller the answer. Returns the answer if nobody took it and it is not an error.
    fn send(&mut self, answer: Answer) -> Option<Answered> {
        match std::mem::replace(self, Self::Nobody) {
            Self::Caller(caller) => caller.send(answer).err()?.ok(),
            Self::Router(caller) => caller.send(Ok(answer)).err()?.ok()?.ok(),
            Self::Waiters(_) => None,
            Self::Nobody => answer.ok(),
        }
    }
}

/// What happens to a call at the moment.
enum Stage {
    /// It waits to be sent.
    ToSend,
    /// It was sent on the current connection.
    Sent,
    /// The cell refused it for now. It will be sent again later.
    BackingOff,
    /// The cell said that the session is over, and that it did not execute the call.
    Refused,
}

struct Pending {
    call: Call,
    stage: Stage,
    /// How often it was sent.
    sent: u32,
    /// How many of the copies that were sent may have been executed.
    uncertain_copies: u32,
    last_failure: Option<String>,
}

impl Pending {
    fn new(call: Call) -> Self {
        Self { call, stage: Stage::ToSend, sent: 0, uncertain_copies: 0, last_failure: None }
    }

    fn is_uncertain(&self) -> bool {
        self.call.has_effect && self.uncertain_copies > 0
    }

    /// Whether the task goes on with the call after its caller got an error.
    fn keeps_trying(&self) -> bool {
        match self.call.keep_trying {
            KeepTrying::No => false,
            KeepTrying::OnceSent => self.uncertain_copies > 0,
            KeepTrying::Always => true,
        }
    }

    /// The error for a caller whose deadline has passed.
    fn time_out(&mut self, why: &str) -> Error {
        let asked = describe(&self.call.operation);
        let seconds = self.call.allowed.as_secs_f64();
        let mut message = match self.sent {
            0 => format!("{asked} was not sent within {seconds} s"),
            1 => format!("no answer to {asked} within {seconds} s"),
            times => format!("no answer to {asked} within {seconds} s, sent {times} times"),
        };
        for more in [self.last_failure.as_deref().unwrap_or_default(), why] {
            if !more.is_empty() {
                message = format!("{message}; {more}");
            }
        }
        Error::DeadlineExceeded { message, may_have_been_done: self.is_uncertain() }
    }
}

/// All calls of a client that are not finished.
#[derive(Default)]
pub(crate) struct Calls {
    /// The session to which the numbers belong; 0: none.
    session: u64,
    /// All calls numbered up to this are finished.
    confirmed: u64,
    /// The calls from `confirmed + 1` on; `None`: finished.
    window: VecDeque<Option<Pending>>,
    /// Calls that have no number yet, oldest first.
    unnumbered: VecDeque<Pending>,
    /// The numbers of calls to send again.
    to_resend: VecDeque<u64>,
    backing_off: BinaryHeap<Reverse<(Instant, u64)>>,
    /// Calls that were certainly not executed, and the time at which to make each again, with another number.
    to_renumber: Vec<(Instant, Call)>,
    /// How many calls in the window are sent and unanswered.
    awaited: usize,
    /// The earliest deadline of a call, or a time before it.
    earliest: Option<Instant>,
    /// How many places in the queue finished calls no longer need and have not given back yet.
    released: usize,
    refused: bool,
    /// Handles whose opener stopped waiting. The task must close them.
    unclaimed_handles: Vec<u64>,
    /// Calls that became necessary because an answer changed a handle's lock state.
    follow_ups: Vec<FollowUp>,
}

impl Calls {
    /// Adds a call.
    pub(crate) fn submit(&mut self, call: Call) {
        if let Some(session) = call.session.filter(|session| *session != self.session) {
            self.released += 1;
            return self.finish(Pending::new(call), Err(Error::session_over(session)));
        }
        self.earliest = Some(self.earliest.map_or(call.deadline, |earliest| earliest.min(call.deadline)));
        self.unnumbered.push_back(Pending::new(call));
    }

    /// To be called when the session opens: calls belong to it from now on.
    pub(crate) fn session_opened(&mut self, session: u64) {
        self.session = session;
    }

    /// Takes out the handles that nobody waits for any more.
    pub(crate) fn take_unclaimed_handles(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.unclaimed_handles)
    }

    /// Takes out the calls that answers made necessary.
    pub(crate) fn take_follow_ups(&mut self) -> Vec<FollowUp> {
        std::mem::take(&mut self.follow_ups)
    }

    fn finish(&mut self, pending: Pending, result: Result<v1::outcome::Outcome, Error>) {
        if let Some(lock_state) = &pending.call.lock_state {
            let follow_up = lock_state.answered(&pending.call.operation, &result);
            self.follow_ups.extend(follow_up.map(|operation| (lock_state.clone(), operation)));
        }
        let session = self.session;
        let answer = result.map(|outcome| Answered { outcome, session });
        // An answer that no caller takes matters only if it opened a handle, which nobody would close.
        if let Some(Answered { outcome: v1::outcome::Outcome::NodeOpened(opened), .. }) =
            pending.call.answer(answer)
        {
            self.unclaimed_handles.push(opened.handle);
        }
    }

    /// All calls numbered up to this are finished.
    pub(crate) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// Whether there is no unfinished call.
    pub(crate) fn is_empty(&self) -> bool {
        self.window.is_empty() && self.unnumbered.is_empty() && self.to_renumber.is_empty()
    }

    /// Whether an answer is due from the current connection.
    pub(crate) fn is_awaiting_answers(&self) -> bool {
        self.awaited > 0
    }

    /// Whether [`Calls::next_batch`] may have something.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.to_resend.is_empty() || !self.unnumbered.is_empty()
    }

    /// Whether the cell refused a call because the session is over.
    pub(crate) fn session_refused(&self) -> bool {
        self.refused
    }

    /// When [`Calls::tick`] is due next.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        let backoff_ends = self.backing_off.peek().map(|Reverse((at, _))| *at);
        let to_renumber = self.to_renumber.iter().map(|(at, _)| *at);
        self.earliest.into_iter().chain(backoff_ends).chain(to_renumber).min()
    }

    /// Takes out the number of places that finished calls no longer need.
    pub(crate) fn take_released(&mut self) -> usize {
        std::mem::take(&mut self.released)
    }

    /// The calls to send now: at most `most`, with at most `bytes` of operations. The first call always fits.
    pub(crate) fn next_batch(&mut self, now: Instant, most: usize, bytes: usize) -> Vec<v1::SessionCall> {
        let mut batch = Vec::with_capacity(most.min(self.to_resend.len() + self.unnumbered.len()));
        let mut left = bytes;
        while batch.len() < most {
            let Some(number) = self.next_to_send(batch.is_empty(), left) else {
                break;
            };
            let Some(pending) = self.pending(number) else {
                continue;
            };
            pending.stage = Stage::Sent;
            pending.sent += 1;
            pending.uncertain_copies += 1;
            left = left.saturating_sub(pending.call.size);
            let left = pending
                .call
                .deadline
                .saturating_duration_since(now)
                .min(DEFAULT_DEADLINE.max(pending.call.allowed));
            let deadline_ms = deadline_for_cell(left);
            let operation = Some(pending.call.operation.clone());
            let traceparent = pending.call.trace.map(|trace| trace.to_string()).unwrap_or_default();
            batch.push(v1::SessionCall { number, deadline_ms, operation, traceparent });
            self.awaited += 1;
        }
        batch
    }

    /// The number of the next call to send if it fits into `left` bytes; the first one always fits.
    fn next_to_send(&mut self, first: bool, left: usize) -> Option<u64> {
        while let Some(&number) = self.to_resend.front() {
            match self.pending(number) {
                Some(pending) if !matches!(pending.stage, Stage::ToSend) => {}
                Some(pending) if !first && pending.call.size > left => return None,
                Some(_) => {
                    self.to_resend.pop_front();
                    return Some(number);
                }
                None => {}
            }
            self.to_resend.pop_front();
        }
        while let Some(next) = self.unnumbered.front() {
            if next.call.reply.is_closed() && next.call.keep_trying != KeepTrying::Always {
                // The caller gave up before anything was sent, so the call need not be made.
                let pending = self.unnumbered.pop_front()?;
                self.released += 1;
                self.finish(pending, Err(Error::closed(false)));
                continue;
            }
            if !first && next.call.size > left {
                return None;
            }
            let next = self.unnumbered.pop_front();
            self.window.push_back(next);
            return Some(self.confirmed + self.window.len() as u64);
        }
        None
    }

    fn index(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.confirmed + 1)?).ok()
    }

    fn pending(&mut self, number: u64) -> Option<&mut Pending> {
        let index = self.index(number)?;
        self.window.get_mut(index)?.as_mut()
    }

    fn take(&mut self, number: u64) -> Option<Pending> {
        let index = self.index(number)?;
        let pending = self.window.get_mut(index)?.take()?;
        if matches!(pending.stage, Stage::Sent) {
            self.awaited -= 1;
        }
        Some(pending)
    }

    /// Raises `confirmed` over the finished calls at the front of the window.
    fn confirm(&mut self) {
        while let Some(None) = self.window.front() {
            self.window.pop_front();
            self.confirmed += 1;
            self.released += 1;
        }
    }

    /// Takes the answers of one message. Answers to calls that are already finished are ignored.
    pub(crate) fn answered(
        &mut self,
        answers: Vec<v1::Answer>,
        now: Instant,
        budget: &mut RetryBudget,
        random: &mut StdRng,
    ) {
        for v1::Answer { number, outcome } in answers {
            match outcome.and_then(|outcome| outcome.outcome) {
                Some(v1::outcome::Outcome::Failure(failure)) => {
                    self.failed(number, failure, now, budget, random);
                }
                Some(outcome) => {
                    let Some(pending) = self.take(number) else {
                        continue;
                    };
                    budget.earn();
                    self.finish(pending, Ok(outcome));
                }
                None => {
                    let Some(pending) = self.take(number) else {
                        continue;
                    };
                    let error = Error::unexpected(&describe(&pending.call.operation));
                    self.finish(pending, Err(error));
                }
            }
        }
        self.confirm();
    }

    fn failed(
        &mut self,
        number: u64,
        failure: v1::Failure,
        now: Instant,
        budget: &mut RetryBudget,
        random: &mut StdRng,
    ) {
        let Some(pending) = self.pending(number) else {
            return;
        };
        if !failure.may_have_been_done {
            pending.uncertain_copies = pending.uncertain_copies.saturating_sub(1);
        }
        let transient = is_transient(failure.code());
        let mut backoff = retry_backoff(pending.sent, failure.retry_after_ms, random);
        let stage = match failure.code() {
            Code::SessionExpired => Stage::Refused,
            Code::Overloaded | Code::Unavailable if budget.take(now) => Stage::BackingOff,
            // A full disk may have room again.
            code if (transient || code == Code::NoSpace) && pending.keeps_trying() => {
                let error = Error::from_failure(failure.clone(), pending.is_uncertain());
                // The caller gets the error, and the task tries again.
                let _ = pending.call.reply.send(Err(error));
                pending.call.deadline = now + FOREVER;
                backoff = backoff.max(KEEP_TRYING_BACKOFF);
                if pending.uncertain_copies == 0 {
                    return self.retry_with_new_number(number, now + backoff);
                }
                Stage::BackingOff
            }
            _ => {
                let Some(pending) = self.take(number) else { return };
                let error = Error::from_failure(failure, pending.is_uncertain());
                return self.finish(pending, Err(error));
            }
        };
        let was_sent = matches!(pending.stage, Stage::Sent);
        pending.last_failure = Some(format!("the last answer was: {}", failure.message));
        let backs_off = matches!(stage, Stage::BackingOff);
        pending.stage = stage;
        self.refused |= !backs_off;
        self.backing_off.extend(backs_off.then_some(Reverse((now + backoff, number))));
        self.awaited -= usize::from(was_sent);
    }

    /// Gives up the call's number, so that the window can move on until the call is made again.
    fn retry_with_new_number(&mut self, number: u64, until: Instant) {
        if let Some(pending) = self.take(number) {
            self.to_renumber.push((until, pending.call));
        }
    }

    /// Takes out the calls that are to be made again now. They have no place in the queue.
    pub(crate) fn take_due_retries(&mut self, now: Instant) -> Vec<Call> {
        let due = self.to_renumber.extract_if(.., |(at, _)| *at <= now);
        due.map(|(_, call)| call).collect()
    }

    /// Sends calls again whose backoff has ended, and gives up those whose deadline has passed. `why` describes what
    /// the client knows of the cell's problem.
    pub(crate) fn tick(&mut self, now: Instant, why: impl FnOnce() -> String) {
        while self.backing_off.peek().is_some_and(|Reverse((at, _))| *at <= now) {
            self.end_next_backoff();
        }
        if self.earliest.is_some_and(|earliest| earliest <= now) {
            self.give_up(now, &why());
        }
    }

    /// Sends all refused calls again now.
    pub(crate) fn end_backoffs(&mut self) {
        while !self.backing_off.is_empty() {
            self.end_next_backoff();
        }
    }

    fn end_next_backoff(&mut self) {
        let Some(Reverse((_, number))) = self.backing_off.pop() else {
            return;
        };
        if let Some(pending) = self.pending(number)
            && matches!(pending.stage, Stage::BackingOff)
        {
            pending.stage = Stage::ToSend;
            self.to_resend.push_back(number);
        }
    }

    fn give_up(&mut self, now: Instant, why: &str) {
        let mut over = Vec::new();
        for slot in &mut self.window {
            let Some(pending) = slot.as_mut().filter(|pending| pending.call.deadline <= now) else {
                continue;
            };
            let error = pending.time_out(why);
            if pending.keeps_trying() {
                let _ = pending.call.reply.send(Err(error));
                pending.call.deadline = now + FOREVER;
            } else if let Some(pending) = slot.take() {
                self.awaited -= usize::from(matches!(pending.stage, Stage::Sent));
                over.push((pending, error));
            }
        }
        for mut pending in std::mem::take(&mut self.unnumbered) {
            if pending.call.deadline > now {
                self.unnumbered.push_back(pending);
                continue;
            }
            let error = pending.time_out(why);
            if pending.keeps_trying() {
                let _ = pending.call.reply.send(Err(error));
                pending.call.deadline = now + FOREVER;
                self.unnumbered.push_back(pending);
            } else {
                self.released += 1;
                over.push((pending, error));
            }
        }
        over.into_iter().for_each(|(pending, error)| self.finish(pending, Err(error)));
        let all = self.window.iter().flatten().chain(&self.unnumbered);
        self.earliest = all.map(|pending| pending.call.deadline).min();
        self.confirm();
    }

    /// To be called when the connection is lost. What was sent on it is sent again, in the order of the numbers.
    pub(crate) fn connection_lost(&mut self) {
        self.awaited = 0;
        self.to_resend.clear();
        for (index, slot) in self.window.iter_mut().enumerate() {
            let Some(pending) = slot else { continue };
            if matches!(pending.stage, Stage::Sent | Stage::ToSend) {
                pending.stage = Stage::ToSend;
                self.to_resend.push_back(self.confirmed + 1 + index as u64);
            }
        }
    }

    /// To be called when the session is over. Calls that were certainly not executed wait for the next session, where
    /// they get new numbers. Calls that may have been executed fail.
    pub(crate) fn session_lost(&mut self, message: &str) {
        let mut moved = VecDeque::with_capacity(self.window.len());
        for pending in std::mem::take(&mut self.window) {
            let Some(mut pending) = pending else {
                self.released += 1;
                continue;
            };
            let bound = pending.call.session.is_some();
            let is_uncertain = pending.is_uncertain();
            if !bound && !is_uncertain && !matches!(pending.call.reply, Reply::Nobody) {
                pending.stage = Stage::ToSend;
                pending.uncertain_copies = 0;
                moved.push_back(pending);
                continue;
            }
            self.released += 1;
            let error = expired(message, is_uncertain.then_some(&pending.call.operation));
            self.finish(pending, Err(error));
        }
        moved.append(&mut self.unnumbered);
        for pending in moved {
            if pending.call.session.is_none() {
                self.unnumbered.push_back(pending);
                continue;
            }
            self.released += 1;
            self.finish(pending, Err(expired(message, None)));
        }
        (self.confirmed, self.session) = (0, 0);
        (self.unclaimed_handles, self.follow_ups) = (Vec::new(), Vec::new());
        // These calls were to undo something, and the end of the session has undone it.
        self.to_renumber.clear();
        self.awaited = 0;
        self.refused = false;
        self.to_resend.clear();
        self.backing_off.clear();
    }

    /// Fails all calls. `error` is called with whether the call may have been executed.
    pub(crate) fn fail_all(&mut self, error: impl Fn(bool) -> Error) {
        self.released += self.window.len() + self.unnumbered.len();
        let numbered = std::mem::take(&mut self.window).into_iter().flatten();
        for pending in numbered.chain(std::mem::take(&mut self.unnumbered)) {
            let is_uncertain = pending.is_uncertain();
            self.finish(pending, Err(error(is_uncertain)));
        }
        self.session_lost("");
    }
}

/// The time that the cell gets for a call, in milliseconds: a little less than the call has left.
pub(crate) fn deadline_for_cell(left: Duration) -> u32 {
    u32::try_from((left - answer_margin(left)).as_millis()).unwrap_or(u32::MAX).max(1)
}

pub(crate) fn answer_margin(left: Duration) -> Duration {
    (left / 10).min(ANSWER_MARGIN)
}

fn retry_backoff(tries: u32, retry_after_ms: u32, random: &mut StdRng) -> Duration {
    let backoff = RETRY_BACKOFF.0.saturating_mul(1 << tries.min(8)).min(RETRY_BACKOFF.1);
    let jittered = backoff.mul_f64(random.random_range(0.5..1.0));
    jittered.max(Duration::from_millis(retry_after_ms.into()))
}

/// The error for a call whose session is over. `sent`: the operation, if it was sent and has no answer.
fn expired(message: &str, sent: Option<&v1::Operation>) -> Error {
    let message = match sent {
        Some(operation) => format!(
            "{message}; {} was sent and may have been done: check before you do it again",
            describe(operation)
        ),
        None => message.to_owned(),
    };
    Error::SessionExpired { message, may_have_been_done: sent.is_some() }
}

/// Whether the refusal depends on the replica's present state, so that another replica, or a later call, may succeed.
pub(crate) fn is_transient(code: Code) -> bool {
    matches!(code, Code::Overloaded | Code::Unavailable | Code::DeadlineExceeded | Code::Internal)
}

#[cfg(test)]
mod tests;
