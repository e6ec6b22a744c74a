//! The leader's side of the protocol with each cache: epochs, registrations, invalidations and leases.
//!
//! The leader numbers its messages, and a client acts on them in this order or not at all. So a client that has not seen
//! an invalidation has not seen a later lease either, and a write waits at most for the lease that had been granted when
//! the invalidation was sent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bramah_machine::caching::{PendingWrites, Touch};
use bramah_machine::planted::{self, Bug};
use bramah_machine::{Path, SessionId, State};
use bramah_wire::v1::CacheReply;
use tokio::time::Instant;

use super::holdings::{Holdings, Ticket};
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
    /// Sessions that may still use what an earlier leader allowed: until when, and in which subtrees.
    inherited: BTreeMap<SessionId, (Instant, Vec<Path>)>,
    held: Held,
    /// The ends of leases for which writes may be waiting.
    lease_ends: BTreeSet<(Instant, SessionId)>,
    renewals: Vec<Renewal>,
    next_sweep: Instant,
    invalidations: u64,
    leases_awaited: u64,
}

impl CachingSessions {
    /// For a new leader, whose `state` has all entries of its predecessors. These granted their last leases before it was
    /// elected (guarantee C-3).
    pub(crate) fn inherit(state: &State, now: Instant) -> Self {
        let mut sessions = Self {
            epochs: BTreeMap::new(),
            inherited: BTreeMap::new(),
            held: Held::default(),
            lease_ends: BTreeSet::new(),
            renewals: Vec::new(),
            next_sweep: now + SWEEP_INTERVAL,
            invalidations: 0,
            leases_awaited: 0,
        };
        for (session, subtrees) in state.cached_subtrees().filter(|_| !planted::is(Bug::CachesForgotten)) {
            let until = lease_end(now, state.cache_lease_ms(session).unwrap_or(0));
            subtrees.iter().for_each(|subtree| sessions.held.holdings.inherit(session, subtree));
            sessions.inherited.insert(session, (until, subtrees.to_vec()));
            sessions.lease_ends.insert((until, session));
        }
        sessions
    }

    /// Acts on a message that is meant for this leader.
    pub(crate) fn receive(
        &mut self,
        incoming: Incoming,
        state: &State,
        pending: &PendingWrites,
        now: Instant,
    ) {
        let (session, request) = (incoming.session, &incoming.request);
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
            let mut register = |path: Path| {
                epoch.paths.contains(&path)
                    || (pending.may_cache(state, session, &path) && self.held.hold(session, epoch, path))
            };
            let registered = request.register.iter().map(|text| Path::parse(text).is_ok_and(&mut register));
            let registered = registered.collect();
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
        self.release_inherited(session);
        if let Some(mut epoch) = self.epochs.remove(&session) {
            self.held.release_all(session, &mut epoch);
        }
    }

    fn release_inherited(&mut self, session: SessionId) {
        for subtree in self.inherited.remove(&session).into_iter().flat_map(|(_, subtrees)| subtrees) {
            self.held.holdings.release_inherited(session, &subtree);
        }
    }

    /// Forgets a session if it has ended. A client empties its cache before it ends its session, and the lease of a cache
    /// is over before its session expires.
    pub(crate) fn forget_if_ended(&mut self, session: SessionId, state: &State) {
        let is_known = self.epochs.contains_key(&session) || self.inherited.contains_key(&session);
        if is_known && state.session(session).is_none() {
            self.forget(session);
        }
    }

    /// Tells all caches to drop what these touches may change. Returns how often [`Self::take_unblocked`] must name the
    /// ticket before the write may be proposed.
    pub(crate) fn invalidate(&mut self, ticket: Ticket, touches: &[Touch], state: &State) -> usize {
        let mut blocked = self.held.holdings.block(ticket, touches, state);
        self.invalidations += blocked.invalidations.len() as u64;
        blocked.invalidations.sort_by_key(|(session, _)| *session);
        let of_sessions = blocked.invalidations.chunk_by(|(one, _), (next, _)| one == next);
        for message in of_sessions.flat_map(|of_session| of_session.chunks(PATHS_PER_MESSAGE)) {
            self.send_invalidation(message[0].0, message.iter().map(|(_, path)| path.clone()).collect());
        }
        blocked.times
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

    /// Takes out a ticket for each path or subtree that it waited for, and that no cache has any more.
    pub(crate) fn take_unblocked(&mut self) -> Vec<Ticket> {
        std::mem::take(&mut self.held.holdings.unblocked)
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

    /// When [`Self::pass_time`] is due next.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        let sweep = (!self.epochs.is_empty()).then_some(self.next_sweep);
        self.lease_ends.first().map(|(end, _)| *end).into_iter().chain(sweep).min()
    }

    /// Stops waiting for caches whose leases are over.
    pub(crate) fn pass_time(&mut self, state: &State, now: Instant) {
        while let Some(&(_, session)) = self.lease_ends.first().filter(|(end, _)| *end <= now) {
            self.lease_ends.pop_first();
            let mut was_awaited = self.inherited.get(&session).is_some_and(|(until, _)| *until <= now);
            if was_awaited {
                self.release_inherited(session);
            }
            if let Some(epoch) = self.epochs.get_mut(&session) {
                was_awaited |=
                    self.held.settle(session, epoch, |invalidation| invalidation.lease_until <= now);
            }
            if was_awaited {
                tracing::info!(
                    session = session.0,
                    "the cache of a session did not answer before its lease ended"
                );
                self.leases_awaited += 1;
            }
        }
        if self.next_sweep <= now {
            self.next_sweep = now + SWEEP_INTERVAL;
            self.sweep(state, now);
        }
    }

    /// A client that has cached anything asks for leases all the time.
    fn sweep(&mut self, state: &State, now: Instant) {
        self.epochs.retain(|session, epoch| {
            let is_alive = state.session(*session).is_some();
            let is_silent = epoch.last_heard.max(epoch.lease_until) + SWEEP_INTERVAL <= now;
            if !is_alive || (is_silent && epoch.bytes > 0) {
                self.held.release_all(*session, epoch);
                epoch.route = None;
            }
            is_alive
        });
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
