//! The stream of a session (guarantee S-3): it carries lists of numbered calls and of their answers, the
//! lease, and the events of watches.

mod replies;
mod completion_queue;
mod keep_alives;
mod notifications;
mod cache;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bramah_cell::internal::until_revoked;
use bramah_cell::spans::OpenSpan;
use bramah_cell::{CacheLink, Members, ProposeError};
use bramah_machine::{Principal, Request, SessionId};
use bramah_server_front::admission::{Charge, NoMemory, Submission};
use bramah_server_front::audit::{Change, Sender};
use bramah_server_front::calls::Front;
use bramah_server_front::connection::{Connection, SessionBegan};
use bramah_server_front::grpc_callers::identify;
use bramah_server_front::identity::authenticator::Identity;
use bramah_server_front::keep_alive_batcher::KeepAliveBatcher;
use bramah_server_front::members::members;
use bramah_server_front::observer::Observed;
use bramah_server_front::opening::{self, END_LIMIT};
use bramah_server_front::reports::metrics::{Arrival, RequestKind};
use bramah_server_front::translate::{self, Caller, Read, Work};
use bramah_wire::limits::{MAX_CALLS_PER_MESSAGE, MAX_IN_FLIGHT_PER_SESSION};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use prost::Message;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::task::{AbortOnDrop, AbortOnDropHandle};
use tonic::{Response, Status, Streaming};

use self::completion_queue::CompletionQueue;
use self::keep_alives::{KeepAlive, answer_all};
use self::notifications::{MAX_WATCH_STATES, Notifier};
use self::replies::{Backlog, Outbox, Outgoing, Reader, replies};
use crate::leader_reports::NamedLeader;

/// How long a client may take to send the first message.
const OPEN_LIMIT: Duration = Duration::from_millis(2_500);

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

/// What a call or a watch takes in memory besides its encoded size.
const ITEM_BYTES: usize = 256;

/// What the tasks of an idle stream take.
const STREAM_BYTES: usize = 4 << 10;

/// What the streams of all sessions share.
pub(crate) struct StreamContext {
    front: Arc<Front>,
    completions: CompletionQueue,
    keep_alives: KeepAliveBatcher<KeepAlive>,
}

impl StreamContext {
    /// Starts the tasks that complete calls and KeepAlives on this runtime.
    pub(crate) fn spawn(front: &Arc<Front>) -> Arc<Self> {
        Self::with(Arc::clone(front), CompletionQueue::spawn(Arc::clone(&front.admission.congestion)))
    }

    fn with(front: Arc<Front>, completions: CompletionQueue) -> Arc<Self> {
        let cell = front.cell.clone();
        let ends = completions.clone();
        let keep_alives = KeepAliveBatcher::spawn(move |batch| answer_all(cell.clone(), ends.clone(), batch));
        Arc::new(Self { front, completions, keep_alives })
    }
}

pub(crate) type Replies = BoxStream<'static, Result<v1::SessionReply, Status>>;

/// Opens or resumes the session of a stream, and serves it in a task until one side ends it. The returned
/// stream carries what the task sends.
pub(crate) async fn serve(
    context: &Arc<StreamContext>,
    request: tonic::Request<Streaming<v1::SessionRequest>>,
) -> Result<Response<Replies>, Status> {
    let identity = identify(&context.front, &request).map(|(identity, _)| identity);
    let connection = Connection::of(request.extensions()).clone();
    let mut requests = request.into_inner();
    let first = tokio::time::timeout(OPEN_LIMIT, requests.message())
        .await
        .map_err(|_| Status::deadline_exceeded("the first message of a session stream must be `open`"))??
        .ok_or_else(|| Status::invalid_argument("the first message of a session stream must be `open`"))?;
    let (sender, receiver) = Outbox::new();
    let backlog = Arc::new(Backlog::charging(connection.memory.empty_charge()));
    let principal = identity.as_ref().map(|identity| identity.principal.clone()).unwrap_or_default();
    let (head, following) = match begin(context, &connection, identity, &first, sender, &backlog).await {
        Ok((session, head)) => {
            let following = session.start(first, &head, requests);
            (head, following)
        }
        Err(failure) => (v1::SessionReply { ended: Some(failure), ..v1::SessionReply::default() }, None),
    };
    let began = head.ended.is_none().then_some(SessionBegan);
    let front = Arc::clone(&context.front);
    let replies = replies(head, receiver, backlog).inspect_ok(move |reply| {
        // The tasks end when the client is gone, and this stream is dropped.
        _ = &following;
        note_refusals(&front, &principal, reply);
    });
    let mut response = Response::new(replies.boxed());
    began.and_then(|began| response.extensions_mut().insert(began));
    Ok(response)
}

fn note_refusals(front: &Front, caller: &Principal, reply: &v1::SessionReply) {
    reply.answers.iter().flat_map(|it| &it.outcome).for_each(|outcome| front.note_outcome(caller, outcome));
    reply.watches.iter().flat_map(|it| &it.failure).for_each(|failure| front.note_failure(caller, failure));
}

async fn begin(
    context: &Arc<StreamContext>,
    connection: &Connection,
    identity: Result<Identity, v1::Failure>,
    first: &v1::SessionRequest,
    out: Outbox,
    backlog: &Arc<Backlog>,
) -> Result<(Session, v1::SessionReply), v1::Failure> {
    let identity = identity?;
    let front = &context.front;
    front.refuse_if_stalled()?;
    let _decoded = connection.memory.take(decoded_bytes(first))?;
    let cell = &front.cell;
    let deadline = Instant::now() + OPEN_LIMIT;
    let (id, mut head) = opening::open(cell, &identity.principal, first, deadline).await?;
    // The opening has passed a barrier.
    front.authenticator.check(&identity)?;
    let principal = identity.principal.clone();
    let address = connection.remote;
    front.session_addresses.note(cell, id, address);
    let sender =
        Arc::new(Sender { principal, address: Some(address), session: Some(id.0), over_http: false });
    if first.open.as_ref().is_some_and(|open| open.session == 0) {
        front.observer.done(&sender, Change { operation: "open_session", ..Change::default() });
    }
    // The first stream of a session is part of the data, which has limits of its own.
    let stream_bytes = if cell.is_followed(id) { 2 * STREAM_BYTES } else { 0 };
    let client = Arc::new(Client {
        front: Arc::clone(front),
        context: Arc::clone(context),
        session: id,
        identity,
        sender,
        out,
        backlog: Arc::clone(backlog),
        long_reads: Arc::new(Semaphore::new(MAX_STREAM_LONG_READS)),
    });
    let notifier = Notifier::new(Arc::clone(&client), first, head.timeline);
    head.handles = notifier.handles_with_locks();
    let memory = connection.memory.take(stream_bytes)?;
    Ok((Session { client, notifier, cache: None, memory, watch_bytes: BTreeMap::new() }, head))
}

/// About how much memory a message takes. Its parts may be empty, and take much more than their encoding then.
fn decoded_bytes(message: &v1::SessionRequest) -> usize {
    let parts =
        message.calls.iter().map(|call| match call.operation.as_ref().and_then(|it| it.operation.as_ref()) {
            Some(v1::operation::Operation::Txn(txn)) => {
                1 + txn.guards.len() + txn.then.len() + txn.otherwise.len()
            }
            _ => 1,
        });
    message.encoded_len() + ITEM_BYTES * (parts.sum::<usize>() + message.watches.len())
}

/// What the tasks of one stream share.
struct Client {
    front: Arc<Front>,
    context: Arc<StreamContext>,
    session: SessionId,
    identity: Identity,
    /// The client, as the observer reports it.
    sender: Arc<Sender>,
    out: Outbox,
    backlog: Arc<Backlog>,
    /// Limits the long reads of this stream.
    long_reads: Arc<Semaphore>,
}

/// The task that serves one stream.
struct Session {
    client: Arc<Client>,
    notifier: Notifier,
    /// From the first message of a cache on.
    cache: Option<CacheLink>,
    /// For the stream and its watches.
    memory: Charge,
    watch_bytes: BTreeMap<u64, u32>,
}

/// A call that has to be answered.
#[derive(Clone, Copy, Debug)]
struct Call {
    number: u64,
    kind: RequestKind,
}

impl Call {
    /// Counts the call, whose outcome was known after this time, and makes its answer.
    fn answer(self, outcome: v1::Outcome, arrival: &Arrival, took: Duration) -> v1::Answer {
        arrival.count(self.kind, &outcome, took);
        v1::Answer { number: self.number, outcome: Some(outcome) }
    }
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
    submission: Submission<Call>,
    observed: Vec<Observed>,
    deadline_ms: u32,
}

impl Session {
    /// Processes the first message, and the others in a task. That task is much of what an idle session costs, so it keeps
    /// no second copy of anything. Dropping the result ends the task.
    fn start(
        mut self,
        first: v1::SessionRequest,
        first_reply: &v1::SessionReply,
        mut requests: Streaming<v1::SessionRequest>,
    ) -> Option<AbortOnDrop> {
        let cell = &self.client.front.cell;
        let mut leader = NamedLeader::new(cell.clone());
        let mut members_now = cell.follow_members();
        members_now.mark_unchanged();
        self.client.send_changes_since(first_reply, leader.current());
        if let Err(why) = self.admit_message(&first) {
            self.client.out.send(Outgoing::Ended(why));
            return None;
        }
        let ends_at_once = self.process(first);
        let following = Arc::clone(&self.client).follow_cell(leader, members_now);
        let following = AbortOnDropHandle::new(tokio::spawn(following));
        let guard = AbortOnDrop::new(following.abort_handle());
        tokio::spawn(async move {
            if ends_at_once || self.run(&mut requests, following).await {
                Box::pin(self.client.finish()).await;
            }
        });
        Some(guard)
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
                        if let Some(why) = again.or_else(|| self.admit_message(&message).err()) {
                            self.client.out.send(Outgoing::Ended(why));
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
                notifications = self.notifier.next() => self.client.out.send(Outgoing::Notifications(notifications)),
                _ = &mut following => return false,
            }
        }
    }

    /// Takes the memory for what a message leaves behind, or refuses it.
    fn admit_message(&mut self, message: &v1::SessionRequest) -> Result<(), v1::Failure> {
        self.client.reason_to_refuse(message).map_or(Ok(()), Err)?;
        if !message.calls.is_empty() {
            self.client.backlog.accept_calls(message.calls.len(), decoded_bytes(message))?;
        }
        Ok(self.charge_watches(message)?)
    }

    fn charge_watches(&mut self, message: &v1::SessionRequest) -> Result<(), NoMemory> {
        for number in &message.unwatches {
            self.memory.shrink(self.watch_bytes.remove(number).unwrap_or(0) as usize);
        }
        for watch in &message.watches {
            let bytes = ITEM_BYTES + watch.encoded_len();
            self.memory.grow(bytes)?;
            self.memory.shrink(self.watch_bytes.insert(watch.number, bytes as u32).unwrap_or(0) as usize);
        }
        Ok(())
    }

    /// Processes a message. Returns whether the client wants to end the session.
    fn process(&mut self, message: v1::SessionRequest) -> bool {
        let client = &self.client;
        if let Some(request) = message.cache {
            self.cache.get_or_insert_with(|| cache::link(client)).send(request);
        }
        if message.keep_alive {
            client.front.cell.note_confirmed(client.session, message.confirmed);
            client.process_keep_alive(&mut self.notifier);
        }
        let is_due = message.keep_alive && client.front.has_map.load(Ordering::Relaxed);
        if is_due || message.open.is_some() || !message.watches.is_empty() {
            let news = self.notifier.follow_map();
            if !news.is_empty() {
                client.out.send(Outgoing::Notifications(news));
            }
        }
        // Watches come first, so that they report the changes that these calls make.
        if !message.watches.is_empty() || !message.unwatches.is_empty() {
            let states = self.notifier.change_watches(&message.unwatches, &message.watches);
            client.out.send(Outgoing::Notifications(states));
        }
        if !message.calls.is_empty() {
            client.process_calls(message.calls, message.confirmed);
        }
        message.end
    }
}

impl Client {
    /// Tells the client of new leaders and members and of a revocation, until its proof ends or the replica stops. This is a task
    /// of its own, because all streams wait in the same lists for these, and each KeepAlive would otherwise rearrange them.
    async fn follow_cell(self: Arc<Self>, mut leader: NamedLeader, mut listed: watch::Receiver<Members>) {
        let mut ended = std::pin::pin!(self.front.authenticator.until_ended(&self.identity));
        let mut revoked = std::pin::pin!(until_revoked(&self.front.cell, self.session).fuse());
        loop {
            tokio::select! {
                () = &mut revoked => self.end_stream(opening::revoked(self.session)),
                leader = leader.next() => self.out.send(Outgoing::Leader(leader)),
                Ok(()) = listed.changed() => self.out.send(Outgoing::Members(members(&self.front.cell))),
                // The session goes on if the client comes back with a new proof.
                _ = &mut ended => return,
                () = self.front.stopped() => return,
            }
        }
    }

    /// Tells the client what has changed since the first reply. Later changes are sent when they happen.
    fn send_changes_since(&self, first: &v1::SessionReply, leader: v1::Leader) {
        if first.leader.as_ref().is_some_and(|told| *told != leader) {
            self.out.send(Outgoing::Leader(leader));
        }
        let members = members(&self.front.cell);
        if first.opened.as_ref().is_some_and(|opened| opened.members != members) {
            self.out.send(Outgoing::Members(members));
        }
    }

    /// Ends the session at the client's request.
    async fn finish(&self) {
        // After a failure, the client may ask again. Otherwise the session ends with its lease.
        if let Err(failure) = opening::end(&self.front.cell, self.session, Instant::now() + END_LIMIT).await {
            return self.end_stream(failure);
        }
        self.front.observer.done(&self.sender, Change { operation: "end_session", ..Change::default() });
        self.end_stream(translate::failure(Code::SessionExpired, "the client ended the session".to_owned()));
    }

    /// The last message on the stream comes after the outcomes of the calls.
    fn end_stream(&self, why: v1::Failure) {
        self.context.completions.after_all(self.out.clone(), Outgoing::Ended(why));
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
            return Some(translate::invalid("the client sends calls faster than it reads the responses"));
        }
        if waiting(&self.backlog.watch_states) + message.watches.len() > MAX_WATCH_STATES {
            // A client that often resumed its watches may get here. It loses its stream, but not its session.
            let why = "the client adds watches faster than it reads the responses; a session can have at most \
                 10,000 watches";
            let failure = translate::failure(Code::Overloaded, why.to_owned());
            return Some(v1::Failure { retry_after_ms: WATCHES_RETRY_AFTER_MS, ..failure });
        }
        None
    }

    /// Each KeepAlive gets its own answer, because the client counts its lease from the time when it sent the
    /// one that was answered. Only the task of the stream increments the count, so the check and the
    /// addition need not be atomic.
    fn process_keep_alive(&self, notifier: &mut Notifier) {
        if self.backlog.keep_alives.load(Ordering::Relaxed) < MAX_KEEP_ALIVES {
            self.backlog.keep_alives.fetch_add(1, Ordering::Relaxed);
            if let Some(seen) = notifier.seen_if_new() {
                self.out.send(Outgoing::Notifications(seen));
            }
            let out = self.out.clone();
            let arrival = self.front.observer.arrival();
            self.context.keep_alives.push(KeepAlive { session: self.session, out, arrival });
        }
    }

    fn process_calls(self: &Arc<Self>, calls: Vec<v1::SessionCall>, confirmed: u64) {
        let Front { cell, observer, .. } = &*self.front;
        observer.note_grpc_call(None);
        self.count_calls(&calls);
        let mut writes = Writes::default();
        let mut reads = Vec::new();
        let mut refused = Vec::new();
        let arrival = observer.arrival();
        let mut conditions = self.front.conditions_of(&self.identity);
        let mut refuse = |call: Call, failure: v1::Failure| {
            refused.push(call.answer(translate::failed(failure), &arrival, arrival.elapsed()));
        };
        let mut later = calls.len();
        for v1::SessionCall { number, deadline_ms, operation, traceparent } in calls {
            let call = Call { number, kind: RequestKind::of(operation.as_ref()) };
            later -= 1;
            let work = self.admit(number, later).and_then(|()| translate::work_for(cell, operation));
            match work {
                Ok(Work::Read(read)) => {
                    let deadline = translate::deadline(deadline_ms);
                    let span = observer.begin_read(&self.sender, &traceparent);
                    reads.push(PendingRead { call, deadline, read, _span: span });
                }
                Ok(Work::Write(command, extras)) => {
                    (conditions.mounted, conditions.opening) = (extras.mounted, extras.opening);
                    let identity =
                        bramah_machine::Identity::Session { session: self.session, number, confirmed };
                    let request = Request { identity, command };
                    let encoded = match request.encode_with(&conditions) {
                        Ok(encoded) => encoded,
                        Err(error) => {
                            refuse(call, translate::batch_failure(&error));
                            continue;
                        }
                    };
                    if writes.deadline_ms != deadline_ms || !writes.submission.has_room(&encoded) {
                        self.submit(std::mem::take(&mut writes), &arrival);
                        writes.deadline_ms = deadline_ms;
                    }
                    let place = writes.submission.push(&request, &encoded, call);
                    let observed =
                        observer.observe(cell, &self.sender, Some(number), &traceparent, &request.command);
                    if let Some(observed) = observed {
                        observed.submit(place, &mut writes.submission.requests, &mut writes.observed);
                    }
                }
                Err(failure) => refuse(call, failure),
            }
        }
        self.submit(writes, &arrival);
        if let Some(longest) = reads.iter().map(|pending| pending.deadline).max() {
            tokio::spawn(Arc::clone(self).read(reads, longest, arrival));
        }
        if !refused.is_empty() {
            self.out.send(Outgoing::Answers(refused));
        }
    }

    fn count_calls(&self, calls: &[v1::SessionCall]) {
        let Some(address) = self.sender.address else { return };
        let kind = |call: &v1::SessionCall| RequestKind::of(call.operation.as_ref());
        for run in calls.chunk_by(|one, next| kind(one) == kind(next)) {
            self.front.count_calls(
                &self.identity.principal,
                address,
                "grpc",
                kind(&run[0]),
                run.len() as u64,
            );
        }
    }

    /// `later` calls follow this one in its message, and count as in flight already.
    fn admit(&self, number: u64, later: usize) -> Result<(), v1::Failure> {
        if number == 0 {
            return Err(translate::invalid("call numbers start at 1"));
        }
        let waiting = self.backlog.in_flight.load(Ordering::Relaxed).saturating_sub(later);
        if waiting > MAX_IN_FLIGHT {
            let overloaded = ProposeError::Overloaded { waiting, retry_after_ms: 50 };
            return Err(translate::propose_failure(&overloaded));
        }
        self.front.admission.rates.admit(&self.identity.principal)
    }

    fn submit(&self, writes: Writes, arrival: &Arrival) {
        let Writes { submission, observed, deadline_ms } = writes;
        if submission.is_empty() {
            return;
        }
        let done = self.context.completions.callback(self.out.clone(), submission.calls, arrival.clone());
        let done = self.front.observer.report(observed, done);
        bramah_cell::internal::submit(
            &self.front.cell,
            submission.requests,
            translate::deadline(deadline_ms),
            done,
        );
    }

    /// All reads of a message share a barrier, and all waiting barriers share a read index.
    async fn read(self: Arc<Self>, reads: Vec<PendingRead>, longest: Instant, arrival: Arrival) {
        let passed = self.front.cell.read_barrier(longest).await;
        let took = arrival.elapsed();
        let passed = passed.map_err(|error| translate::propose_failure(&error));
        if let Err(failure) = passed.and_then(|_| self.front.authenticator.check(&self.identity)) {
            let outcome = translate::failed(failure);
            let answer = |pending: &PendingRead| pending.call.answer(outcome.clone(), &arrival, took);
            return self.out.send(Outgoing::Answers(reads.iter().map(answer).collect()));
        }
        let (long, short): (Vec<_>, Vec<_>) = reads.into_iter().partition(|pending| pending.read.is_long());
        if !short.is_empty() {
            let front = Arc::clone(&self.front);
            let caller = self.caller();
            let short = short.into_iter().map(|pending| (pending.call, pending.read)).collect();
            let reader = Reader { front, caller, arrival: arrival.clone(), took };
            self.out.send(Outgoing::Reads(short, Arc::new(reader)));
        }
        for pending in long {
            if self.out.is_closed() {
                return;
            }
            self.out.send(self.read_long(pending, &arrival).await);
        }
    }

    async fn read_long(&self, pending: PendingRead, arrival: &Arrival) -> Outgoing {
        let call = pending.call;
        let turn = Arc::clone(&self.long_reads).acquire_owned();
        // The semaphore is never closed.
        let Ok(Ok(turn)) = tokio::time::timeout_at(pending.deadline, turn).await else {
            let why = "this read reached its deadline while it waited for earlier long reads on the same stream; \
                 read their responses faster";
            let outcome = translate::failed(translate::failure(Code::DeadlineExceeded, why.to_owned()));
            return Outgoing::Answers(vec![call.answer(outcome, arrival, arrival.elapsed())]);
        };
        let mut outcome = self.front.read_long(self.caller(), pending.read, pending.deadline).await;
        if let Err(error) = self.backlog.charge_calls(2 * outcome.encoded_len()) {
            outcome = translate::failed(error.into());
        }
        Outgoing::LongRead(call.answer(outcome, arrival, arrival.elapsed()), turn)
    }

    fn caller(&self) -> Caller {
        Caller { principal: self.identity.principal.clone(), session: Some(self.session) }
    }
}
