//! The caches whose sessions are connected to this replica: where their messages go, and how replies find them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bramah_machine::SessionId;
use bramah_wire::v1::{CacheReply, CacheRequest, RelayedCacheReply, RelayedCacheRequest};
use parking_lot::Mutex;

use super::queue::{Receiver, Sender, queue, size_of_message};
use crate::consensus::ReplicaId;

/// The leader's statistics on client caches. The first two are 0 on other replicas.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CacheCounts {
    /// Paths that sessions may have cached, counted once for each session.
    pub paths: u64,
    /// Requests that are waiting for caches to invalidate the paths that they change.
    pub held_requests: u64,
    /// How often a session was told to drop a path.
    pub invalidations: u64,
    /// How often a cache lease expired before its session had acknowledged an invalidation or a new leader.
    pub leases_awaited: u64,
}

/// A message of a cache, at the replica that it names as the leader.
pub(crate) struct Incoming {
    pub(super) session: SessionId,
    pub(super) request: CacheRequest,
    pub(super) route: Route,
}

impl Incoming {
    /// Whether it is meant for this leader of this term.
    pub(crate) fn is_for(&self, leader: ReplicaId, term: u64) -> bool {
        (self.request.leader, self.request.term) == (leader, term)
    }

    /// Tells the client to begin another epoch.
    pub(crate) fn reset(&self) {
        self.route.send(reset(self.request.epoch));
    }
}

fn reset(epoch: u64) -> CacheReply {
    CacheReply { epoch, reset: true, ..CacheReply::default() }
}

/// The way to the stream of a session.
#[derive(Clone)]
pub(super) enum Route {
    Here(Arc<Attached>),
    /// Through a follower, which knows the stream by this number.
    Relayed(Arc<Sender<RelayedCacheReply>>, u64),
}

impl Route {
    pub(super) fn send(&self, reply: CacheReply) {
        match self {
            Route::Here(attached) => attached.deliver(reply),
            Route::Relayed(follower, link) => {
                let bytes = size_of_message(&reply.invalidated) + reply.registered.len();
                follower.push(RelayedCacheReply { link: *link, reply: Some(reply) }, bytes);
            }
        }
    }
}

type Deliver = Box<dyn Fn(CacheReply) + Send>;

/// The stream of a session at this replica.
pub(super) struct Attached {
    /// `None` once the stream has ended. The leader may keep the route for longer.
    deliver: Mutex<Option<Deliver>>,
    /// The leader and the epoch in the last message.
    latest: Mutex<(ReplicaId, u64)>,
}

impl Attached {
    fn deliver(&self, reply: CacheReply) {
        if let Some(deliver) = &*self.deliver.lock() {
            deliver(reply);
        }
    }
}

/// All streams with a cache at this replica.
pub(crate) struct CacheLinks {
    replica: ReplicaId,
    attached: Mutex<BTreeMap<u64, Arc<Attached>>>,
    last_number: AtomicU64,
    to_this_replica: Sender<Incoming>,
    to_leader: Sender<RelayedCacheRequest>,
    pub(crate) counts: Mutex<CacheCounts>,
}

impl CacheLinks {
    /// Also returns the messages for this replica, and those for another leader.
    pub(crate) fn new(replica: ReplicaId) -> (Arc<Self>, Receiver<Incoming>, Receiver<RelayedCacheRequest>) {
        let (to_this_replica, incoming) = queue();
        let (to_leader, outgoing) = queue();
        let (attached, last_number, counts) = Default::default();
        (
            Arc::new(Self { replica, attached, last_number, to_this_replica, to_leader, counts }),
            incoming,
            outgoing,
        )
    }

    pub(crate) fn link(self: &Arc<Self>, session: SessionId, deliver: Deliver) -> CacheLink {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        let attached = Arc::new(Attached { deliver: Mutex::new(Some(deliver)), latest: Mutex::default() });
        self.attached.lock().insert(number, Arc::clone(&attached));
        CacheLink { links: Arc::clone(self), number, session, attached }
    }

    /// Accepts a message for this replica.
    pub(super) fn accept(&self, incoming: Incoming) {
        let bytes = size_of_request(&incoming.request);
        self.to_this_replica.push(incoming, bytes);
    }

    /// Passes on a reply from another replica.
    pub(super) fn deliver(&self, RelayedCacheReply { link, reply }: RelayedCacheReply) {
        if let (Some(attached), Some(reply)) = (self.attached.lock().get(&link), reply) {
            attached.deliver(reply);
        }
    }

    /// Ends the epochs with a leader that this replica cannot reach any more, because messages may have been lost.
    pub(super) fn reset_epochs_with(&self, leader: ReplicaId) {
        for attached in self.attached.lock().values() {
            let (with, epoch) = *attached.latest.lock();
            if with == leader {
                attached.deliver(reset(epoch));
            }
        }
    }

    pub(super) fn refuse(&self, relayed: RelayedCacheRequest) {
        let reply = relayed.request.map(|request| reset(request.epoch));
        self.deliver(RelayedCacheReply { link: relayed.link, reply });
    }
}

fn size_of_request(request: &CacheRequest) -> usize {
    size_of_message(request.evicted.iter().chain(&request.register))
}

/// Connects a session's cache to the leader for the lifetime of one session stream. Messages may be lost in
/// both directions; the protocol detects the loss.
pub struct CacheLink {
    links: Arc<CacheLinks>,
    number: u64,
    session: SessionId,
    attached: Arc<Attached>,
}

impl CacheLink {
    /// Sends a message to the leader that it names.
    pub fn send(&self, request: CacheRequest) {
        *self.attached.latest.lock() = (request.leader, request.epoch);
        if request.leader == self.links.replica {
            let route = Route::Here(Arc::clone(&self.attached));
            return self.links.accept(Incoming { session: self.session, request, route });
        }
        let bytes = size_of_request(&request);
        let relayed =
            RelayedCacheRequest { link: self.number, session: self.session.0, request: Some(request) };
        self.links.to_leader.push(relayed, bytes);
    }
}

impl Drop for CacheLink {
    fn drop(&mut self) {
        self.links.attached.lock().remove(&self.number);
        self.attached.deliver.lock().take();
    }
}

impl std::fmt::Debug for CacheLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "link of the cache of session {}", self.session)
    }
}
