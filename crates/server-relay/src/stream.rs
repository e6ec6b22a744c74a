//! Passes the stream of one session on to a replica, except for its plain KeepAlives.
//!
//! Most of a proxy's work is KeepAlives, so each wakes only two tasks, once: the one that reads the requests, and the one
//! that sends the replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use bramah_wire::leases::KeepAlive;
use bramah_wire::v1;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::replicas::{Renewed, Renewing, Replicas, Upstream};
use crate::standing::Standing;

/// One KeepAlive in this many goes to the replica on the stream. Its answer tells the client how far its watches have got.
const ON_STREAM: u64 = 16;

/// Maximum number of KeepAlives whose answers the client has not taken; further ones go to the replica, which has a limit
/// of its own.
const MAX_KEEP_ALIVES: u32 = 4;

/// The messages are boxed, because a channel has room for 32 from the start.
type ToReplica = mpsc::Sender<Box<v1::SessionRequest>>;

/// A session whose stream a replica has opened.
pub(crate) struct Relay {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) upstream: Upstream,
    pub(crate) session: u64,
    pub(crate) nonce: Bytes,
}

/// What the two directions of a stream and its waiting KeepAlives share.
struct Running {
    relay: Relay,
    /// It is weak, so that the replica sees the end of the client's requests.
    to_replica: mpsc::WeakSender<Box<v1::SessionRequest>>,
    /// [`MAX_KEEP_ALIVES`] limits this queue.
    notes: mpsc::UnboundedSender<Note>,
    keep_alives: AtomicU32,
    /// How many KeepAlives in a row got no lease.
    failures: AtomicU32,
    /// Whether calls were passed on since the last reply.
    is_waiting: AtomicBool,
}

/// What the proxy itself has for the client.
enum Note {
    /// 0: the KeepAlive has failed.
    Lease(u32),
    SignOfLife,
    /// The client comes back, and gets another replica.
    End,
}

/// Removes the addresses of replicas from a reply. The client would move to them otherwise.
pub(crate) fn hide_replicas(reply: &mut v1::SessionReply, replicas: &Replicas) {
    let of_opening = reply.opened.as_mut().map(|opened| &mut opened.members);
    for members in of_opening.into_iter().chain([&mut reply.members]) {
        replicas.learn(&std::mem::take(members));
    }
    if let Some(leader) = &mut reply.leader {
        leader.address.clear();
    }
}

impl Relay {
    /// Passes the requests on in a task, and returns the replies, beginning with `head`.
    pub(crate) fn start(
        self,
        head: v1::SessionReply,
        mut requests: Streaming<v1::SessionRequest>,
        (to_replica, mut replies): (ToReplica, Streaming<v1::SessionReply>),
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> impl Stream<Item = v1::SessionReply> + Send + 'static {
        let (notes, mut noted) = mpsc::unbounded_channel();
        let (keep_alives, failures, is_waiting) = Default::default();
        let weak = to_replica.downgrade();
        let running =
            Arc::new(Running { relay: self, to_replica: weak, notes, keep_alives, failures, is_waiting });
        let of_task = Arc::clone(&running);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = of_task.notes.closed() => {}
                () = stop => {}
                () = of_task.until_left_behind() => {}
                () = of_task.pass_requests(&mut requests, to_replica) => {}
            }
            of_task.note(Note::End);
        });
        let mut head = Some(Box::new(head));
        let mut is_over = false;
        stream::poll_fn(move |context| {
            if is_over || head.is_some() {
                return Poll::Ready(head.take().map(|head| *head));
            }
            let reply = match noted.poll_recv(context) {
                Poll::Ready(note) => note.and_then(|note| running.reply_for(note)),
                Poll::Pending => ready!(running.poll_reply(&mut replies, context)),
            };
            is_over = reply.as_ref().is_none_or(|reply| reply.ended.is_some());
            Poll::Ready(reply)
        })
    }
}

impl Running {
    /// Does nothing if the client is gone.
    fn note(&self, note: Note) {
        let _ = self.notes.send(note);
    }

    fn reply_for(&self, note: Note) -> Option<v1::SessionReply> {
        match note {
            Note::Lease(lease_ms) => {
                self.keep_alives.fetch_sub(1, Relaxed);
                Some(v1::SessionReply { lease_ms, keep_alive_failed: lease_ms == 0, ..Default::default() })
            }
            Note::SignOfLife => Some(v1::SessionReply::default()),
            Note::End => None,
        }
    }

    fn poll_reply(
        &self,
        replies: &mut Streaming<v1::SessionReply>,
        context: &mut Context<'_>,
    ) -> Poll<Option<v1::SessionReply>> {
        Poll::Ready(match ready!(replies.poll_next_unpin(context)) {
            Some(Ok(mut reply)) => {
                self.is_waiting.store(false, Relaxed);
                hide_replicas(&mut reply, &self.relay.replicas);
                Some(reply)
            }
            Some(Err(_)) => {
                self.relay.upstream.note_failure();
                None
            }
            None => None,
        })
    }

    /// Completes when calls wait at a replica that the cell has left behind.
    async fn until_left_behind(&self) {
        let mut standing = self.relay.upstream.standing().clone();
        standing.mark_unchanged();
        while standing.changed().await.is_ok() {
            if *standing.borrow_and_update() != Standing::Good && self.is_waiting.load(Relaxed) {
                return;
            }
        }
    }

    /// Completes only if the session should move. Otherwise the replica ends the stream, and its last replies say why.
    async fn pass_requests(
        self: &Arc<Self>,
        requests: &mut Streaming<v1::SessionRequest>,
        to_replica: ToReplica,
    ) {
        let Relay { upstream, session, nonce, .. } = &self.relay;
        // Sessions that began together must not all use their streams in the same round.
        let mut turn = session % ON_STREAM;
        while let Ok(Some(request)) = requests.message().await {
            if self.must_move_for(&request) {
                return;
            }
            self.is_waiting.fetch_or(!request.calls.is_empty(), Relaxed);
            let confirmed = request.confirmed;
            let is_plain = request == plain_keep_alive(confirmed);
            turn = (turn + u64::from(is_plain)) % ON_STREAM;
            if is_plain && turn != 0 && self.keep_alives.load(Relaxed) < MAX_KEEP_ALIVES {
                self.keep_alives.fetch_add(1, Relaxed);
                upstream
                    .renew(KeepAlive { session: *session, nonce: nonce.clone(), confirmed }, self.clone());
            } else if to_replica.send(Box::new(request)).await.is_err() {
                break;
            }
        }
        drop(to_replica);
        std::future::pending().await
    }

    fn must_move_for(&self, request: &v1::SessionRequest) -> bool {
        let Relay { replicas, upstream, .. } = &self.relay;
        let standing = *upstream.standing().borrow();
        match standing {
            Standing::Good => false,
            Standing::Superseded => !request.calls.is_empty(),
            Standing::LeftBehind | Standing::Foreign => replicas.has_better_than(upstream),
        }
    }

    /// Notes a KeepAlive without a lease, and fails it or moves the session.
    fn fail(&self, is_silent: bool) {
        let Relay { replicas, upstream, .. } = &self.relay;
        let is_repeated = self.failures.fetch_add(1, Relaxed) > 0;
        if !should_move(is_silent, is_repeated, replicas.has_better_than(upstream)) {
            return self.note(Note::Lease(0));
        }
        if is_silent {
            upstream.note_failure();
        }
        self.note(Note::End);
    }

    async fn ask_on_stream(self: Arc<Self>) {
        if let Some(to_replica) = self.to_replica.upgrade() {
            // If the stream has ended, its last reply says why.
            let _ = to_replica.send(Box::new(plain_keep_alive(0))).await;
        }
        self.keep_alives.fetch_sub(1, Relaxed);
    }
}

impl Renewing for Running {
    fn upstream(&self) -> &Upstream {
        &self.relay.upstream
    }

    fn still_waiting(&self) {
        self.note(Note::SignOfLife);
    }

    /// The proxy never makes up a lease: it passes on one that the leader has granted after the KeepAlive arrived.
    fn answer(self: Arc<Self>, renewed: Renewed) {
        match renewed {
            Renewed::For(lease_ms) => {
                self.failures.store(0, Relaxed);
                self.note(Note::Lease(lease_ms));
            }
            Renewed::AskOnStream => drop(tokio::spawn(self.ask_on_stream())),
            Renewed::Refused | Renewed::Silent => self.fail(renewed == Renewed::Silent),
        }
    }
}

/// Whether a session leaves a replica that has not renewed its lease. If the others do no better, the cell has no leader or
/// is overloaded, and moving would only add to the load. Repeated silence may come from a broken connection, though.
fn should_move(is_silent: bool, is_repeated: bool, has_better: bool) -> bool {
    if is_silent { has_better || is_repeated } else { has_better && is_repeated }
}

fn plain_keep_alive(confirmed: u64) -> v1::SessionRequest {
    v1::SessionRequest { keep_alive: true, confirmed, ..Default::default() }
}
