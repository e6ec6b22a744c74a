//! A follower: one session's watches, the queue of events for it, and how it reads on from the ring when the
//! queue was too short.
//!
//! Every event has a *place*, its number in the order in which this replica applied events. These places say
//! how far things have got:
//!
//! | Value | The first event that … |
//! |---|---|
//! | `Ring::first` | the ring still keeps |
//! | `Ring::end` | has not been applied yet |
//! | `Hub::handed_out` | the dispatch task has not offered to the followers yet |
//! | `State::delivered` | [`Follower::next`] has not returned yet |
//! | `State::offered` | the queue may still accept: it has seen all earlier ones |
//! | `State::ring_from` | has to be read from the ring, because it never was in the queue |
//! | `Watch::from`, `State::own_from` | one watch, or the session itself, has not been told of |
//!
//! As long as the queue is long enough, `ring_from` is `None`:
//!
//! ```text
//! first              delivered             offered               handed_out             end
//!   |-- delivered ------|-- in the queue -----|-- of no interest -----|-- not offered yet --|
//! ```
//!
//! When the queue is full, or when a watch begins in the past, the follower first empties the queue and then
//! reads the ring. Once it reaches the end, the dispatch task offers events to it again, beginning there:
//!
//! ```text
//! first              delivered             ring_from                                    end
//!   |-- delivered ------|-- in the queue -----|-- read from the ring afterwards ------------|
//! ```
//!
//! If `first` has moved past `ring_from`, events are lost, and the follower reports which watches missed
//! some.
//!
//! A watch that begins in the past moves `delivered` back. The other watches' `from` keeps them from being
//! told twice.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bramah_machine::{AclNames, Event, SessionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::interest::Watches;
use super::ring::{Batch, End};
use super::summaries::{BLOCK, Subject};
use super::{Hub, Interest};

/// Maximum number of watches of one follower.
pub const MAX_WATCHES_OF_ONE: usize = 10_000;
/// Maximum number of watches of all followers of one replica together.
pub const MAX_WATCHES: usize = 1_000_000;

/// How many events of the ring are examined in one step.
const SCAN: usize = BLOCK as usize;

/// The watch was refused because a limit is reached. Cancelling another watch makes room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} has {watches} watches, which is the maximum; cancel some first",
    if *own { "the session" } else { "this replica" }
)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct TooManyWatches {
    /// How many watches there are.
    pub watches: usize,
    /// Whether these are the session's own watches. Otherwise they are those of the whole replica.
    pub own: bool,
}

/// The starting point of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Begun {
    /// The watch reports events after this revision.
    pub revision: u64,
    /// Earlier events may be missing, because some of the requested events are no longer retained. Read the
    /// data again.
    pub gap: bool,
}

/// An event, and why it is delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Delivery {
    /// The event.
    pub event: Arc<Event>,
    /// The numbers of the watches that match it.
    pub watches: Vec<u64>,
    /// The event reports a change to a handle of the follower's session that the session did not make itself.
    pub own: bool,
}

/// A batch of events that a follower receives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Told {
    /// The events in the order of their revisions.
    pub events: Vec<Delivery>,
    /// Watches that missed events, each with the revision after which it resumes. Everything in `events`
    /// happened before that revision. Read the data again.
    pub lagged: Vec<(u64, u64)>,
    /// Events about the session's own handles were missed: check the handles again.
    pub own_lagged: bool,
    /// All matching events up to this revision have been delivered. 0 means that this is not known. The
    /// revision goes back when a watch begins in the past.
    pub revision: u64,
}

impl Told {
    fn is_empty(&self) -> bool {
        self.events.is_empty() && self.lagged.is_empty() && !self.own_lagged
    }
}

/// A follower's queue and its progress.
pub(super) struct Inbox {
    session: SessionId,
    state: Mutex<State>,
    arrived: Notify,
}

#[derive(Default)]
struct State {
    watches: Watches,
    /// Events about the session's own handles are delivered from this place on.
    own_from: u64,
    /// Every event before this place has been delivered, except to watches that begin later.
    delivered: u64,
    /// Events that have not been delivered yet, in order.
    queue: VecDeque<(u64, Arc<Event>)>,
    /// Events before this place are refused when they are offered: they are known already, or of no interest.
    offered: u64,
    /// Events from this place on have to be read from the ring, after those in the queue.
    ring_from: Option<u64>,
    /// Everything up to this revision has been delivered when the queue is empty.
    delivered_revision: u64,
    /// The value of `delivered` that the watches' own `from` was last updated to.
    recorded: u64,
}

impl Inbox {
    /// Accepts an event if it is of interest and not known already. The first follower that wants the event
    /// makes the copy `shared`, which the others use too.
    pub(super) fn offer(&self, place: u64, event: &Event, shared: &mut Option<Arc<Event>>, most: usize) {
        let mut state = self.state.lock();
        if state.ring_from.is_some() || place < state.offered {
            return;
        }
        state.offered = place + 1;
        if !state.wants(self.session, place, event) {
            return;
        }
        if state.queue.len() < most {
            let event = shared.get_or_insert_with(|| Arc::new(event.clone()));
            state.queue.push_back((place, Arc::clone(event)));
        } else {
            state.ring_from = Some(place);
        }
        drop(state);
        self.arrived.notify_one();
    }

    /// Whether the queue was too short, so that the follower still has to read events from the ring.
    pub(super) fn lags(&self) -> bool {
        self.state.lock().ring_from.is_some()
    }

    /// Events from this place on won't be offered: the follower reads them from the ring.
    pub(super) fn read_ring_from(&self, from: u64) {
        let mut state = self.state.lock();
        if state.ring_from.is_none() {
            state.ring_from = Some(state.offered.max(from));
            self.arrived.notify_one();
        }
    }
}

impl State {
    fn is_own(&self, session: SessionId, place: u64, event: &Event) -> bool {
        place >= self.own_from && event.change.told_to() == Some(session)
    }

    fn wants(&self, session: SessionId, place: u64, event: &Event) -> bool {
        self.is_own(session, place, event) || self.watches.of(place, event).next().is_some()
    }

    /// The watches that an event is for, and whether it is for the session itself. `None` if nobody wants it
    /// any more.
    fn deliver(&self, session: SessionId, place: u64, event: &Event) -> Option<(Vec<u64>, bool)> {
        let mut watches: Vec<u64> = self.watches.of(place, event).collect();
        watches.sort_unstable();
        let own = self.is_own(session, place, event);
        (own || !watches.is_empty()).then_some((watches, own))
    }

    /// A watch wants events from an earlier place of the ring. Delivery restarts there, and no other watch is
    /// told twice. All events before the place `handed_out` have been offered.
    fn rewind(&mut self, from: u64, handed_out: u64) {
        if self.delivered != self.recorded {
            self.watches.delivered_before(self.delivered);
            self.own_from = self.own_from.max(self.delivered);
        }
        self.delivered = self.delivered.min(from);
        self.recorded = self.delivered;
        let keep = self.queue.partition_point(|(place, _)| *place < from);
        self.queue.truncate(keep);
        self.ring_from = Some(self.ring_from.unwrap_or(self.offered.max(handed_out)).min(from));
    }

    fn take_waiting(&mut self, session: SessionId, most: usize, told: &mut Told) {
        while told.events.len() < most
            && let Some((place, event)) = self.queue.pop_front()
        {
            if let Some((watches, own)) = self.deliver(session, place, &event) {
                told.events.push(Delivery { event, watches, own });
            }
            self.delivered = place + 1;
        }
    }

    fn take_from_ring(&mut self, session: SessionId, batches: &[Batch], most: usize, told: &mut Told) {
        let start = self.ring_from.unwrap_or(0);
        for (place, event) in batches.iter().flat_map(|batch| batch.from(start)).take(SCAN) {
            if told.events.len() >= most {
                return;
            }
            if let Some((watches, own)) = self.deliver(session, place, event) {
                told.events.push(Delivery { event: Arc::new(event.clone()), watches, own });
            }
            (self.delivered, self.ring_from) = (place + 1, Some(place + 1));
        }
    }

    /// The events before the place `first` are no longer kept.
    fn lose(&mut self, first: u64, end: End, told: &mut Told) {
        let losers = self.watches.lose_before(first, end.place);
        told.lagged.extend(losers.into_iter().map(|number| (number, end.revision)));
        if self.own_from < first {
            (told.own_lagged, self.own_from) = (true, end.place);
        }
        let wanted = self.watches.want_before(end.place) || self.own_from < end.place;
        let resume = if wanted { first } else { end.place };
        (self.delivered, self.recorded, self.ring_from) = (resume, resume, Some(resume));
    }

    /// The follower has reached the end of the ring. Later events are offered to it.
    fn caught_up(&mut self, end: End) {
        (self.ring_from, self.offered, self.delivered_revision) = (None, end.place, end.revision);
    }
}

/// Receives the events that match a session's watches, and those about the session's own handles. Dropping it
/// ends its watches.
pub struct Follower {
    hub: Arc<Hub>,
    inbox: Arc<Inbox>,
    number: u64,
}

impl Follower {
    pub(super) fn new(hub: Arc<Hub>, session: SessionId, number: u64) -> Self {
        // Nothing is accepted until the follower's first place is known.
        let state = State { offered: u64::MAX, ..State::default() };
        let inbox = Arc::new(Inbox { session, state: Mutex::new(state), arrived: Notify::new() });
        let mut state = inbox.state.lock();
        hub.index.write().enter(session, number, Arc::clone(&inbox));
        let end = hub.ring.lock().end();
        (state.own_from, state.delivered, state.recorded) = (end.place, end.place, end.place);
        state.caught_up(end);
        drop(state);
        Self { hub, inbox, number }
    }

    /// Begins a watch. Events after `interest.after` that are still kept come first. Whether the session may
    /// read the node is not checked here.
    ///
    /// # Errors
    /// If there are too many watches.
    pub fn watch(&self, interest: Interest) -> Result<Begun, TooManyWatches> {
        let mut state = self.inbox.state.lock();
        self.end_watch(&mut state, interest.number);
        self.admit(&state)?;
        self.hub.index.write().add(&interest, self.number, Arc::clone(&self.inbox));
        // Read the ring after updating the index: events that are not in the ring yet will be offered.
        let ring = self.hub.ring.lock();
        let end = ring.end();
        let kept = ring.place_after(interest.after.unwrap_or(0));
        drop(ring);
        let (begun, from) = match (interest.after, kept) {
            (None, _) => (Begun { revision: end.revision, gap: false }, end.place),
            (Some(after), Some(from)) => (Begun { revision: after, gap: false }, from),
            (Some(_), None) => (Begun { revision: end.revision, gap: true }, end.place),
        };
        if from < end.place {
            state.rewind(from, self.hub.handed_out.load(Ordering::Acquire));
            self.inbox.arrived.notify_one();
        }
        state.watches.insert(Interest { after: Some(begun.revision), ..interest }, from);
        Ok(begun)
    }

    fn admit(&self, state: &State) -> Result<(), TooManyWatches> {
        if state.watches.len() >= MAX_WATCHES_OF_ONE {
            return Err(TooManyWatches { watches: state.watches.len(), own: true });
        }
        let watches = self.hub.watches.fetch_add(1, Ordering::Relaxed);
        if watches >= MAX_WATCHES {
            self.hub.watches.fetch_sub(1, Ordering::Relaxed);
            return Err(TooManyWatches { watches, own: false });
        }
        Ok(())
    }

    /// Cancels a watch. No further events are delivered for it, including queued ones. Has no effect if there
    /// is no such watch.
    pub fn unwatch(&self, number: u64) {
        self.end_watch(&mut self.inbox.state.lock(), number);
    }

    /// Cancels the watches that match, and returns their numbers.
    pub fn unwatch_if(&self, matches: impl Fn(&Interest) -> bool) -> Vec<u64> {
        let mut state = self.inbox.state.lock();
        let numbers: Vec<u64> =
            state.watches.interests().filter(|it| matches(it)).map(|it| it.number).collect();
        numbers.iter().for_each(|number| self.end_watch(&mut state, *number));
        numbers
    }

    fn end_watch(&self, state: &mut State, number: u64) {
        if !state.watches.has(number) {
            return;
        }
        self.hub.watches.fetch_sub(1, Ordering::Relaxed);
        if let Some((path, subtree)) = state.watches.remove(number) {
            self.hub.index.write().remove(path.as_str(), subtree, self.number);
        }
    }

    /// Waits until there is something to deliver and returns it: at most `most` events, and at least one.
    /// Cancel-safe.
    pub async fn next(&mut self, most: usize) -> Told {
        loop {
            match self.take(most.max(1)) {
                Some(told) if !told.is_empty() => return told,
                // The ring has more.
                Some(_) => tokio::task::yield_now().await,
                None => self.inbox.arrived.notified().await,
            }
        }
    }

    /// Returns what can be delivered now. `None` if there is nothing and the ring holds nothing more either.
    pub(super) fn take(&self, most: usize) -> Option<Told> {
        let mut state = self.inbox.state.lock();
        let mut told = Told::default();
        state.take_waiting(self.inbox.session, most, &mut told);
        let mut more = false;
        if state.queue.is_empty()
            && told.events.len() < most
            && let Some(place) = state.ring_from
        {
            self.catch_up(&mut state, place, most, &mut told);
            more = state.ring_from.is_some();
        }
        if told.is_empty() && !more {
            return None;
        }
        told.revision = self.seen_by(&state);
        Some(told)
    }

    fn catch_up(&self, state: &mut State, place: u64, most: usize, told: &mut Told) {
        let place = self.skip(state, place);
        let ring = self.hub.ring.lock();
        let chunk = ring.from(place, SCAN);
        let first = ring.first();
        let end = ring.end();
        drop(ring);
        match chunk {
            Some(batches) => state.take_from_ring(self.inbox.session, &batches, most, told),
            None => {
                state.lose(first, end, told);
                self.hub.gaps.fetch_add(told.lagged.len() as u64, Ordering::Relaxed);
            }
        }
        // The inbox is locked, so whatever is applied after this line will be offered later.
        let end = self.hub.ring.lock().end();
        if state.ring_from == Some(end.place) {
            state.caught_up(end);
        }
    }

    /// Passes over events that are certainly of no interest, and returns the place after them.
    fn skip(&self, state: &mut State, from: u64) -> u64 {
        // Asking for more subjects would take longer than examining the events.
        if state.watches.len() > SCAN {
            return from;
        }
        let watched = state.watches.places();
        let subjects = watched
            .map(|(path, subtree)| if subtree { Subject::Subtree(path) } else { Subject::Node(path) })
            .chain([Subject::Session(self.inbox.session)]);
        let place = self.hub.summaries.skip(&self.hub.ring, from, subjects);
        if place > from {
            (state.delivered, state.ring_from) = (place, Some(place));
        }
        place
    }

    /// The newest ACL names of the events' nodes, or those that a node had when it was deleted. An event must
    /// not reveal what has been hidden since.
    pub fn newest_acls(&self, events: &[Delivery]) -> Vec<Arc<AclNames>> {
        let ring = self.hub.ring.lock();
        events.iter().map(|delivery| ring.newest_acl(&delivery.event)).collect()
    }

    /// All matching events up to this revision have been returned by [`Follower::next`]. 0 means that this is
    /// not known. Cheap.
    pub fn seen(&self) -> u64 {
        self.seen_by(&self.inbox.state.lock())
    }

    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.inbox.state.lock().queue.len()
    }

    fn seen_by(&self, state: &State) -> u64 {
        if let Some((_, event)) = state.queue.front() {
            return event.revision - 1;
        }
        let revision_before = |place| self.hub.ring.lock().revision_before(place).unwrap_or(0);
        if let Some(place) = state.ring_from {
            return revision_before(place);
        }
        // An event can be delivered shortly before the dispatch task records that it handed the event out.
        let ahead = state.delivered > self.hub.handed_out.load(Ordering::Acquire);
        // Read after the place, so that it is at least as new.
        let handed_out = self.hub.handed_out_revision.load(Ordering::Acquire).max(state.delivered_revision);
        if ahead { handed_out.max(revision_before(state.delivered)) } else { handed_out }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let state = self.inbox.state.lock();
        self.hub.watches.fetch_sub(state.watches.len(), Ordering::Relaxed);
        let mut index = self.hub.index.write();
        for (path, subtree) in state.watches.places() {
            index.remove(path, subtree, self.number);
        }
        index.leave(self.inbox.session, self.number);
    }
}
