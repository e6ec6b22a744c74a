//! The stream of a session (guarantee S-3): it carries lists of numbered calls and of their answers, the
//! lease, and the events of watches.

mod replies;
mod completion_queue;
mod keep_alives;
mod notifications;
mod cache;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bramah_cell::spans::OpenSpan;
use bramah_cell::{Cell, Members, ProposeError, Requests};
use bramah_machine::{Identity, MAX_BATCH_REQUESTS, Principal, Request, SessionId};
use bramah_wire::limits::{MAX_CALLS_PER_MESSAGE, MAX_IN_FLIGHT_PER_SESSION};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use futures_util::Stream;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming};

use self::cache::CacheStream;
pub(super) use self::completion_queue::CompletionQueue;
pub(super) use self::keep_alives::KeepAlives;
use self::notifications::{MAX_WATCH_STATES, Notifier};
use self::replies::{Backlog, Outbox, Outgoing, Reader, replies};
use super::batcher::SUBMISSION_BYTES;
use super::calls::Front;
use super::leader_reports::NamedLeader;
use super::long_reads::LongReads;
use super::members::members;
use super::observer::{Observed, Observer};
use super::opening;
use super::pinned::PinnedStates;
use super::translate::{self, Caller, Read, Work};
use crate::audit::{Change, Sender};
use crate::metrics::{Arrival, RequestKind};

/// How long a client may take to send the first message.
const OPEN_LIMIT: Duration = Duration::from_millis(2_500);

/// How long the end of a session may take. It waits for the caches of its ephemeral nodes, even if the client does not.
const END_LIMIT: Duration = Duration::from_secs(10);

/// Maximum number of calls in flight on a stream. This is twice the client's own limit, because calls of its
/// previous stream may still be under way after a reconnect.
const MAX_IN_FLIGHT: usize = 2 * MAX_IN_FLIGHT_PER_SESSION;

/// Maximum number of unanswered KeepAlives on a stream; further ones are ignored. A client has one or two.
const MAX_KEEP_ALIVES: usize = 64;

/// If a client adds watches too fast, it is told to return after this many milliseconds.
const WATCHES_RETRY_AFTER_MS: u32 = 100;

/// Maximum number of long reads on a stream that are under way or whose answers the client has not taken.
/// Further ones wait, because their answers may be large.
const MAX_STREAM_LONG_READS: usize = 2;

/// What serving a stream needs.
pub(super) struct StreamContext {
    pub(super) front: Arc<Front>,
    pub(super) completions: CompletionQueue,
    pub(super) keep_alives: KeepAlives,
    /// Where the connection comes from.
    pub(super) address: Option<SocketAddr>,
}

/// Opens or resumes the session of a stream, and serves it in a task until one side ends it. The returned
/// stream carries what the task sends.
pub(super) async fn serve(
    context: StreamContext,
    principal: Result<Principal, v1::Failure>,
    mut requests: Streaming<v1::SessionRequest>,
) -> Result<impl Stream<Item = Result<v1::SessionReply, Status>> + Send, Status> {
    let first = tokio::time::timeout(OPEN_LIMIT, requests.message())
        .await
        .map_err(|_| Status::deadline_exceeded("the first message of a session's stream must be `open`"))??
        .ok_or_else(|| Status::invalid_argument("the first message of a session's stream must be `open`"))?;
    let (sender, receiver) = Outbox::new();
    let backlog: Arc<Backlog> = Arc::default();
    let head = match begin(&context, principal, &first, sender, &backlog).await {
        Ok((session, head)) => {
            session.start(first, &head, requests, context.front.stop.clone());
            head
        }
        Err(failure) => v1::SessionReply { ended: Some(failure), ..v1::SessionReply::default() },
    };
    Ok(replies(head, receiver, backlog))
}

async fn begin(
    context: &StreamContext,
    principal: Result<Principal, v1::Failure>,
    first: &v1::SessionRequest,
    out: Outbox,
    backlog: &Arc<Backlog>,
) -> Result<(Session, v1::SessionReply), v1::Failure> {
    let principal = principal?;
    context.front.refuse_if_stalled()?;
    let cell = context.front.cell.clone();
    let opening::Opened { id, mut head } =
        opening::open(&cell, &principal, first, Instant::now() + OPEN_LIMIT).await?;
    let sender = Sender {
        principal: principal.clone(),
        address: context.address,
        session: Some(id.0),
        over_http: false,
    };
    let (observer, sender) = (context.front.observer.clone(), Arc::new(sender));
    if first.open.as_ref().is_some_and(|open| open.session == 0) {
        observer.done(&sender, Change { operation: "open_session", ..Change::default() });
    }
    let notifier = Notifier::new(cell.clone(), id, principal, Arc::clone(backlog));
    head.handles = notifier.handles_with_locks();
    let (pinned, backlog) = (context.front.pinned.clone(), Arc::clone(backlog));
    let long_reads = StreamLongReads {
        all: context.front.long_reads.clone(),
        permits: Arc::new(Semaphore::new(MAX_STREAM_LONG_READS)),
    };
    let (completions, keep_alives) = (context.completions.clone(), context.keep_alives.clone());
    Ok((
        Session {
            cell,
            id,
            pinned,
            long_reads,
            completions,
            keep_alives,
            observer,
            sender,
            out,
            backlog,
            notifier,
            cache: CacheStream::default(),
        },
        head,
    ))
}

/// The task that serves one stream.
struct Session {
    cell: Cell,
    id: SessionId,
    pinned: PinnedStates,
    long_reads: StreamLongReads,
    completions: CompletionQueue,
    keep_alives: KeepAlives,
    observer: Observer,
    /// The client, as the observer reports it.
    sender: Arc<Sender>,
    out: Outbox,
    backlog: Arc<Backlog>,
    notifier: Notifier,
    cache: CacheStream,
}

/// What long reads of a stream need.
#[derive(Clone)]
struct StreamLongReads {
    all: LongReads,
    permits: Arc<Semaphore>,
}

/// A call that has to be answered.
#[derive(Clone, Copy, Debug)]
struct Call {
    number: u64,
    kind: RequestKind,
}

/// A read with its deadline.
struct PendingRead {
    call: Call,
    deadline: Instant,
    read: Read,
    /// Ends when the state that the read needs is here, or with a long read.
    _span: Option<OpenSpan>,
}

/// The writes in one message that have the same deadline.
#[derive(Default)]
struct Writes {
    calls: Vec<Call>,
    requests: Requests,
    observed: Vec<Observed>,
    deadline_ms: u32,
}

impl Session {
    /// Processes the first message, and the others in a task. That task is much of what an idle session costs, so it keeps
    /// no second copy of anything.
    fn start(
        mut self,
        first: v1::SessionRequest,
        first_reply: &v1::SessionReply,
        mut requests: Streaming<v1::SessionRequest>,
        stop: watch::Receiver<bool>,
    ) {
        let mut leader = NamedLeader::new(self.cell.clone());
        let mut members_now = self.cell.follow_members();
        members_now.mark_unchanged();
        self.send_changes_since(first_reply, leader.current());
        if let Some(why) = self.reason_to_refuse(&first) {
            return self.refuse(why);
        }
        let ends_at_once = self.process(first);
        let following = follow_cell(self.cell.clone(), self.out.clone(), leader, members_now, stop);
        let following = AbortOnDropHandle::new(tokio::spawn(following));
        tokio::spawn(async move {
            if ends_at_once || self.run(&mut requests, following).await {
                Box::pin(self.finish()).await;
            }
        });
    }

    /// Serves the stream until one side ends it. Returns whether the client wants to end the session.
    async fn run(
        &mut self,
        requests: &mut Streaming<v1::SessionRequest>,
        mut following: AbortOnDropHandle<()>,
    ) -> bool {
        loop {
            tokio::select! {
                message = requests.message() => match message {
                    Ok(Some(message)) => {
                        let again = message.open.is_some().then(|| translate::invalid("a stream can have only one `open`"));
                        if let Some(why) = again.or_else(|| self.reason_to_refuse(&message)) {
                            self.refuse(why);
                            return false;
                        }
                        if self.process(message) {
                            return true;
                        }
                    }
                    // The client disconnected, perhaps to use another replica. Its session continues until
                    // the lease runs out.
                    Ok(None) | Err(_) => return false,
                },
                notifications = self.notifier.next() => self.send(Outgoing::Notifications(notifications)),
                _ = &mut following => return false,
            }
        }
    }

    /// Tells the client what has changed since the first reply. Later changes are sent when they happen.
    fn send_changes_since(
        &self,
        v1::SessionReply { leader: told, opened, .. }: &v1::SessionReply,
        leader: v1::Leader,
    ) {
        if told.as_ref().is_some_and(|told| *told != leader) {
            self.send(Outgoing::Leader(leader));
        }
        let members = members(&self.cell);
        if opened.as_ref().is_some_and(|opened| opened.members != members) {
            self.send(Outgoing::Members(members));
        }
    }

    /// Ends the session at the client's request.
    async fn finish(&self) {
        // If this fails, the session ends with its lease.
        if opening::end(&self.cell, self.id, Instant::now() + END_LIMIT).await.is_ok() {
            self.observer.done(&self.sender, Change { operation: "end_session", ..Change::default() });
        }
        // This comes after the outcomes of the calls, because it is the last message on the stream.
        let ended = translate::failure(Code::SessionExpired, "the client ended the session".to_owned());
        self.completions.after_all(self.out.clone(), Outgoing::Ended(ended));
    }

    fn refuse(&self, why: v1::Failure) {
        self.send(Outgoing::Ended(why));
    }

    fn send(&self, out: Outgoing) {
        // If the client is gone, `follow_cell` ends the task.
        self.out.send(out);
    }

    /// Why a message is refused as a whole. Separate refusals for its parts would take memory until the
    /// client reads them.
    fn reason_to_refuse(&self, message: &v1::SessionRequest) -> Option<v1::Failure> {
        let waiting = |count: &AtomicUsize| count.load(Ordering::Relaxed);
        if message.calls.len() > MAX_CALLS_PER_MESSAGE {
            return Some(translate::invalid("a message can have at most 4,096 calls: send several messages"));
        }
        if let Some(why) = message.cache.as_ref().and_then(cache::reason_to_refuse) {
            return Some(why);
        }
        if !message.calls.is_empty() && waiting(&self.backlog.in_flight) > 2 * MAX_IN_FLIGHT {
            return Some(translate::invalid("the client sends calls faster than it reads the answers"));
        }
        if waiting(&self.backlog.watch_states) + message.watches.len() > MAX_WATCH_STATES {
            // A client that often resumed its watches may get here. It loses its stream, but not its session.
            let why = "the client adds watches faster than it reads the answers; a session can have at most 10,000 watches";
            let failure = translate::failure(Code::Overloaded, why.to_owned());
            return Some(v1::Failure { retry_after_ms: WATCHES_RETRY_AFTER_MS, ..failure });
        }
        None
    }

    /// Processes a message. Returns whether the client wants to end the session.
    fn process(&self, message: v1::SessionRequest) -> bool {
        if let Some(request) = message.cache {
            self.cache.link(&self.cell, self.id, &self.out, &self.backlog).send(request);
        }
        if message.keep_alive {
            self.cell.note_confirmed(self.id, message.confirmed);
            self.process_keep_alive();
        }
        // Watches come first, so that they report the changes that these calls make.
        if !message.watches.is_empty() || !message.unwatches.is_empty() {
            self.send(Outgoing::Notifications(
                self.notifier.change_watches(&message.unwatches, &message.watches),
            ));
        }
        if !message.calls.is_empty() {
            self.process_calls(message.calls, message.confirmed);
        }
        message.end
    }

    /// Each KeepAlive gets its own answer, because the client counts its lease from the time when it sent the
    /// one that was answered. Only this task increments the count, so the check and the addition need not be
    /// atomic.
    fn process_keep_alive(&self) {
        if self.backlog.keep_alives.load(Ordering::Relaxed) < MAX_KEEP_ALIVES {
            self.backlog.keep_alives.fetch_add(1, Ordering::Relaxed);
            if let Some(seen) = self.notifier.seen_if_new() {
                self.send(Outgoing::Notifications(vec![seen]));
            }
            self.keep_alives.answer(self.id, self.out.clone(), self.observer.arrival());
        }
    }

    fn process_calls(&self, calls: Vec<v1::SessionCall>, confirmed: u64) {
        self.observer.note_grpc_call(None);
        let mut writes = Writes::default();
        let mut reads = Vec::new();
        let mut refused = Vec::new();
        let arrival = self.observer.arrival();
        let mut refuse = |call: Call, failure: v1::Failure| {
            refused.push(failed(&arrival, call, arrival.elapsed(), failure));
        };
        for v1::SessionCall { number, deadline_ms, operation, traceparent } in calls {
            let call = Call { number, kind: RequestKind::of(operation.as_ref()) };
            self.backlog.in_flight.fetch_add(1, Ordering::Relaxed);
            let work = self.admit(number).and_then(|()| translate::work_for(&self.cell, operation));
            match work {
                Ok(Work::Read(read)) => {
                    let deadline = translate::deadline(deadline_ms);
                    let span = self.observer.begin_read(&self.sender, &traceparent);
                    reads.push(PendingRead { call, deadline, read, _span: span });
                }
                Ok(Work::Write(command)) => {
                    let identity = Identity::Session { session: self.id, number, confirmed };
                    let request = Request { identity, command };
                    if !writes.fits(deadline_ms) {
                        self.submit(std::mem::take(&mut writes), &arrival);
                    }
                    match writes.push(call, deadline_ms, &request) {
                        Ok(place) => writes.observe(self.observer.observe(
                            &self.cell,
                            &self.sender,
                            place,
                            Some(number),
                            &traceparent,
                            &request.command,
                        )),
                        Err(error) => refuse(call, translate::batch_failure(&error)),
                    }
                }
                Err(failure) => refuse(call, failure),
            }
        }
        self.submit(writes, &arrival);
        self.read(reads, &arrival);
        if !refused.is_empty() {
            self.send(Outgoing::Answers(refused));
        }
    }

    fn admit(&self, number: u64) -> Result<(), v1::Failure> {
        if number == 0 {
            return Err(translate::invalid("the numbers of calls begin at 1"));
        }
        let waiting = self.backlog.in_flight.load(Ordering::Relaxed);
        if waiting > MAX_IN_FLIGHT {
            return Err(translate::propose_failure(&ProposeError::Overloaded {
                waiting,
                retry_after_ms: 50,
            }));
        }
        Ok(())
    }

    fn submit(&self, writes: Writes, arrival: &Arrival) {
        if writes.requests.is_empty() {
            return;
        }
        let done = self.completions.callback(self.out.clone(), writes.calls, arrival.clone());
        let done = self.observer.report(&self.sender, writes.observed, done);
        self.cell.submit(writes.requests, translate::deadline(writes.deadline_ms), done);
    }

    /// All reads of a message share a barrier, and all waiting barriers share a read index.
    fn read(&self, reads: Vec<PendingRead>, arrival: &Arrival) {
        let Some(longest) = reads.iter().map(|pending| pending.deadline).max() else { return };
        let stream_reads = self.long_reads.clone();
        let (cell, out) = (self.cell.clone(), self.out.clone());
        let (caller, pinned) = (self.notifier.caller().clone(), self.pinned.clone());
        let arrival = arrival.clone();
        tokio::spawn(async move {
            let passed = cell.read_barrier(longest).await;
            let took = arrival.elapsed();
            if let Err(error) = passed {
                let failure = translate::propose_failure(&error);
                let answer = |pending: &PendingRead| failed(&arrival, pending.call, took, failure.clone());
                out.send(Outgoing::Answers(reads.iter().map(answer).collect()));
                return;
            }
            let (long, short): (Vec<_>, Vec<_>) =
                reads.into_iter().partition(|pending| pending.read.is_long());
            if !short.is_empty() {
                let reader = Reader {
                    cell: cell.clone(),
                    caller: caller.clone(),
                    pinned: pinned.clone(),
                    arrival: arrival.clone(),
                    took,
                };
                let short = short.into_iter().map(|pending| (pending.call, pending.read)).collect();
                out.send(Outgoing::Reads(short, Arc::new(reader)));
            }
            for pending in long {
                if out.is_closed() {
                    return;
                }
                let (pinned, caller) = (pinned.clone(), caller.clone());
                out.send(stream_reads.read(&cell, pinned, caller, pending, &arrival).await);
            }
        });
    }
}

impl StreamLongReads {
    async fn read(
        &self,
        cell: &Cell,
        pinned: PinnedStates,
        caller: Caller,
        pending: PendingRead,
        arrival: &Arrival,
    ) -> Outgoing {
        let call = pending.call;
        let permit = Arc::clone(&self.permits).acquire_owned();
        // The semaphore is never closed.
        let Ok(Ok(permit)) = tokio::time::timeout_at(pending.deadline, permit).await else {
            let why = "the long reads before this one on the same stream took until its deadline; read their answers faster";
            let failure = translate::failure(Code::DeadlineExceeded, why.to_owned());
            return Outgoing::Answers(vec![failed(arrival, call, arrival.elapsed(), failure)]);
        };
        let outcome = self.all.read(cell, pinned, caller, pending.read).await;
        arrival.count(call.kind, &outcome, arrival.elapsed());
        Outgoing::LongRead(v1::Answer { number: call.number, outcome: Some(outcome) }, permit)
    }
}

impl Writes {
    fn fits(&self, deadline_ms: u32) -> bool {
        self.requests.is_empty()
            || (self.deadline_ms == deadline_ms
                && self.requests.bytes() < SUBMISSION_BYTES
                && self.requests.len() < MAX_BATCH_REQUESTS)
    }

    /// Returns the place of the request among the others.
    fn push(
        &mut self,
        call: Call,
        deadline_ms: u32,
        request: &Request,
    ) -> Result<usize, bramah_machine::BatchError> {
        self.requests.push(request)?;
        self.calls.push(call);
        self.deadline_ms = deadline_ms;
        Ok(self.calls.len() - 1)
    }

    fn observe(&mut self, observed: Option<Observed>) {
        if let Some(context) = observed.as_ref().and_then(Observed::trace) {
            self.requests.trace(context);
        }
        self.observed.extend(observed);
    }
}

/// Tells a client of new leaders and members, until the client is gone or the replica stops. This is a task of its own,
/// because all streams wait in the same lists for these, and each KeepAlive would otherwise rearrange them.
async fn follow_cell(
    cell: Cell,
    out: Outbox,
    mut leader: NamedLeader,
    mut members_now: watch::Receiver<Members>,
    mut stop: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            leader = leader.next() => out.send(Outgoing::Leader(leader)),
            Ok(()) = members_now.changed() => out.send(Outgoing::Members(members(&cell))),
            () = stopped(&mut stop) => return,
            () = out.closed() => return,
        }
    }
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// The answer to a call that failed after this time, which is counted.
fn failed(arrival: &Arrival, call: Call, took: Duration, failure: v1::Failure) -> v1::Answer {
    let outcome = translate::failed(failure);
    arrival.count(call.kind, &outcome, took);
    v1::Answer { number: call.number, outcome: Some(outcome) }
}
