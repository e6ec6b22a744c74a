//! The leader's side of the protocol with each cache: epochs, registrations, invalidations and leases.
//!
//! The leader numbers its messages, and a client acts on them in this order or not at all. So a client that has not seen
//! an invalidation has not seen a later lease either, and a write waits at most for the lease that had been granted when
//! the invalidation was sent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

use bramah_machine::caching::{MAX_CACHE_LEASE_MS, PendingWrites, Touch};
use bramah_machine::planted::{self, Bug};
use bramah_machine::{Path, SessionId, State};
use bramah_wire::v1::CacheReply;
use tokio::time::Instant;

use super::holdings::{Cursor, Holdings, Scanned, Ticket, Turn};
use super::inherited::Inherited;
use super::links::{CacheCounts, Incoming, Route};

/// How much the leader remembers for one session, and for all. Further paths are read without a cache.
const MAX_SESSION_BYTES: usize = 16 << 20;
const MAX_BYTES: usize = 256 << 20;
/// What it takes to remember a path, besides its text.
const PATH_OVERHEAD: usize = 192;
/// Maximum number of paths in one invalidation: about 1 MiB of the longest ones.
const PATHS_PER_MESSAGE: usize = 256;
/// How often the leader looks for caches that have been silent for as long, and forgets what they hold.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// After about this many steps, such as paths that are invalidated or released, the other tasks of the thread get their turn.
const STEPS_PER_TURN: usize = 4_096;
/// The steps that a write gets when it arrives. A log entry has thousands of writes.
const FIRST_STEPS: usize = 16;
/// Once the registrations of one message have taken this many steps, the others are refused.
const STEPS_PER_MESSAGE: usize = 16_384;

/// A write on its way through the paths that it concerns.
struct Write {
    touches: Vec<Touch>,
    /// How many of them are dealt with.
    done: usize,
    cursor: Cursor,
    /// It has invalidated all paths, and goes through them again to wait.
    is_waiting: bool,
}

/// A session and its epoch, which waits for a lease.
pub(crate) type Renewal = (SessionId, u64);

/// The present epoch of a session.
struct Epoch {
    number: u64,
    /// `None`: the leader has ended the epoch. It remembers the number, to recognise late messages.
    route: Option<Route>,
    received: u64,
    sent: u64,
    last_heard: Instant,
    lease_until: Instant,
    is_renewing: bool,
    /// The registered paths that were not invalidated.
    paths: BTreeSet<Path>,
    /// Their size, with that of the unacknowledged ones.
    bytes: usize,
    unacknowledged: VecDeque<Invalidation>,
}

struct Invalidation {
    /// The number of its message.
    number: u64,
    /// From then on, a client that has not received it does not use its cache.
    lease_until: Instant,
    paths: Vec<Path>,
}

impl Epoch {
    fn send(&mut self, reply: CacheReply) {
        self.sent += 1;
        if let Some(route) = &self.route {
            route.send(CacheReply { epoch: self.number, number: self.sent, ..reply });
        }
    }
}

fn bytes_of(path: &Path) -> usize {
    PATH_OVERHEAD + path.as_str().len()
}

/// What all epochs hold.
#[derive(Default)]
struct Held {
    holdings: Holdings,
    paths: usize,
    bytes: usize,
    /// The work of the present turn.
    steps: usize,
}

impl Held {
    fn hold(&mut self, session: SessionId, epoch: &mut Epoch, path: Path) -> bool {
        let bytes = bytes_of(&path);
        let fits = epoch.bytes + bytes <= MAX_SESSION_BYTES && self.bytes + bytes <= MAX_BYTES;
        if !fits || !self.holdings.hold(session, &path) {
            return false;
        }
        (self.paths, self.bytes, epoch.bytes) = (self.paths + 1, self.bytes + bytes, epoch.bytes + bytes);
        epoch.paths.insert(path)
    }

    fn release(&mut self, session: SessionId, epoch: &mut Epoch, path: &Path) {
        let bytes = bytes_of(path);
        (self.paths, self.bytes, epoch.bytes) = (self.paths - 1, self.bytes - bytes, epoch.bytes - bytes);
        self.steps += 1;
        self.holdings.release(session, path);
    }

    /// Releases the oldest invalidations while they are `over`, and returns whether there were any.
    fn settle(
        &mut self,
        session: SessionId,
        epoch: &mut Epoch,
        over: impl Fn(&Invalidation) -> bool,
    ) -> bool {
        let before = epoch.unacknowledged.len();
        while let Some(invalidation) = epoch.unacknowledged.pop_front_if(|oldest| over(oldest)) {
            invalidation.paths.iter().for_each(|path| self.release(session, epoch, path));
        }
        epoch.unacknowledged.len() < before
    }

    fn release_all(&mut self, session: SessionId, epoch: &mut Epoch) {
        std::mem::take(&mut epoch.paths).iter().for_each(|path| self.release(session, epoch, path));
        self.settle(session, epoch, |_| true);
    }
}

/// What one leader knows of the caches of all sessions.
pub(crate) struct CachingSessions {
    epochs: BTreeMap<SessionId, Epoch>,
    inherited: Option<Inherited>,
    /// Messages that were not acted on yet.
    inbox: VecDeque<Incoming>,
    writes: BTreeMap<Ticket, Write>,
    /// The writes that can go on.
    runnable: VecDeque<Ticket>,
    /// The writes that wait for no cache any more.
    unblocked: Vec<Ticket>,
    held: Held,
    /// The ends of leases for which writes may be waiting.
    lease_ends: BTreeSet<(Instant, SessionId)>,
    renewals: Vec<Renewal>,
    next_sweep: Instant,
    /// The last session that the present sweep has looked at.
    swept: Option<SessionId>,
    invalidations: u64,
    leases_awaited: u64,
}

impl CachingSessions {
    /// For a new leader, whose `state` has all entries of its predecessors. These granted their last leases before it was
    /// elected (guarantee C-3).
    pub(crate) fn inherit(state: &State, now: Instant) -> Self {
        let inherits = state.has_cached_subtrees() && !planted::is(Bug::CachesForgotten);
        Self {
            epochs: BTreeMap::new(),
            inherited: inherits
                .then(|| Inherited::new(state.only_cached_subtrees(), lease_end(now, MAX_CACHE_LEASE_MS))),
            inbox: VecDeque::new(),
            writes: BTreeMap::new(),
            runnable: VecDeque::new(),
            unblocked: Vec::new(),
            swept: None,
            held: Held::default(),
            lease_ends: BTreeSet::new(),
            renewals: Vec::new(),
            next_sweep: now + SWEEP_INTERVAL,
            invalidations: 0,
            leases_awaited: 0,
        }
    }

    /// Accepts a message that is meant for this leader. Accept more only when none is left.
    pub(crate) fn accept(&mut self, incoming: Incoming) {
        self.inbox.push_back(incoming);
    }

    pub(crate) fn has_messages(&self) -> bool {
        !self.inbox.is_empty()
    }

    /// Whether [`Self::work`] has something to do at once.
    pub(crate) fn has_backlog(&self) -> bool {
        self.has_messages() || !self.runnable.is_empty() || !self.held.holdings.woken.is_empty()
    }

    /// Does a limited part of each kind of work. `state` has no entry of a later leader.
    pub(crate) fn work(&mut self, state: &State, pending: &PendingWrites, now: Instant) {
        self.held.steps = 0;
        while self.held.steps < STEPS_PER_TURN
            && let Some(incoming) = self.inbox.pop_front()
        {
            self.receive(incoming, state, pending, now);
        }
        self.end_leases(now);
        self.sweep(state, now);
        self.runnable.extend(self.held.holdings.woken.drain(..));
        let mut turn = Turn { state, steps_left: STEPS_PER_TURN, invalidations: Vec::new() };
        while turn.steps_left > 0
            && let Some(ticket) = self.runnable.pop_front()
        {
            turn.steps_left -= 1;
            if let Some(write) = self.writes.remove(&ticket)
                && !self.advance(ticket, write, &mut turn)
            {
                self.unblocked.push(ticket);
            }
        }
    }

    fn receive(&mut self, incoming: Incoming, state: &State, pending: &PendingWrites, now: Instant) {
        let session = incoming.session;
        let request = &incoming.request;
        let is_newer = self.epochs.get(&session).is_none_or(|epoch| epoch.number < request.epoch);
        if is_newer && request.number == 1 && state.session(session).is_some() {
            self.begin_epoch(&incoming, now);
        }
        let is_open = |epoch: &&mut Epoch| epoch.number == request.epoch && epoch.route.is_some();
        let Some(epoch) = self.epochs.get_mut(&session).filter(is_open) else { return incoming.reset() };
        if request.number <= epoch.received {
            // A copy. Its evictions would release paths that were registered again since.
            return;
        }
        if request.number > epoch.received + 1 {
            // The paths stay registered, because the client may use them until it hears of this.
            return incoming.reset();
        }
        (epoch.received, epoch.last_heard) = (request.number, now);
        self.held.settle(session, epoch, |invalidation| invalidation.number <= request.acknowledged);
        for path in request.evicted.iter().filter_map(|text| Path::parse(text).ok()) {
            if epoch.paths.remove(&path) {
                self.held.release(session, epoch, &path);
            }
        }
        if !request.register.is_empty() {
            let mut steps = 0;
            let mut register = |path: Path| {
                epoch.paths.contains(&path)
                    || (steps < STEPS_PER_MESSAGE
                        && pending.may_cache(state, session, &path, &mut steps)
                        && self.held.hold(session, epoch, path))
            };
            let registered = request.register.iter().map(|text| Path::parse(text).is_ok_and(&mut register));
            let registered = registered.collect();
            self.held.steps += steps;
            epoch.send(CacheReply { registered, ..CacheReply::default() });
        }
        if request.renew && !std::mem::replace(&mut epoch.is_renewing, true) {
            self.renewals.push((session, epoch.number));
        }
    }

    fn begin_epoch(&mut self, incoming: &Incoming, now: Instant) {
        self.forget(incoming.session);
        let epoch = Epoch {
            number: incoming.request.epoch,
            route: Some(incoming.route.clone()),
            received: 0,
            sent: 0,
            last_heard: now,
            lease_until: now,
            is_renewing: false,
            paths: BTreeSet::new(),
            bytes: 0,
            unacknowledged: VecDeque::new(),
        };
        self.epochs.insert(incoming.session, epoch);
    }

    /// Forgets a session whose cache is empty.
    fn forget(&mut self, session: SessionId) {
        if let Some(inherited) = &mut self.inherited {
            self.runnable.extend(inherited.note_empty(session));
            if inherited.sessions_left() == 0 {
                self.end_inheritance();
            }
        }
        if let Some(mut epoch) = self.epochs.remove(&session) {
            self.held.release_all(session, &mut epoch);
        }
    }

    fn end_inheritance(&mut self) {
        self.runnable.extend(self.inherited.take().into_iter().flat_map(Inherited::end));
    }

    /// Forgets a session if it has ended. A client empties its cache before it ends its session, and the lease of a cache
    /// is over before its session expires.
    pub(crate) fn forget_if_ended(&mut self, session: SessionId, state: &State) {
        let is_known = self.epochs.contains_key(&session) || self.inherited.is_some();
        if is_known && state.session(session).is_none() {
            self.forget(session);
        }
    }

    /// Begins to tell all caches to drop what these touches may change. Returns whether the write has to wait until
    /// [`Self::take_unblocked`] names its ticket.
    pub(crate) fn invalidate(&mut self, ticket: Ticket, touches: &[Touch], state: &State) -> bool {
        let write =
            Write { touches: touches.to_vec(), done: 0, cursor: Cursor::default(), is_waiting: false };
        self.advance(ticket, write, &mut Turn { state, steps_left: FIRST_STEPS, invalidations: Vec::new() })
    }

    /// Forgets a write that was refused.
    pub(crate) fn cancel(&mut self, ticket: Ticket) {
        self.writes.remove(&ticket);
    }

    /// Takes a write as far as it can go. Returns whether it has further to go.
    fn advance(&mut self, ticket: Ticket, mut write: Write, turn: &mut Turn<'_>) -> bool {
        let mut scanned = self.scan(ticket, &mut write, turn);
        if scanned == Scanned::All
            && !write.is_waiting
            && (write.cursor.has_found || self.inherited.is_some())
        {
            self.send_invalidations(turn);
            (write.done, write.is_waiting) = (0, true);
            scanned = self.scan(ticket, &mut write, turn);
        }
        self.send_invalidations(turn);
        self.runnable.extend((scanned == Scanned::OutOfSteps).then_some(ticket));
        if scanned != Scanned::All {
            self.writes.insert(ticket, write);
        }
        scanned != Scanned::All
    }

    fn scan(&mut self, ticket: Ticket, write: &mut Write, turn: &mut Turn<'_>) -> Scanned {
        let waiter = write.is_waiting.then_some(ticket);
        while let Some(touch) = write.touches.get(write.done) {
            if write.is_waiting
                && self.inherited.as_mut().is_some_and(|inherited| inherited.block(ticket, touch))
            {
                return Scanned::Waits;
            }
            match self.held.holdings.scan(touch, &mut write.cursor, waiter, turn) {
                Scanned::All => write.done += 1,
                stopped => return stopped,
            }
        }
        Scanned::All
    }

    fn send_invalidations(&mut self, turn: &mut Turn<'_>) {
        let mut invalidations = std::mem::take(&mut turn.invalidations);
        self.invalidations += invalidations.len() as u64;
        invalidations.sort_by_key(|(session, _)| *session);
        let of_sessions = invalidations.chunk_by(|(one, _), (next, _)| one == next);
        for message in of_sessions.flat_map(|of_session| of_session.chunks(PATHS_PER_MESSAGE)) {
            self.send_invalidation(message[0].0, message.iter().map(|(_, path)| path.clone()).collect());
        }
    }

    fn send_invalidation(&mut self, session: SessionId, paths: Vec<Path>) {
        let Some(epoch) = self.epochs.get_mut(&session) else { return };
        for path in &paths {
            epoch.paths.remove(path);
        }
        let invalidated = paths.iter().map(|path| path.as_str().to_owned()).collect();
        epoch.send(CacheReply { invalidated, ..CacheReply::default() });
        let lease_until = epoch.lease_until;
        epoch.unacknowledged.push_back(Invalidation { number: epoch.sent, lease_until, paths });
        if lease_until <= Instant::now() || planted::is(Bug::InvalidationNotAwaited) {
            self.held.settle(session, epoch, |_| true);
        } else {
            self.lease_ends.insert((lease_until, session));
        }
    }

    /// Takes out the writes that wait for no cache any more.
    pub(crate) fn take_unblocked(&mut self) -> Vec<Ticket> {
        std::mem::take(&mut self.unblocked)
    }

    pub(crate) fn has_renewals(&self) -> bool {
        !self.renewals.is_empty()
    }

    /// Takes out those who have asked for a lease.
    pub(crate) fn take_renewals(&mut self) -> Vec<Renewal> {
        std::mem::take(&mut self.renewals)
    }

    /// Answers a request for a lease. With a length, the caller has proved since the request that it still leads, and has
    /// extended the lease of the session.
    pub(crate) fn renew(&mut self, (session, number): Renewal, lease_ms: Option<u32>, now: Instant) {
        let Some(epoch) = self.epochs.get_mut(&session).filter(|epoch| epoch.number == number) else {
            return;
        };
        epoch.is_renewing = false;
        if let Some(lease_ms) = lease_ms {
            epoch.lease_until = lease_end(now, lease_ms);
            epoch.send(CacheReply { lease_ms, ..CacheReply::default() });
        }
    }

    /// When [`Self::work`] is due next if there is no backlog.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        let sweep = (!self.epochs.is_empty()).then_some(self.next_sweep);
        let inherited = self.inherited.as_ref().map(|inherited| inherited.until);
        [self.lease_ends.first().map(|(end, _)| *end), inherited, sweep].into_iter().flatten().min()
    }

    /// Stops waiting for caches whose leases are over.
    fn end_leases(&mut self, now: Instant) {
        let over = self.inherited.as_ref().filter(|inherited| inherited.until <= now);
        let mut silent = over.map_or(0, Inherited::sessions_left);
        let mut last = None;
        if over.is_some() {
            self.end_inheritance();
        }
        self.held.steps = 0;
        while self.held.steps < STEPS_PER_TURN
            && let Some(&(_, session)) = self.lease_ends.first().filter(|(end, _)| *end <= now)
        {
            self.lease_ends.pop_first();
            self.held.steps += 1;
            let Some(epoch) = self.epochs.get_mut(&session) else { continue };
            if self.held.settle(session, epoch, |invalidation| invalidation.lease_until <= now) {
                (silent, last) = (silent + 1, Some(session.0));
            }
        }
        if silent > 0 {
            tracing::info!(
                caches = silent,
                session = last,
                "caches did not respond before their leases expired"
            );
            self.leases_awaited += silent as u64;
        }
    }

    /// Forgets what silent caches hold. A client that has cached anything asks for leases all the time.
    fn sweep(&mut self, state: &State, now: Instant) {
        self.held.steps = 0;
        while self.next_sweep <= now && self.held.steps < STEPS_PER_TURN {
            let start = self.swept.map_or(Bound::Unbounded, Bound::Excluded);
            let Some((&session, epoch)) = self.epochs.range_mut((start, Bound::Unbounded)).next() else {
                (self.swept, self.next_sweep) = (None, now + SWEEP_INTERVAL);
                return;
            };
            (self.swept, self.held.steps) = (Some(session), self.held.steps + 1);
            if epoch.last_heard.max(epoch.lease_until) + SWEEP_INTERVAL <= now && epoch.bytes > 0 {
                self.held.release_all(session, epoch);
                epoch.route = None;
            }
            self.forget_if_ended(session, state);
        }
    }

    /// Writes the number of paths, and adds what has happened since the last call.
    pub(crate) fn count(&mut self, counts: &mut CacheCounts) {
        counts.paths = self.held.paths as u64;
        counts.invalidations += std::mem::take(&mut self.invalidations);
        counts.leases_awaited += std::mem::take(&mut self.leases_awaited);
    }
}

fn lease_end(now: Instant, lease_ms: u32) -> Instant {
    let length = Duration::from_millis(lease_ms.into());
    now + if planted::is(Bug::CacheLeaseCutShort) { length * 3 / 4 } else { length }
}

#[cfg(test)]
mod tests;
