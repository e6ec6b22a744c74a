//! The queue of calls and requests for the session's task. It is bounded, and wakes the task only if it was empty.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_wire::limits::{MAX_IN_FLIGHT_PER_SESSION, MAX_MESSAGE_BYTES};
use bramah_wire::v1;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use super::cache::protocol::CacheCommand;
use super::calls::{Answer, Call, KeepTrying, Misdirected, Reply, describe, has_effect};
use super::inbox::Inbox;
use super::lock_state::{FollowUp, LockState};
use super::runtime::Runtime;
use super::trace::CallTrace;
use super::watches::Interest;
use crate::error::Error;

/// An upper limit for the size of a message without its calls.
const MESSAGE_OVERHEAD: usize = 16 << 10;
/// The maximum number of bytes of operations in one message.
const MAX_BATCH_BYTES: usize = MAX_MESSAGE_BYTES - MESSAGE_OVERHEAD;
/// The size of a call without its operation: tags, lengths, number and deadline.
const CALL_OVERHEAD: usize = 32;
/// The size of a call's place in a trace.
const TRACE_BYTES: usize = 57;

pub(crate) struct Queue {
    /// The runtime of the client.
    pub(crate) runtime: Runtime,
    waiting: Mutex<Waiting>,
    wake: Notify,
    /// A call takes a place before it is queued. It gives the place back when its number leaves the session's window,
    /// or when the call ends without a number. So a window is never wider than this.
    places: Semaphore,
    last_watch: AtomicU64,
}

/// What the public types ask of the task besides calls. The queue does not limit these requests, because the number
/// of watches, handles and callers does.
pub(crate) enum TaskRequest {
    Watch {
        number: u64,
        interest: Interest,
        inbox: Arc<Inbox>,
    },
    Unwatch {
        number: u64,
    },
    /// Close a handle, and drop `closed` when that is done.
    CloseHandle {
        session: u64,
        handle: u64,
        closed: Option<oneshot::Sender<()>>,
    },
    /// Make a call that no caller waits for.
    Call(FollowUp),
    Cache(CacheCommand),
}

/// What the task has taken from the queue. The task keeps it, to use its memory again.
#[derive(Default)]
pub(crate) struct Drained {
    pub(crate) calls: Vec<Call>,
    pub(crate) requests: Vec<TaskRequest>,
}

#[derive(Default)]
struct Waiting {
    calls: Vec<Call>,
    requests: Vec<TaskRequest>,
    /// The client is closing, and takes no further calls.
    closing: bool,
}

impl Queue {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Self {
            runtime,
            waiting: Mutex::default(),
            wake: Notify::new(),
            places: Semaphore::new(MAX_IN_FLIGHT_PER_SESSION),
            last_watch: AtomicU64::new(0),
        }
    }

    /// Returns a number that no other watch of this client has had.
    pub(crate) fn next_watch(&self) -> u64 {
        self.last_watch.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Queues a request for the task.
    pub(crate) fn request(&self, request: TaskRequest) -> Result<(), Error> {
        let mut waiting = self.waiting.lock();
        if waiting.closing {
            return Err(Error::closed(false));
        }
        waiting.requests.push(request);
        drop(waiting);
        self.wake.notify_one();
        Ok(())
    }

    /// Makes a call and waits for its answer. Dropping the future gives up waiting, not the call. `lock_state` is
    /// that of the handle through which the call is made.
    pub(crate) async fn call(
        &self,
        operation: v1::operation::Operation,
        allowed: Duration,
        lock_state: Option<Arc<LockState>>,
    ) -> Answer {
        let (reply, answer) = oneshot::channel();
        let (trace, has_effect) = self.submit(operation, allowed, lock_state, Reply::Caller(reply)).await?;
        // The task drops a call unanswered only when its runtime is being shut down.
        let answer = answer.await.unwrap_or_else(|_| Err(Error::closed(has_effect)));
        trace.ended(&answer);
        answer
    }

    /// As [`Queue::call`], but gives the call back if it belongs to another cell.
    pub(crate) async fn call_if_local(
        &self,
        operation: v1::operation::Operation,
        allowed: Duration,
    ) -> Result<Answer, Box<Misdirected>> {
        let (reply, answer) = oneshot::channel();
        let (trace, has_effect) = match self.submit(operation, allowed, None, Reply::Router(reply)).await {
            Ok(submitted) => submitted,
            Err(error) => return Ok(Err(error)),
        };
        let answer = answer.await.unwrap_or_else(|_| Ok(Err(Error::closed(has_effect))))?;
        trace.ended(&answer);
        Ok(answer)
    }

    /// Queues a call. Returns its trace, and whether it changes anything.
    async fn submit(
        &self,
        operation: v1::operation::Operation,
        allowed: Duration,
        lock_state: Option<Arc<LockState>>,
        reply: Reply,
    ) -> Result<(CallTrace, bool), Error> {
        let has_effect = has_effect(&operation);
        let keep_trying = KeepTrying::of(&operation);
        let operation = v1::Operation { operation: Some(operation) };
        let trace = CallTrace::begin(&operation);
        let trace_bytes = trace.context.map_or(0, |_| TRACE_BYTES);
        let size = operation.encoded_len() + CALL_OVERHEAD + trace_bytes;
        if size > MAX_BATCH_BYTES {
            return Err(too_large(&operation, size));
        }
        let deadline = Instant::now() + allowed;
        self.take_place(&operation, deadline, allowed).await?;
        let session = lock_state.as_ref().map(|lock_state| lock_state.session);
        self.push(Call {
            operation,
            size,
            has_effect,
            deadline,
            allowed,
            lock_state,
            session,
            keep_trying,
            trace: trace.context,
            reply,
        })?;
        Ok((trace, has_effect))
    }

    /// Takes a place for a call; the session's task gives it back with [`Queue::release`].
    async fn take_place(
        &self,
        operation: &v1::Operation,
        deadline: Instant,
        allowed: Duration,
    ) -> Result<(), Error> {
        let place = match self.places.try_acquire() {
            Ok(place) => Ok(place),
            // Only a call that finds no free place needs a timer.
            Err(_) => {
                let acquiring = async { timeout_at(deadline, self.places.acquire()).await };
                self.runtime.run(acquiring).await.map_err(|_| no_place(operation, allowed))?
            }
        };
        place.map(|place| place.forget()).map_err(|_| Error::closed(false))
    }

    fn push(&self, call: Call) -> Result<(), Error> {
        let mut waiting = self.waiting.lock();
        if waiting.closing {
            return Err(Error::closed(false));
        }
        if let Some(lock_state) = &call.lock_state {
            lock_state.request_queued(&call.operation);
        }
        waiting.calls.push(call);
        if waiting.calls.len() == 1 && waiting.requests.is_empty() {
            drop(waiting);
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Moves what waits into `drained`, whose calls must be empty, and says whether the client is closing.
    pub(crate) fn drain(&self, drained: &mut Drained) -> bool {
        let mut waiting = self.waiting.lock();
        std::mem::swap(&mut waiting.calls, &mut drained.calls);
        drained.requests.append(&mut waiting.requests);
        waiting.closing
    }

    /// Takes a place for one of the task's own calls, if one is free.
    pub(crate) fn try_place(&self) -> bool {
        self.places.try_acquire().map(|place| place.forget()).is_ok()
    }

    /// Waits until something was added to the queue.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    pub(crate) fn release(&self, places: usize) {
        if places > 0 {
            self.places.add_permits(places);
        }
    }

    /// Refuses further calls and wakes the task, which ends the session.
    pub(crate) fn close(&self) {
        self.waiting.lock().closing = true;
        self.places.close();
        self.wake.notify_one();
    }
}

fn too_large(operation: &v1::Operation, size: usize) -> Error {
    let asked = describe(operation);
    Error::TooLarge {
        message: format!("{asked}: {size} bytes exceed the request size limit of {MAX_BATCH_BYTES}"),
    }
}

fn no_place(operation: &v1::Operation, allowed: Duration) -> Error {
    let message = format!(
        "{} was not sent within {} s: {MAX_IN_FLIGHT_PER_SESSION} calls of this client are waiting before \
         it; use more clients, or make fewer calls at once",
        describe(operation),
        allowed.as_secs_f64(),
    );
    Error::DeadlineExceeded { message, may_have_been_done: false }
}
