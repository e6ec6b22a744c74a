//! Sends calls of the keyspace to the cell, and finds their replies.
//!
//! Calls are numbered, so the cell sends them again when the leader changes, and the state does each once. The reply is
//! not the outcome that the leader returns: this replica computes it when it applies the call. So a client that has its
//! reply finds its write here even by a serializable read, as with etcd. The exception is a renewal that this replica is slow to
//! apply: the leader's outcome answers it, so that a lease does not depend on the disk of one follower.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_cell::internal::{Responses, submit};
use bramah_etcd::Status;
use bramah_machine::internal::Renewal;
use bramah_machine::keyspace::{Applied, Call, Error, MAX_CALL_BYTES, Operation, Reply};
use bramah_machine::{Command, HISTORY_VERSION, Identity, Request, State};
use bramah_server_front::calls::Front;
use bramah_server_front::etcd::CALL_LIMIT;
use bramah_server_front::numbered_calls::{NumberedCalls, Unsent};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::audit::Audited;
use crate::caller::Caller;
use crate::messages::failures;

/// How many writes may wait for their replies, and how many keep-alives, so that neither can crowd out the other.
/// Together they leave room in the queue of the cell for its other clients.
const MAX_WRITES: usize = 32_768;
const MAX_RENEWALS: usize = 16_384;

/// How long a renewal waits for this replica to apply it before the leader's outcome is used.
const LOCAL_REPLY_LIMIT: Duration = Duration::from_millis(100);

/// The result of applying a call, or why there is none.
type Delivered = Result<Result<Applied, Error>, Status>;

/// A call that is under way.
pub(crate) struct Sent {
    pub(crate) reply: oneshot::Receiver<Delivered>,
    /// For sending it again.
    pub(crate) call: Box<Call>,
}

pub(crate) struct Writer {
    front: Arc<Front>,
    sender: u64,
    calls: Mutex<Calls>,
    /// Tells the task that sends calls that there are some.
    unsent: Notify,
    failures: AtomicU64,
}

#[derive(Default)]
struct Calls {
    numbered: NumberedCalls<Waiting>,
    writes: usize,
    renewals: usize,
}

struct Waiting {
    reply: oneshot::Sender<Delivered>,
    deadline: Instant,
    is_renewal: bool,
    is_upkeep: bool,
    /// The time to live and the revision in the leader's outcome of a renewal.
    renewed: Option<(i64, i64)>,
    audited: Option<Box<Audited>>,
}

impl Calls {
    fn count_of(&mut self, is_renewal: bool) -> &mut usize {
        if is_renewal { &mut self.renewals } else { &mut self.writes }
    }

    fn take(&mut self, number: u64) -> Option<Waiting> {
        self.numbered.take(number).inspect(|waiting| *self.count_of(waiting.is_renewal) -= 1)
    }
}

impl Writer {
    pub(crate) fn new(front: Arc<Front>, sender: u64) -> Arc<Writer> {
        let (calls, unsent, failures) = Default::default();
        Arc::new(Writer { front, sender, calls, unsent, failures })
    }

    /// Has the cell do an operation, whether or not anybody waits for the reply. The cell must have a keyspace.
    pub(crate) fn send(self: &Arc<Self>, caller: &Caller, operation: Operation) -> Result<Sent, Status> {
        let is_renewal = matches!(operation, Operation::Renew(_));
        let is_upkeep = matches!(operation, Operation::Upkeep { .. });
        let limit = match operation {
            Operation::Renew(_) => MAX_RENEWALS,
            // There are only a few at a time, and they end leases however busy the replica is.
            Operation::Upkeep { .. } => usize::MAX,
            _ => MAX_WRITES,
        };
        let audited = if is_renewal { None } else { Audited::of(&self.front.observer, caller, &operation) };
        let version = || self.front.cell.read(State::version);
        let conditions = caller.identity.conditions(version);
        let mut calls = self.calls.lock();
        if *calls.count_of(is_renewal) >= limit {
            return Err(Error::TooManyRequests.into());
        }
        let origin = calls.numbered.origin(self.sender);
        let command = Command::Keyspace(Box::new(Call { origin, token: caller.token.clone(), operation }));
        let request =
            Request { identity: Identity::sessionless(caller.identity.principal.clone(), None), command };
        let encoded = request.encode_with(&conditions).map_err(|_| Error::TooLarge)?;
        if encoded.len() > MAX_CALL_BYTES && version() < HISTORY_VERSION {
            return Err(Error::TooLarge.into());
        }
        let ((reply, awaited), deadline) = (oneshot::channel(), Instant::now() + CALL_LIMIT);
        let waiting = Waiting { reply, deadline, is_renewal, is_upkeep, renewed: None, audited };
        let (full, is_first) = calls.numbered.push(&encoded, waiting);
        if is_first {
            self.unsent.notify_one();
        }
        *calls.count_of(is_renewal) += 1;
        drop(calls);
        if let Some(full) = full {
            self.submit(full);
        }
        let Command::Keyspace(call) = request.command else { unreachable!("it was made above") };
        Ok(Sent { reply: awaited, call })
    }

    /// Submits the calls that arrive together, once the connections that are ready on this thread have had their turn.
    /// It may overtake a full submission of another thread, because the state admits numbers in any order.
    pub(crate) async fn submit_calls(self: Arc<Self>) {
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
            Err(error) => writer.fail(&mut writer.calls.lock(), numbers, &failures::of_proposal(&error)),
        };
        submit(&self.front.cell, requests, deadline, Box::new(done));
    }

    /// Fails those of these calls that still wait.
    fn fail(&self, calls: &mut Calls, numbers: Range<u64>, status: &Status) {
        for waiting in numbers.filter_map(|number| calls.take(number)) {
            self.failures.fetch_add(1, Relaxed);
            let _ = waiting.reply.send(Err(status.clone()));
        }
    }

    fn note_renewals(&self, numbers: Range<u64>, outcomes: Responses) {
        let mut calls = None;
        for (number, outcome) in numbers.zip(outcomes.list) {
            if let Some(Renewal { ttl, revision, .. }) = outcome.as_ref().ok().and_then(Renewal::of)
                && let Some(waiting) = calls.get_or_insert_with(|| self.calls.lock()).numbered.get_mut(number)
            {
                waiting.renewed = Some((ttl, revision));
            }
        }
    }

    /// Answers the renewals that the leader has done and this replica is slow to apply.
    pub(crate) fn deliver_late_renewals(&self) {
        let late = Instant::now() + CALL_LIMIT - LOCAL_REPLY_LIMIT;
        let calls = self.calls.lock();
        let waiting = calls.numbered.iter().take_while(|(_, call)| call.deadline <= late);
        let replies = waiting.filter_map(|(number, call)| {
            let (ttl, revision) = call.renewed?;
            Some((number, Ok(Applied { revision, reply: Reply::Lease(ttl) })))
        });
        let replies = replies.collect();
        drop(calls);
        self.deliver(replies);
    }

    pub(crate) fn deliver(&self, replies: Vec<(u64, Result<Applied, Error>)>) {
        let mut calls = self.calls.lock();
        let answered: Vec<_> =
            replies.into_iter().map(|(number, result)| (calls.take(number), result)).collect();
        // New calls and the consensus thread need the lock, and must not wait for logging or wake-ups.
        drop(calls);
        // The upkeep must not wait because of its own latency.
        if let Some(oldest) = answered.iter().flat_map(|(waiting, _)| waiting).find(|call| !call.is_upkeep) {
            self.front.admission.congestion.note_answer((oldest.deadline - CALL_LIMIT).elapsed());
        }
        for (waiting, result) in answered {
            let Some(Waiting { reply, audited, .. }) = waiting else { continue };
            if let (Some(audited), Ok(applied)) = (audited, &result) {
                audited.report(&self.front.observer, applied);
            }
            let _ = reply.send(Ok(result));
        }
    }

    pub(crate) fn failures(&self) -> u64 {
        self.failures.load(Relaxed)
    }

    #[cfg(test)]
    pub(crate) fn under_way(&self) -> usize {
        self.calls.lock().numbered.iter().count()
    }

    /// Fails the calls that are overdue. The leader may have done one whose entry never arrives here, or arrives within a
    /// snapshot.
    pub(crate) fn expire(&self) {
        let (now, mut calls) = (Instant::now(), self.calls.lock());
        let overdue = calls.numbered.overdue(|call| call.deadline <= now);
        self.fail(&mut calls, overdue, &Status::TIMED_OUT);
    }
}
