//! Sends the calls of etcd's and Consul's clients to the cell, and finds their replies (guarantees V-2, U-1).
//!
//! Calls are numbered, so the cell sends them again when the leader changes, and the state does each once. The reply is
//! not the outcome that the leader returns: this replica computes it when it applies the call. So a client that has its
//! reply finds its write here even by a stale read.
//!
//! Renewals have two protections. Writes cannot take their places. And if this replica is slow to apply one, the leader's outcome
//! answers it, so that a lock does not depend on the disk of one follower.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_cell::ProposeError;
use bramah_cell::internal::{Responses, submit};
use bramah_machine::internal::Reply;
use bramah_machine::keyspace::Origin;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::Front;
use super::numbered_calls::{NumberedCalls, Unsent};
use super::observer::Observer;

/// How long a call may take, as in etcd.
pub const CALL_LIMIT: Duration = Duration::from_secs(7);

/// How long a renewal waits for this replica to apply it before the leader's outcome is used.
const LOCAL_REPLY_LIMIT: Duration = Duration::from_millis(100);

/// What a protocol keeps of a call until it is answered.
pub trait Pending: Send + 'static {
    /// What the state machine makes of a call.
    type Applied: Send;
    /// Why a call has no such result, in the words of the protocol.
    type Failure: Clone + Send;

    /// How many writes may wait for their replies. Half as many renewals may wait besides. All protocols together must leave
    /// room in the queue of the cell.
    const MAX_WRITES: usize;

    fn overloaded() -> Self::Failure;
    fn timed_out() -> Self::Failure;
    fn not_proposed(error: &ProposeError) -> Self::Failure;

    /// The result of a renewal, if the leader's reply tells it.
    fn renewed(&self, reply: &Reply) -> Option<Self::Applied>;

    /// Writes the audit log, even if the caller has gone away.
    fn report(self, observer: &Observer, applied: &Self::Applied);
}

/// Which calls share a limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    Write,
    Renewal,
    /// The replica's own calls have no limit. There are few, and they end sessions however busy the replica is.
    Upkeep,
}

/// Whether a call may be submitted together with others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Batching {
    Shared,
    Alone,
}

/// The result of applying a call, or why there is none.
pub type Delivered<P> = Result<<P as Pending>::Applied, <P as Pending>::Failure>;

pub struct Writer<P: Pending> {
    front: Arc<Front>,
    sender: u64,
    calls: Mutex<Calls<P>>,
    /// Tells the task that sends calls that there are some.
    unsent: Notify,
    failures: AtomicU64,
}

struct Calls<P: Pending> {
    numbered: NumberedCalls<Waiting<P>>,
    by_lane: [usize; 3],
}

struct Waiting<P: Pending> {
    reply: oneshot::Sender<Delivered<P>>,
    sent: Instant,
    lane: Lane,
    pending: P,
    of_leader: Option<Box<P::Applied>>,
}

impl<P: Pending> Calls<P> {
    fn take(&mut self, number: u64) -> Option<Waiting<P>> {
        self.numbered.take(number).inspect(|waiting| self.by_lane[waiting.lane as usize] -= 1)
    }
}

impl<P: Pending> Writer<P> {
    pub fn new(front: Arc<Front>, sender: u64) -> Arc<Self> {
        let calls = Mutex::new(Calls { numbered: NumberedCalls::default(), by_lane: [0; 3] });
        Arc::new(Writer { front, sender, calls, unsent: Notify::new(), failures: AtomicU64::new(0) })
    }

    pub fn front(&self) -> &Front {
        &self.front
    }

    /// Has the cell do a call, whether or not anybody waits for the reply.
    pub fn send(
        self: &Arc<Self>,
        pending: P,
        lane: Lane,
        batching: Batching,
        encode: impl FnOnce(Origin) -> Result<Vec<u8>, P::Failure>,
    ) -> Result<oneshot::Receiver<Delivered<P>>, P::Failure> {
        let limit = match lane {
            Lane::Write => P::MAX_WRITES,
            Lane::Renewal => P::MAX_WRITES / 2,
            Lane::Upkeep => usize::MAX,
        };
        let mut calls = self.calls.lock();
        if calls.by_lane[lane as usize] >= limit {
            return Err(P::overloaded());
        }
        let encoded = encode(calls.numbered.origin(self.sender))?;
        let (reply, awaited) = oneshot::channel();
        let waiting = Waiting { reply, sent: Instant::now(), lane, pending, of_leader: None };
        let earlier = (batching == Batching::Alone).then(|| calls.numbered.take_unsent());
        let (full, is_first) = calls.numbered.push(&encoded, waiting);
        let own = (batching == Batching::Alone).then(|| calls.numbered.take_unsent());
        calls.by_lane[lane as usize] += 1;
        drop(calls);
        if is_first {
            self.unsent.notify_one();
        }
        if let Some(earlier) = earlier.or(full) {
            self.submit(earlier);
        }
        if let Some(own) = own {
            self.submit(own);
        }
        Ok(awaited)
    }

    /// Submits the calls that arrive together, once the connections that are ready on this thread have had their turn.
    /// It may overtake a full submission of another thread, because the state admits numbers in any order.
    pub async fn submit_calls(self: Arc<Self>) {
        loop {
            self.unsent.notified().await;
            tokio::task::yield_now().await;
            let unsent = self.calls.lock().numbered.take_unsent();
            self.submit(unsent);
        }
    }

    fn submit(self: &Arc<Self>, (requests, numbers): Unsent) {
        if requests.is_empty() {
            return;
        }
        let writer = Arc::clone(self);
        // Shortly before the calls time out, so that the cell can still say that it has done nothing.
        let deadline = Instant::now() + CALL_LIMIT - Duration::from_millis(250);
        let done = move |outcomes: Result<_, _>| match outcomes {
            Ok(outcomes) => writer.note_renewals(numbers, outcomes),
            Err(error) => writer.fail(numbers, &P::not_proposed(&error)),
        };
        submit(&self.front.cell, requests, deadline, Box::new(done));
    }

    /// Fails those of these calls that still wait.
    fn fail(&self, numbers: Range<u64>, failure: &P::Failure) {
        let mut calls = self.calls.lock();
        for waiting in numbers.filter_map(|number| calls.take(number)) {
            self.failures.fetch_add(1, Relaxed);
            let _ = waiting.reply.send(Err(failure.clone()));
        }
    }

    fn note_renewals(&self, numbers: Range<u64>, outcomes: Responses) {
        // This runs on the consensus thread, which takes the lock only if there is a renewal.
        let mut calls = None;
        for (number, outcome) in numbers.zip(&outcomes.list) {
            if let Ok(reply) = outcome
                && !matches!(reply, Reply::Plain(bramah_machine::Answer::Done))
                && let Some(waiting) = calls.get_or_insert_with(|| self.calls.lock()).numbered.get_mut(number)
            {
                waiting.of_leader = waiting.pending.renewed(reply).map(Box::new);
            }
        }
    }

    /// Answers the calls that this replica has applied.
    pub fn deliver(&self, replies: Vec<(u64, P::Applied)>) {
        let mut calls = self.calls.lock();
        let mut answered = Vec::with_capacity(replies.len());
        answered.extend(replies.into_iter().filter_map(|(number, it)| Some((calls.take(number)?, it))));
        // New calls and the consensus thread need the lock, and must not wait for logging or wake-ups.
        drop(calls);
        // The upkeep must not wait because of its own latency.
        if let Some((oldest, _)) = answered.iter().find(|(call, _)| call.lane != Lane::Upkeep) {
            self.front.admission.congestion.note_answer(oldest.sent.elapsed());
        }
        for (Waiting { reply, pending, .. }, applied) in answered {
            pending.report(&self.front.observer, &applied);
            let _ = reply.send(Ok(applied));
        }
    }

    /// Answers late renewals by the leader's outcome, and fails the calls that are overdue. The leader may have done one whose entry
    /// never arrives here, or arrives within a snapshot.
    pub fn settle_late_calls(&self) {
        let now = Instant::now();
        let mut calls = self.calls.lock();
        let late = calls.numbered.overdue(|call| now - call.sent >= LOCAL_REPLY_LIMIT);
        let renewed = late
            .filter_map(|number| Some((number, *calls.numbered.get_mut(number)?.of_leader.take()?)))
            .collect();
        let overdue = calls.numbered.overdue(|call| now - call.sent >= CALL_LIMIT);
        drop(calls);
        self.deliver(renewed);
        self.fail(overdue, &P::timed_out());
    }

    /// How many calls the cell could not take, or did not answer in time.
    pub fn failures(&self) -> u64 {
        self.failures.load(Relaxed)
    }

    pub fn under_way(&self) -> usize {
        self.calls.lock().by_lane.iter().sum()
    }
}
