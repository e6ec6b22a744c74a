//! Packs answers and notifications into replies of limited size.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use bramah_cell::internal::Responses;
use bramah_cell::{Delivery, ProposeError};
use bramah_machine::State;
use bramah_server_front::admission::{Charge, NoMemory};
use bramah_server_front::calls::Front;
use bramah_server_front::reports::metrics::Arrival;
use bramah_server_front::translate::{self, Caller, Read};
use bramah_wire::v1;
use futures_channel::mpsc;
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::Call;

/// Once the answers in a reply have this size, the next reply begins. The same limit applies to
/// notifications, so that a granted lock, for example, does not wait for large answers.
const REPLY_BYTES: usize = 1 << 20;

/// Maximum number of answers, or events, in one reply.
const REPLY_ITEMS: usize = 4_096;

/// What the tasks of a stream send to the client. The number of answers is limited by the calls that a
/// session may have in flight, because a call is in flight until the stream has taken its answer. The same
/// applies to KeepAlives and the states of watches. Events are only sent when the stream has taken the
/// previous ones.
pub(super) enum Outgoing {
    /// The calls arrived together, and their outcomes were known after this time.
    Outcomes(Vec<Call>, Arrival, Duration, Result<Responses, ProposeError>),
    /// The answers are read when the reply has room for them.
    Reads(Vec<(Call, Read)>, Arc<Reader>),
    Answers(Vec<v1::Answer>),
    /// The answer of a long read. When the stream has taken it, another long read may begin.
    LongRead(v1::Answer, OwnedSemaphorePermit),
    Lease(u32),
    /// A reply, even an empty one.
    SignOfLife,
    Cache(v1::CacheReply),
    Leader(v1::Leader),
    Members(Vec<v1::Member>),
    Ended(v1::Failure),
    /// Notifications, in this order.
    Notifications(Vec<Notification>),
}

/// The sending end of what a stream sends.
#[derive(Clone)]
pub(super) struct Outbox(mpsc::UnboundedSender<Box<Outgoing>>);

impl Outbox {
    /// Most streams are idle. Unlike tokio's, this channel takes hardly any memory while it is empty.
    pub(super) fn new() -> (Outbox, mpsc::UnboundedReceiver<Box<Outgoing>>) {
        let (sender, receiver) = mpsc::unbounded();
        (Outbox(sender), receiver)
    }

    /// Does nothing if the client is gone.
    pub(super) fn send(&self, out: Outgoing) {
        let _ = self.0.unbounded_send(Box::new(out));
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// Notifications, whose order matters.
pub(super) enum Notification {
    Event(Delivery),
    Watch(v1::WatchState),
    Handle(v1::HandleState),
    /// All open handles.
    Handles(Vec<v1::HandleState>),
    /// The client has all events of its watches up to this revision.
    UpTo(u64),
    /// The timeline of the following revisions.
    Timeline(u64),
    /// When the stream reaches this, further notifications may follow.
    More(OwnedSemaphorePermit),
}

/// The caller and the replica from which it reads. The state is only taken when the reply has room for the
/// answer. It is at least as new as the read requires, and a client that does not read its answers keeps no
/// old state in memory.
pub(super) struct Reader {
    pub(super) front: Arc<Front>,
    pub(super) caller: Caller,
    pub(super) arrival: Arrival,
    /// How long the reads waited until their answers could be read. What they wait for the client is not counted.
    pub(super) took: Duration,
}

/// How much has been accepted for a client that its stream has not taken yet.
pub(super) struct Backlog {
    /// Calls that were accepted, and whose answers the stream has not taken yet.
    pub(super) in_flight: AtomicUsize,
    pub(super) keep_alives: AtomicUsize,
    pub(super) watch_states: AtomicUsize,
    /// The sum of [`cache_bytes`] of the leader's messages for the cache.
    pub(super) cache_bytes: AtomicUsize,
    /// The memory of the calls in flight.
    memory: Mutex<Charge>,
}

impl Backlog {
    pub(super) fn charging(memory: Charge) -> Self {
        let (in_flight, keep_alives, watch_states, cache_bytes) = Default::default();
        Self { in_flight, keep_alives, watch_states, cache_bytes, memory: Mutex::new(memory) }
    }

    /// Charges and counts calls under one lock. Otherwise an earlier answer could return their memory in between.
    pub(super) fn accept_calls(&self, calls: usize, bytes: usize) -> Result<(), NoMemory> {
        let mut memory = self.memory.lock();
        memory.grow(bytes)?;
        self.in_flight.fetch_add(calls, Ordering::Relaxed);
        Ok(())
    }

    /// Charges more for calls that are in flight already.
    pub(super) fn charge_calls(&self, bytes: usize) -> Result<(), NoMemory> {
        self.memory.lock().grow(bytes)
    }

    /// Each answer returns the mean of what the calls in flight take.
    fn note_answered(&self, answers: usize) {
        if answers > 0 {
            let mut memory = self.memory.lock();
            let in_flight = self.in_flight.fetch_sub(answers, Ordering::Relaxed);
            let bytes = memory.bytes() * answers / in_flight.max(answers);
            memory.shrink(bytes);
        }
    }
}

/// About how much memory a message for the cache takes.
pub(super) fn cache_bytes(reply: &v1::CacheReply) -> usize {
    size_of::<Outgoing>() + size_of_val(&reply.invalidated[..]) + reply.encoded_len()
}

/// Packs everything that is ready into one reply at a time. Ends after the reply that ends the session.
pub(super) fn replies(
    head: v1::SessionReply,
    mut receiver: mpsc::UnboundedReceiver<Box<Outgoing>>,
    backlog: Arc<Backlog>,
) -> impl Stream<Item = Result<v1::SessionReply, Status>> + Send {
    let mut head = Some(Box::new(head));
    let mut packer = Packer::default();
    let mut over = false;
    futures_util::stream::poll_fn(move |cx| {
        if let Some(head) = head.take() {
            over = head.ended.is_some();
            return Poll::Ready(Some(Ok(*head)));
        }
        while !over {
            // This also runs while there is something to pack, because a lease must not wait for answers.
            let mut next = receiver.poll_next_unpin(cx);
            if !matches!(next, Poll::Ready(Some(_))) && packer.is_empty() {
                // An idle stream keeps no buffers.
                (packer.answers, packer.leases, packer.notifications) = Default::default();
                return next.map(|_| None);
            }
            while let Poll::Ready(Some(out)) = next {
                packer.put(*out);
                next = receiver.poll_next_unpin(cx);
            }
            if let Some(reply) = packer.pack(&backlog) {
                over = reply.ended.is_some();
                return Poll::Ready(Some(Ok(reply)));
            }
        }
        Poll::Ready(None)
    })
}

/// An answer, or the read that produces it.
enum PendingAnswer {
    Answer(v1::Answer),
    LongRead(v1::Answer, OwnedSemaphorePermit),
    Read(Call, Read, Arc<Reader>),
}

impl PendingAnswer {
    /// `state` is what all reads of a reply use.
    fn answer(self, state: &mut Option<State>) -> v1::Answer {
        match self {
            PendingAnswer::Answer(answer) => answer,
            PendingAnswer::LongRead(answer, turn) => {
                drop(turn);
                answer
            }
            PendingAnswer::Read(call, read, reader) => {
                let state = state.get_or_insert_with(|| reader.front.cell.view());
                let outcome = translate::read(state, &reader.front.pinned, &reader.caller, &read);
                call.answer(outcome, &reader.arrival, reader.took)
            }
        }
    }
}

/// Makes replies of limited size.
#[derive(Default)]
struct Packer {
    leader: Option<v1::Leader>,
    members: Vec<v1::Member>,
    /// The last message. Nothing is accepted after it.
    ended: Option<v1::Failure>,
    answers: VecDeque<PendingAnswer>,
    /// One for each reply.
    leases: VecDeque<u32>,
    owes_reply: bool,
    notifications: VecDeque<Notification>,
    cache: VecDeque<v1::CacheReply>,
}

impl Packer {
    fn is_empty(&self) -> bool {
        let rest = self.leader.is_none() && self.members.is_empty() && self.ended.is_none();
        rest && self.nothing_waits()
    }

    fn nothing_waits(&self) -> bool {
        self.answers.is_empty()
            && self.leases.is_empty()
            && self.notifications.is_empty()
            && self.cache.is_empty()
    }

    fn put(&mut self, out: Outgoing) {
        match out {
            // The session has ended, so the client's further calls fail.
            _ if self.ended.is_some() => {}
            Outgoing::Outcomes(calls, arrival, took, outcomes) => {
                let outcomes = calls.into_iter().zip(translate::outcomes(outcomes));
                let answers = outcomes.map(|(call, outcome)| call.answer(outcome, &arrival, took));
                self.answers.extend(answers.map(PendingAnswer::Answer));
            }
            Outgoing::Reads(reads, reader) => {
                let ready = |(call, read)| PendingAnswer::Read(call, read, Arc::clone(&reader));
                self.answers.extend(reads.into_iter().map(ready));
            }
            Outgoing::Answers(answers) => self.answers.extend(answers.into_iter().map(PendingAnswer::Answer)),
            Outgoing::LongRead(answer, turn) => self.answers.push_back(PendingAnswer::LongRead(answer, turn)),
            Outgoing::Lease(lease_ms) => self.leases.push_back(lease_ms),
            Outgoing::SignOfLife => self.owes_reply = true,
            Outgoing::Notifications(notifications) => self.notifications.extend(notifications),
            Outgoing::Cache(reply) => self.cache.push_back(reply),
            Outgoing::Leader(leader) => self.leader = Some(leader),
            Outgoing::Members(members) => self.members = members,
            Outgoing::Ended(failure) => self.ended = Some(failure),
        }
    }

    /// The answers and notifications that fit into the next reply. The end of a session must follow the
    /// answers to all its calls. `None` if there is nothing to send.
    fn pack(&mut self, backlog: &Backlog) -> Option<v1::SessionReply> {
        let mut reply = v1::SessionReply {
            leader: self.leader.take(),
            members: std::mem::take(&mut self.members),
            ..v1::SessionReply::default()
        };
        self.pack_cache(&mut reply, backlog);
        self.pack_answers(&mut reply);
        self.pack_notifications(&mut reply);
        backlog.note_answered(reply.answers.len());
        backlog.watch_states.fetch_sub(reply.watches.len(), Ordering::Relaxed);
        if let Some(lease_ms) = self.leases.pop_front() {
            backlog.keep_alives.fetch_sub(1, Ordering::Relaxed);
            (reply.lease_ms, reply.keep_alive_failed) = (lease_ms, lease_ms == 0);
        }
        if self.nothing_waits() {
            reply.ended = self.ended.take();
        }
        (std::mem::take(&mut self.owes_reply) || reply != v1::SessionReply::default()).then_some(reply)
    }

    fn pack_cache(&mut self, reply: &mut v1::SessionReply, backlog: &Backlog) {
        let mut bytes = 0;
        while bytes < REPLY_BYTES
            && let Some(message) = self.cache.pop_front()
        {
            bytes += cache_bytes(&message);
            reply.cache.push(message);
        }
        backlog.cache_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn pack_answers(&mut self, reply: &mut v1::SessionReply) {
        let mut bytes = 0;
        let mut state = None;
        while bytes < REPLY_BYTES
            && reply.answers.len() < REPLY_ITEMS
            && let Some(ready) = self.answers.pop_front()
        {
            let answer = ready.answer(&mut state);
            bytes += answer.encoded_len();
            reply.answers.push(answer);
        }
    }

    fn pack_notifications(&mut self, reply: &mut v1::SessionReply) {
        let mut bytes = 0;
        while bytes < REPLY_BYTES
            && reply.events.len() < REPLY_ITEMS
            && let Some(notification) = self.notifications.pop_front_if(|next| fits_after(next, reply))
        {
            match notification {
                Notification::Event(Delivery { event, watches, .. }) => {
                    let Some(event) = translate::event(&event, watches) else { continue };
                    bytes += event.encoded_len();
                    reply.events.push(event);
                }
                Notification::Watch(state) => {
                    bytes += state.encoded_len();
                    // The revision in the reply applied to all watches, but not to this one.
                    reply.revision = 0;
                    reply.watches.push(state);
                }
                Notification::Handle(state) => reply.handles.push(state),
                Notification::Handles(states) => (reply.handles, reply.all_handles) = (states, true),
                Notification::UpTo(revision) => reply.revision = revision,
                Notification::Timeline(id) => reply.timeline = id,
                Notification::More(turn) => drop(turn),
            }
        }
    }
}

/// Whether the reply can also contain this notification, so that the client cannot mistake its order.
fn fits_after(notification: &Notification, reply: &v1::SessionReply) -> bool {
    match notification {
        // The number may have belonged to another watch, to which the events in the reply belong.
        Notification::Watch(_) => reply.events.is_empty(),
        Notification::Handles(_) => reply.handles.is_empty(),
        Notification::Handle(_) => !reply.all_handles,
        Notification::Event(_)
        | Notification::UpTo(_)
        | Notification::Timeline(_)
        | Notification::More(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use bramah_machine::{Change, Event, Path};
    use bramah_server_front::reports::metrics::RequestKind;

    use super::*;
    use crate::session::CompletionQueue;

    impl Default for Backlog {
        fn default() -> Self {
            Self::charging(bramah_server_front::testing::connection(1).memory.empty_charge())
        }
    }

    fn event(revision: u64, watches: usize) -> Notification {
        let path = Path::parse("/f").expect("a name");
        let event =
            Arc::new(Event { revision, path, change: Change::Deleted, instance: 1, acl: Arc::default() });
        Notification::Event(Delivery { event, watches: vec![u64::MAX; watches], own: false })
    }

    fn begun(number: u64) -> Notification {
        Notification::Watch(v1::WatchState { number, ..v1::WatchState::default() })
    }

    fn handle(handle: u64) -> v1::HandleState {
        v1::HandleState { handle, ..v1::HandleState::default() }
    }

    /// All that a packer makes of what it is given at once.
    fn packed(out: Vec<Outgoing>) -> Vec<v1::SessionReply> {
        let (mut packer, backlog) = (Packer::default(), Backlog::default());
        backlog.watch_states.store(1_000, Ordering::Relaxed);
        backlog.keep_alives.store(1_000, Ordering::Relaxed);
        out.into_iter().for_each(|out| packer.put(out));
        std::iter::from_fn(|| (!packer.is_empty()).then(|| packer.pack(&backlog))).flatten().collect()
    }

    /// Guarantee E-3: what was told of all watches is not taken for a watch that began after it, nor an event of an ended
    /// watch for one that has its number now.
    #[test]
    fn a_reply_does_not_mix_what_came_before_and_after_a_watch_began() {
        let notifications = vec![Notification::UpTo(9), begun(1), begun(2)];
        let replies = packed(vec![Outgoing::Notifications(notifications)]);
        assert_eq!((replies.len(), replies[0].revision, replies[0].watches.len()), (1, 0, 2));
        let notifications =
            vec![begun(1), event(4, 1), Notification::UpTo(4), begun(1), event(3, 1), Notification::UpTo(3)];
        let replies = packed(vec![Outgoing::Notifications(notifications)]);
        let told: Vec<_> = replies.iter().map(|reply| (reply.watches.len(), reply.revision)).collect();
        assert_eq!(told, [(1, 4), (1, 3)]);
    }

    /// A list of all handles stands alone: what else is told of handles is older or newer.
    #[test]
    fn a_list_of_all_handles_stands_alone() {
        let notifications = vec![
            Notification::Handle(handle(1)),
            Notification::Handles(vec![handle(2)]),
            Notification::Handle(handle(3)),
        ];
        let replies = packed(vec![Outgoing::Notifications(notifications)]);
        let told: Vec<_> = replies.iter().map(|reply| (reply.handles[0].handle, reply.all_handles)).collect();
        assert_eq!(told, [(1, false), (2, true), (3, false)]);
    }

    /// Guarantees E-4, S-2: large events are spread over replies, the revision comes after the last of them, and a lease does
    /// not wait for them.
    #[test]
    fn events_are_spread_over_replies_and_leases_are_not_kept_waiting() {
        let mut notifications: Vec<_> = (1..=50).map(|revision| event(revision, 10_000)).collect();
        notifications.push(Notification::UpTo(50));
        let replies = packed(vec![Outgoing::Notifications(notifications), Outgoing::Lease(12_000)]);
        assert!(replies.len() >= 4, "{} replies", replies.len());
        assert_eq!(replies[0].lease_ms, 12_000);
        assert!(replies.iter().all(|reply| reply.encoded_len() < 2 * REPLY_BYTES));
        let revisions: Vec<_> =
            replies.iter().flat_map(|r| r.events.iter().map(|event| event.revision)).collect();
        assert_eq!(revisions, (1..=50).collect::<Vec<_>>());
        let told: Vec<_> = replies.iter().map(|reply| reply.revision).collect();
        assert_eq!((told[0], told.last()), (0, Some(&50)));
    }

    /// A slow client does not make the cell look slow.
    #[tokio::test(start_paused = true)]
    async fn what_an_answer_waits_for_the_client_is_not_counted() {
        let counts = Arc::default();
        let (stream, mut told) = Outbox::new();
        let calls = vec![Call { number: 1, kind: RequestKind::Write }];
        let done = CompletionQueue::spawn(Arc::default()).callback(stream, calls, Arrival::now(&counts));
        tokio::time::advance(Duration::from_millis(10)).await;
        done(Err(ProposeError::Stopping { why: String::new(), under_way: false }));
        let outcomes = told.recv().await.expect("it is passed on");
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(packed(vec![*outcomes])[0].answers.len(), 1);
        let range = bramah_metrics::range_of(Duration::from_millis(10));
        assert_eq!(counts.traffic().writes.len(), range + 1);
    }

    fn large(number: u64) -> v1::Answer {
        let file = v1::FileContents { contents: vec![7; 256 << 10].into(), stat: None };
        let outcome = v1::Outcome { outcome: Some(v1::outcome::Outcome::Contents(file)) };
        v1::Answer { number, outcome: Some(outcome) }
    }

    /// Guarantees L-4, E-4: a lock that was granted, an event, and who leads don't wait until all answers are read.
    #[test]
    fn answers_do_not_keep_news_waiting() {
        let answers = Outgoing::Answers((1..=100).map(large).collect());
        let notifications = Outgoing::Notifications(vec![
            Notification::Handle(handle(1)),
            event(9, 1),
            Notification::UpTo(9),
        ]);
        let leader = v1::Leader { replica: 2, ..v1::Leader::default() };
        let rest = [Outgoing::Leader(leader.clone()), Outgoing::Members(vec![v1::Member::default()])];
        let replies = packed([answers, notifications].into_iter().chain(rest).collect());
        let first = &replies[0];
        assert!(replies.len() > 10 && first.answers.len() < 10);
        assert_eq!((first.handles.len(), first.events.len(), first.revision), (1, 1, 9));
        assert_eq!((first.leader.as_ref(), first.members.len()), (Some(&leader), 1));
        assert!(replies[1..].iter().all(|reply| reply.leader.is_none() && reply.members.is_empty()));
    }

    /// Guarantee S-3: a session is said to be over after all that was to say before, and the stream ends with that, whoever
    /// has more to say.
    #[tokio::test]
    async fn a_stream_ends_with_its_session() {
        use futures_util::StreamExt;
        let (sender, receiver) = Outbox::new();
        let mut replies = Box::pin(replies(v1::SessionReply::default(), receiver, Arc::default()));
        let send = |out| sender.send(out);
        send(Outgoing::Answers((1..=9).map(large).collect()));
        send(Outgoing::Ended(v1::Failure::default()));
        send(Outgoing::Leader(v1::Leader::default()));
        let mut all = Vec::new();
        while let Some(reply) = replies.next().await {
            all.push(reply.expect("no error"));
        }
        let ended: Vec<_> = all.iter().map(|reply| reply.ended.is_some()).collect();
        assert!(
            ended.len() > 2 && ended.iter().rposition(|ended| !ended) == Some(ended.len() - 2),
            "{ended:?}"
        );
        assert_eq!(all.iter().map(|reply| reply.answers.len()).sum::<usize>(), 9);
        drop(replies);
        assert!(sender.is_closed(), "the task behind it is told");
    }

    /// Guarantee S-2: a lease that comes while many answers wait for a slow client goes with the next reply.
    #[tokio::test]
    async fn a_lease_goes_before_answers_that_wait() {
        use futures_util::StreamExt;
        let (sender, receiver) = Outbox::new();
        let backlog = Arc::new(Backlog { keep_alives: AtomicUsize::new(1), ..Backlog::default() });
        let mut replies = Box::pin(replies(v1::SessionReply::default(), receiver, backlog));
        let send = |out| sender.send(out);
        send(Outgoing::Answers((1..=100).map(large).collect()));
        replies.next().await.expect("the head").expect("no error");
        let first = replies.next().await.expect("answers").expect("no error");
        assert!(first.lease_ms == 0 && first.answers.len() < 10);
        send(Outgoing::Lease(12_000));
        let second = replies.next().await.expect("more").expect("no error");
        assert!(second.lease_ms == 12_000 && !second.answers.is_empty());
        drop(sender);
        let rest: Vec<_> = replies.collect().await;
        let rest: usize = rest.into_iter().map(|reply| reply.expect("no error").answers.len()).sum();
        assert_eq!(first.answers.len() + second.answers.len() + rest, 100);
    }

    /// A KeepAlive is answered though no leader is there; an event that nobody may see makes no reply.
    #[test]
    fn nothing_is_sent_when_there_is_nothing_to_say() {
        let turn = Arc::new(tokio::sync::Semaphore::new(1));
        let taken = Arc::clone(&turn).try_acquire_owned().expect("it is free");
        assert!(
            packed(vec![
                Outgoing::Notifications(vec![Notification::More(taken)]),
                Outgoing::Notifications(Vec::new())
            ])
            .is_empty()
        );
        assert_eq!(turn.available_permits(), 1, "more may be taken");
    }

    /// Guarantee S-4: the client matches leases to its KeepAlives by counting the answers.
    #[test]
    fn each_keep_alive_gets_its_own_answer() {
        let replies = packed(vec![Outgoing::Lease(0), Outgoing::Lease(0), Outgoing::Lease(12_000)]);
        let answers: Vec<_> = replies.iter().map(|reply| (reply.keep_alive_failed, reply.lease_ms)).collect();
        assert_eq!(answers, [(true, 0), (true, 0), (false, 12_000)]);
    }
}
