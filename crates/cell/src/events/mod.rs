//! Delivers events to those who watch for them (guarantees E-1 to E-4).
//!
//! Applying an entry only appends its events to the [`ring`]. The dispatch task, which runs on the runtime
//! that serves clients, reads the ring, finds out who wants each event, and puts the event into the queues of
//! those followers. The queues are short. A follower whose queue is full reads on from the ring by itself, at
//! its own speed, and misses events only if the ring no longer keeps them. [`follower`] shows how far each
//! part has got.
//!
//! Here a `Follower` is one session's subscription, not a Raft follower. It gets the events of its watches
//! and of its handles. The session stream carries them to the client, with the revision up to which they are
//! complete (`server-grpc/session/notifications.rs`).
//!
//! After a lost connection the client resumes from that revision, at any replica, and `summaries` lets it
//! skip the events of others. With the revision it sends a random id, by which the state can tell whether a
//! rollback has undone that revision (`machine/cells/timeline.rs`).

mod interest;
mod ring;
mod summaries;
mod follower;
mod counts;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bramah_machine::{Event, SessionId};
use parking_lot::{Mutex, RwLock};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, watch};

pub use counts::WatchCounts;
pub use follower::{Begun, Delivery, Follower, MAX_WATCHES, MAX_WATCHES_OF_ONE, Told, TooManyWatches};
pub use interest::{Interest, Kinds};
pub(crate) use ring::{Bounds, Ring};

use follower::Inbox;
use interest::ancestors;
use summaries::Summaries;

/// How many events are taken from the ring at once.
const CHUNK: usize = 1_024;

/// How many events or followers the dispatch task handles before it lets other tasks on its thread run.
const STEPS_PER_YIELD: usize = 256;

/// The followers that want the events of one node, subtree or session, by their numbers.
type Followers = BTreeMap<u64, Arc<Inbox>>;

/// Which followers may want an event.
#[derive(Default)]
struct Index {
    exact: HashMap<Box<str>, Followers>,
    subtree: HashMap<Box<str>, Followers>,
    sessions: HashMap<SessionId, Followers>,
    all: Followers,
}

impl Index {
    fn places(&mut self, subtree: bool) -> &mut HashMap<Box<str>, Followers> {
        if subtree { &mut self.subtree } else { &mut self.exact }
    }

    fn add(&mut self, Interest { path, subtree, .. }: &Interest, number: u64, inbox: Arc<Inbox>) {
        self.places(*subtree).entry(path.as_str().into()).or_default().insert(number, inbox);
    }

    fn remove(&mut self, path: &str, subtree: bool, number: u64) {
        let places = self.places(subtree);
        let Some(wanting) = places.get_mut(path) else { return };
        wanting.remove(&number);
        if wanting.is_empty() {
            places.remove(path);
        }
    }

    fn enter(&mut self, session: SessionId, number: u64, inbox: Arc<Inbox>) {
        self.sessions.entry(session).or_default().insert(number, Arc::clone(&inbox));
        self.all.insert(number, inbox);
    }

    fn leave(&mut self, session: SessionId, number: u64) {
        self.all.remove(&number);
        let Some(wanting) = self.sessions.get_mut(&session) else { return };
        wanting.remove(&number);
        if wanting.is_empty() {
            self.sessions.remove(&session);
        }
    }

    /// The followers that may want an event. Some may occur twice.
    fn wanting<'a>(&'a self, event: &'a Event) -> impl Iterator<Item = &'a Followers> {
        let ways = (!self.subtree.is_empty()).then(|| ancestors(&event.path)).into_iter().flatten();
        let subtrees = ways.filter_map(|name| self.subtree.get(name));
        let session = event.change.told_to().and_then(|session| self.sessions.get(&session));
        self.exact.get(event.path.as_str()).into_iter().chain(subtrees).chain(session)
    }
}

/// The ring and its followers.
///
/// Locks are taken in this order: a follower's inbox, the index, the summaries, the ring.
#[derive(Default)]
pub(crate) struct Hub {
    bounds: Bounds,
    ring: Mutex<Ring>,
    summaries: Summaries,
    index: RwLock<Index>,
    /// The number of the newest follower.
    followers: AtomicU64,
    watches: AtomicUsize,
    /// How often a watch missed events.
    gaps: AtomicU64,
    /// Events before this place have been offered to the followers.
    handed_out: AtomicU64,
    /// The revision that corresponds to `handed_out`.
    handed_out_revision: AtomicU64,
    /// Wakes the dispatch task when the first follower appears.
    followed: Notify,
    /// Only one dispatch task at a time holds this lock.
    handing_out: tokio::sync::Mutex<()>,
}

impl Hub {
    pub(crate) fn has_follower(&self, session: SessionId) -> bool {
        self.index.read().sessions.contains_key(&session)
    }

    pub(crate) fn has_followers(&self) -> bool {
        !self.index.read().all.is_empty()
    }

    /// Starts empty, next to a state of this revision.
    pub(crate) fn new(bounds: Bounds, revision: u64) -> Arc<Self> {
        Arc::new(Self { bounds, ring: Mutex::new(Ring::new(bounds, revision)), ..Self::default() })
    }

    /// Appends the events of an entry that was just applied. Returns whether the dispatch task has to be
    /// woken for them: waking another thread costs more than finding out that nobody wants the events.
    pub(crate) fn push(&self, events: Vec<Event>) -> bool {
        let Some(batch) = self.ring.lock().push(events) else { return false };
        // A follower that enters the index after this line finds the events in the ring.
        let index = self.index.read();
        // If earlier events have not been handed out yet, these have to wait for them. Examining a large
        // batch is also left to the dispatch task, which lets other tasks run in between.
        let is_for_dispatch = !index.all.is_empty()
            && (self.handed_out.load(Ordering::Acquire) != batch.first
                || batch.events.len() > STEPS_PER_YIELD
                || batch.events.iter().any(|event| index.wanting(event).next().is_some()));
        if !is_for_dispatch {
            self.handed_out_to(batch.end(), batch.revision());
        }
        is_for_dispatch
    }

    /// A snapshot has replaced the state.
    pub(crate) fn reset(&self, revision: u64) {
        self.ring.lock().reset(revision);
    }

    /// Adds a follower for a session.
    pub(crate) fn follow(self: &Arc<Self>, session: SessionId) -> Follower {
        let number = self.followers.fetch_add(1, Ordering::Relaxed) + 1;
        let follower = Follower::new(Arc::clone(self), session, number);
        self.followed.notify_one();
        follower
    }

    /// All events from now on, one entry at a time.
    pub(crate) fn stream(self: &Arc<Self>, applied: watch::Receiver<u64>) -> EventStream {
        let next = self.ring.lock().end().place;
        EventStream { hub: Arc::clone(self), next, applied }
    }

    /// Hands out events for as long as the future is polled. `applied` must change after an entry's events
    /// are in the ring. A second call waits until the first one ends.
    pub(crate) async fn dispatch(self: Arc<Self>, mut applied: watch::Receiver<u64>) {
        let _only = self.handing_out.lock().await;
        loop {
            applied.mark_unchanged();
            self.hand_out().await;
            if self.index.read().all.is_empty() {
                // Without followers, the task isn't woken by applied entries either.
                self.followed.notified().await;
            } else if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Hands out everything that the ring holds.
    async fn hand_out(&self) {
        loop {
            let end = self.ring.lock().end();
            // The order matters: whoever follows from now on needs nothing that is already in the ring.
            if self.index.read().all.is_empty() {
                return self.handed_out_to(end.place, end.revision);
            }
            let at = self.handed_out.load(Ordering::Relaxed);
            let chunk = self.ring.lock().from(at, CHUNK);
            match chunk {
                None => self.resume_from_ring(at).await,
                Some(batches) if batches.is_empty() => return self.handed_out_to(end.place, end.revision),
                Some(batches) => self.hand_out_batches(&batches).await,
            }
        }
    }

    fn handed_out_to(&self, place: u64, revision: u64) {
        // The revision comes first: a follower that sees the place relies on it.
        self.handed_out_revision.fetch_max(revision, Ordering::Release);
        self.handed_out.fetch_max(place, Ordering::Release);
    }

    async fn hand_out_batches(&self, batches: &[ring::Batch]) {
        let mut found = Vec::new();
        let mut steps = 0;
        for batch in batches {
            for (place, event) in batch.from(self.handed_out.load(Ordering::Relaxed)) {
                found.extend(self.index.read().wanting(event).flat_map(BTreeMap::values).map(Arc::clone));
                let mut shared = None;
                for inbox in found.drain(..) {
                    inbox.offer(place, event, &mut shared, self.bounds.inbox);
                    yield_regularly(&mut steps).await;
                }
                yield_regularly(&mut steps).await;
            }
            self.handed_out_to(batch.end(), batch.revision());
        }
    }

    /// The ring no longer keeps some events that were not handed out yet. Every follower reads the ring
    /// itself to find out what it missed.
    async fn resume_from_ring(&self, at: u64) {
        let (first, followers) = {
            let index = self.index.read();
            (self.ring.lock().first(), index.all.values().map(Arc::clone).collect::<Vec<_>>())
        };
        let mut steps = 0;
        for inbox in followers {
            inbox.read_ring_from(at);
            yield_regularly(&mut steps).await;
        }
        self.handed_out.fetch_max(first, Ordering::Relaxed);
    }
}

async fn yield_regularly(steps: &mut usize) {
    *steps += 1;
    if steps.is_multiple_of(STEPS_PER_YIELD) {
        tokio::task::yield_now().await;
    }
}

/// All events of this replica, one entry at a time.
pub struct EventStream {
    hub: Arc<Hub>,
    next: u64,
    applied: watch::Receiver<u64>,
}

impl EventStream {
    /// The events of the next entry. Cancel-safe.
    ///
    /// # Errors
    /// `Lagged` if events were missed: the stream continues with the oldest ones still kept. `Closed` when
    /// the replica stops.
    pub async fn recv(&mut self) -> Result<Arc<[Event]>, RecvError> {
        loop {
            self.applied.mark_unchanged();
            let (batch, first) = {
                let ring = self.hub.ring.lock();
                (ring.from(self.next, 1), ring.first())
            };
            match batch.map(|batches| batches.into_iter().next()) {
                Some(Some(batch)) => {
                    self.next = batch.end();
                    return Ok(batch.events);
                }
                Some(None) => self.applied.changed().await.map_err(|_| RecvError::Closed)?,
                None => {
                    let left_out = first - self.next;
                    self.next = first;
                    return Err(RecvError::Lagged(left_out));
                }
            }
        }
    }
}
