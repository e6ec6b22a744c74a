//! Passes the stream of one session on to a replica, except for its plain KeepAlives.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bramah_wire::leases::KeepAlive;
use bramah_wire::v1;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::replicas::{Renewed, Replicas, Upstream};
use super::standing::Standing;

/// One KeepAlive in this many goes to the replica on the stream. Its answer tells the client how far its watches have got.
const ON_STREAM: u32 = 16;

/// Maximum number of unanswered KeepAlives; further ones go to the replica, which has a limit of its own.
const MAX_KEEP_ALIVES: usize = 4;

/// After this many KeepAlives in a row without a lease, the stream ends. The client comes back, and gets another replica.
const MAX_FAILURES: u32 = 2;

/// The stream of a session between its client and a replica.
pub(super) struct Relay {
    pub(super) replicas: Arc<Replicas>,
    pub(super) upstream: Upstream,
    pub(super) session: u64,
    pub(super) nonce: Bytes,
    pub(super) to_replica: mpsc::Sender<Box<v1::SessionRequest>>,
    pub(super) to_client: mpsc::Sender<Box<v1::SessionReply>>,
    /// Whether calls were passed on since the last reply.
    pub(super) is_waiting: AtomicBool,
}

/// Removes the addresses of replicas from a reply. The client would move to them otherwise.
pub(super) fn hide_replicas(reply: &mut v1::SessionReply, replicas: &Replicas) {
    let of_opening = reply.opened.as_mut().map(|opened| &mut opened.members);
    for members in of_opening.into_iter().chain([&mut reply.members]) {
        replicas.learn(&std::mem::take(members));
    }
    if let Some(leader) = &mut reply.leader {
        leader.address.clear();
    }
}

impl Relay {
    /// Runs until one side ends the stream.
    pub(super) async fn run(
        self,
        requests: Streaming<v1::SessionRequest>,
        replies: Streaming<v1::SessionReply>,
    ) {
        tokio::select! {
            _ = self.pass_replies(replies) => {}
            _ = self.pass_requests(requests) => {}
            () = self.until_left_behind() => {}
            () = self.to_client.closed() => {}
        }
    }

    /// Completes when the session should move to another replica. Only a change counts: a stream is opened at a replica
    /// in bad standing only if no other one can be reached.
    async fn until_left_behind(&self) {
        let mut standing = self.upstream.standing().clone();
        standing.mark_unchanged();
        while standing.changed().await.is_ok() {
            match *standing.borrow_and_update() {
                Standing::LeftBehind => return,
                Standing::Superseded if self.is_waiting.load(Relaxed) => return,
                Standing::Superseded | Standing::Good => {}
            }
        }
    }

    async fn pass_replies(&self, mut replies: Streaming<v1::SessionReply>) -> Option<()> {
        loop {
            let failed = |_: &Status| self.upstream.note_failure();
            let mut reply = Box::new(replies.message().await.inspect_err(failed).ok()??);
            self.is_waiting.store(false, Relaxed);
            hide_replicas(&mut reply, &self.replicas);
            self.to_client.send(reply).await.ok()?;
        }
    }

    async fn pass_requests(&self, mut requests: Streaming<v1::SessionRequest>) -> Option<()> {
        let (mut renewing, mut keep_alives, mut failures) = (FuturesOrdered::new(), 0, 0);
        loop {
            let request = tokio::select! {
                request = requests.message() => request.ok()??,
                Some(renewed) = renewing.next() => {
                    self.answer(Result::unwrap_or(renewed, Renewed::Unavailable), &mut failures).await?;
                    continue;
                }
            };
            if !request.calls.is_empty() {
                if *self.upstream.standing().borrow() == Standing::Superseded {
                    return None;
                }
                self.is_waiting.store(true, Relaxed);
            }
            let is_plain = request == plain_keep_alive(request.confirmed);
            keep_alives = (keep_alives + u32::from(is_plain)) % ON_STREAM;
            if is_plain && keep_alives != 0 && renewing.len() < MAX_KEEP_ALIVES {
                let (session, nonce, confirmed) = (self.session, self.nonce.clone(), request.confirmed);
                renewing.push_back(self.upstream.renew(KeepAlive { session, nonce, confirmed }));
            } else {
                self.to_replica.send(Box::new(request)).await.ok()?;
            }
        }
    }

    /// The proxy never makes up a lease: it passes on one that the leader has granted after the KeepAlive arrived.
    async fn answer(&self, renewed: Renewed, failures: &mut u32) -> Option<()> {
        *failures = if renewed == Renewed::Unavailable { *failures + 1 } else { 0 };
        let lease_ms = match renewed {
            Renewed::AskOnStream => return self.to_replica.send(Box::new(plain_keep_alive(0))).await.ok(),
            Renewed::For(lease_ms) => lease_ms,
            Renewed::Unavailable if *failures < MAX_FAILURES => 0,
            Renewed::Unavailable => {
                self.upstream.note_failure();
                return None;
            }
        };
        let reply = v1::SessionReply { lease_ms, keep_alive_failed: lease_ms == 0, ..Default::default() };
        self.to_client.send(Box::new(reply)).await.ok()
    }
}

fn plain_keep_alive(confirmed: u64) -> v1::SessionRequest {
    v1::SessionRequest { keep_alive: true, confirmed, ..Default::default() }
}
