//! The client's side of the protocol with the leader: epochs, registrations, invalidations and leases. It does no I/O.
//!
//! Whatever goes wrong ends the epoch, and the next one begins with an empty store.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::limits::{MAX_CACHE_REQUEST_BYTES, MAX_PATHS_PER_CACHE_REQUEST};
use bramah_wire::v1::{CacheReply, CacheRequest, Leader};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::store::{Registration, Store};

/// The client shortens each lease by this fraction, because its clock may run slower than the leader's.
const DRIFT_DIVISOR: u32 = 8;
/// A message counts as lost if the leader has not answered it for this long.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// The first and the longest pause after an epoch that failed. It doubles each time.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(25), Duration::from_secs(1));
/// Maximum number of paths that wait for their registration. Further ones are read without a cache.
const MAX_REGISTERING: usize = 4_096;
/// How many bytes of a request its paths may take, with a few for the encoding of each.
const PATH_BYTES: usize = MAX_CACHE_REQUEST_BYTES - 8 * MAX_PATHS_PER_CACHE_REQUEST;

/// What the public types ask of the protocol.
pub(crate) enum CacheCommand {
    /// The client is about to declare a subtree. Each new leader waits for its word from now on.
    Enable,
    /// The sender is dropped if the path may not be cached now.
    Register(Arc<str>, oneshot::Sender<Registration>),
    /// Nobody uses the cache any more.
    Empty,
}

/// One conversation with one leader, on one stream.
struct Epoch {
    number: u64,
    /// The replica and its term.
    leader: (u64, u64),
    sent: u64,
    received: u64,
    must_acknowledge: bool,
    /// The callers that wait for the registration of each path.
    callers: BTreeMap<Arc<str>, Vec<oneshot::Sender<Registration>>>,
    to_register: VecDeque<Arc<str>>,
    /// The paths of each unanswered request, and when it was sent.
    registering: VecDeque<(Instant, Vec<Arc<str>>)>,
    /// When the client asked for a lease, by the clocks of the runtime and of the store.
    renewing: Option<(Instant, Duration)>,
    next_renewal: Instant,
}

pub(crate) struct CacheProtocol {
    store: Arc<Store>,
    is_enabled: bool,
    epoch: Option<Epoch>,
    last_epoch: u64,
    /// The leader with which the last epoch failed, and when the next one with it may begin.
    failed: Option<((u64, u64), Instant)>,
    backoff: Duration,
}

impl CacheProtocol {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        Self { store, is_enabled: false, epoch: None, last_epoch: 0, failed: None, backoff: BACKOFF.0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_enabled || self.store.is_empty()
    }

    /// `may_cache`: the session is neither in jeopardy nor ending.
    pub(crate) fn perform(&mut self, command: CacheCommand, may_cache: bool) {
        match command {
            CacheCommand::Enable => self.is_enabled = true,
            CacheCommand::Empty => self.empty(),
            CacheCommand::Register(path, caller) => match (self.store.registration(&path), &mut self.epoch) {
                (Some(registration), _) => drop(caller.send(registration)),
                (None, Some(epoch)) if may_cache && epoch.callers.len() < MAX_REGISTERING => {
                    let callers = epoch.callers.entry(Arc::clone(&path)).or_default();
                    epoch.to_register.extend(callers.is_empty().then_some(path));
                    callers.push(caller);
                }
                (None, _) => {}
            },
        }
    }

    /// Drops all that is cached. The beginning of the next epoch tells the leader so.
    pub(crate) fn empty(&mut self) {
        self.store.clear();
        (self.epoch, self.failed) = (None, None);
    }

    /// To be called when the stream is lost or replaced. The store stays valid until its lease ends, because the leader
    /// waits for that.
    pub(crate) fn connection_lost(&mut self) {
        (self.epoch, self.failed) = (None, None);
    }

    fn fail(&mut self, now: Instant) {
        self.store.clear();
        self.failed = self.epoch.take().map(|epoch| (epoch.leader, now + self.backoff));
        self.backoff = (self.backoff * 2).min(BACKOFF.1);
    }

    /// Ends and begins epochs. `leader` is the last one that the client has heard of; none without a connection.
    pub(crate) fn tick(&mut self, leader: Option<&Leader>, now: Instant) {
        if self.epoch.as_ref().and_then(Epoch::overdue).is_some_and(|at| now >= at) {
            self.fail(now);
        }
        self.failed.take_if(|(_, until)| now >= *until);
        let Some(leader) = leader.filter(|_| self.is_enabled).map(|leader| (leader.replica, leader.term))
        else {
            return;
        };
        let current = self.epoch.as_ref().map(|epoch| epoch.leader).or(self.failed.map(|(with, _)| with));
        if current != Some(leader) {
            self.empty();
            self.last_epoch += 1;
            self.epoch = Some(Epoch::new(self.last_epoch, leader, now));
        }
    }

    /// Acts on a message of the leader.
    pub(crate) fn replied(&mut self, reply: CacheReply, now: Instant) {
        let Some(epoch) = self.epoch.as_mut().filter(|epoch| epoch.number == reply.epoch) else { return };
        if reply.reset || reply.number != epoch.received + 1 {
            return self.fail(now);
        }
        (epoch.received, self.backoff) = (reply.number, BACKOFF.0);
        if !reply.invalidated.is_empty() {
            self.store.invalidate(&reply.invalidated);
            epoch.must_acknowledge = true;
        }
        if !reply.registered.is_empty() {
            let asked =
                epoch.registering.pop_front().filter(|(_, paths)| paths.len() == reply.registered.len());
            let Some((_, paths)) = asked else { return self.fail(now) };
            for (path, is_registered) in paths.into_iter().zip(reply.registered) {
                let callers = epoch.callers.remove(&path).unwrap_or_default();
                let Some(registration) = is_registered.then(|| self.store.register(path)) else { continue };
                for caller in callers {
                    // The caller may have stopped waiting.
                    let _ = caller.send(registration);
                }
            }
        }
        if let Some((asked, asked_by_store)) = epoch.renewing.take_if(|_| reply.lease_ms > 0) {
            let length = Duration::from_millis(reply.lease_ms.into());
            self.store.extend_lease(asked_by_store + length - length / DRIFT_DIVISOR);
            epoch.next_renewal = asked + length / 3;
        }
    }

    /// When to ask for a lease. An empty cache needs none.
    fn next_renewal(&self) -> Option<Instant> {
        let epoch = self.epoch.as_ref().filter(|epoch| epoch.renewing.is_none())?;
        (!epoch.callers.is_empty() || !self.store.is_empty()).then_some(epoch.next_renewal)
    }

    /// Whether [`CacheProtocol::next_request`] has something that cannot wait. Evictions wait for another message, unless
    /// they fill one (guarantee C-5).
    pub(crate) fn has_unsent(&self, now: Instant) -> bool {
        self.epoch.as_ref().is_some_and(|epoch| {
            epoch.sent == 0
                || epoch.must_acknowledge
                || !epoch.to_register.is_empty()
                || self.next_renewal().is_some_and(|at| now >= at)
                || self.store.evictions() >= MAX_PATHS_PER_CACHE_REQUEST
        })
    }

    /// The next message, which must be sent.
    pub(crate) fn next_request(&mut self, now: Instant) -> Option<CacheRequest> {
        let renew = self.next_renewal().is_some_and(|at| now >= at);
        let epoch = self.epoch.as_mut()?;
        let mut paths = 0;
        let mut bytes = 0;
        let mut fits = |path: &str| {
            (paths, bytes) = (paths + 1, bytes + path.len());
            paths <= MAX_PATHS_PER_CACHE_REQUEST && bytes <= PATH_BYTES
        };
        let asked: Vec<_> =
            std::iter::from_fn(|| epoch.to_register.pop_front_if(|path| fits(path))).collect();
        let evicted = self.store.take_evicted(&asked, fits);
        let register = asked.iter().map(Arc::to_string).collect();
        epoch.registering.extend((!asked.is_empty()).then_some((now, asked)));
        if renew {
            epoch.renewing = Some((now, self.store.now()));
        }
        (epoch.sent, epoch.must_acknowledge) = (epoch.sent + 1, false);
        let Epoch { leader: (leader, term), sent: number, received: acknowledged, .. } = *epoch;
        Some(CacheRequest {
            epoch: epoch.number,
            number,
            leader,
            term,
            acknowledged,
            evicted,
            register,
            renew,
        })
    }

    /// When there is something to do next. `can_send`: the connection accepts messages.
    pub(crate) fn next_due(&self, can_send: bool) -> Option<Instant> {
        let overdue = self.epoch.as_ref().and_then(Epoch::overdue);
        let renewal = self.next_renewal().filter(|_| can_send);
        [overdue, renewal, self.failed.map(|(_, until)| until)].into_iter().flatten().min()
    }
}

impl Epoch {
    fn new(number: u64, leader: (u64, u64), now: Instant) -> Self {
        Self {
            number,
            leader,
            sent: 0,
            received: 0,
            must_acknowledge: false,
            callers: BTreeMap::new(),
            to_register: VecDeque::new(),
            registering: VecDeque::new(),
            renewing: None,
            next_renewal: now,
        }
    }

    fn overdue(&self) -> Option<Instant> {
        let asked = [self.registering.front().map(|(at, _)| *at), self.renewing.map(|(at, _)| at)];
        asked.into_iter().flatten().min().map(|oldest| oldest + ANSWER_LIMIT)
    }
}

#[cfg(test)]
mod tests;
