//! The state of a client's connection, shared by the tasks that read from it, answer on it and enforce its time limits.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use bramah_balance::Time;
use futures_util::task::AtomicWaker;

use super::interim::InterimResponses;
use crate::message::framing::FramingError;
use crate::settings::Times;
use crate::time::clock::Clock;

/// The state of one connection. Only one thread writes to it, so `Relaxed` is enough.
#[derive(Debug)]
pub(crate) struct ConnectionState {
    pub(crate) clock: Clock,
    /// When bytes moved last. It is kept up to date only while bytes are blocked, and for tunnels.
    moved: AtomicU64,
    /// When the current head began; 0 outside a head.
    head_since: AtomicU64,
    /// When the last request ended, or the connection began.
    idle_since: AtomicU64,
    in_flight: AtomicU32,
    /// Whether bytes wait that the client does not take.
    blocked: AtomicBool,
    requests: AtomicU64,
    resets: Resets,
    /// The number of the first request that is refused, with all after it.
    refused_from: AtomicU64,
    framing_error: AtomicU8,
    /// Whether the connection must end with a reset, because the client would take an orderly end for the end of an
    /// answer.
    must_reset: AtomicBool,
    /// Whether a request without a body has said `Connection: close`, so that nothing may follow it (RFC 9112 §9.6).
    is_client_done: AtomicBool,
    held: HeldAnswers,
    /// For how many nanoseconds the client may take nothing, by the routes of its answers; 0 before the first.
    stall_limit: AtomicU64,
    /// Whether it is a tunnel, which carries something other than HTTP and ends each direction separately.
    tunnel: AtomicBool,
    /// Whether hyper serves it as HTTP/1, and can give it back while it is idle, which frees the buffers.
    can_rest: AtomicBool,
    /// Whether it gives them up right after the next answer, because its client does not seem to be busy.
    rests_at_once: AtomicBool,
    /// The number of complete requests that have come; `u64::MAX` before the first, and within one.
    received: AtomicU64,
    /// Whether hyper is being ended for that reason, and must leave the connection open.
    begins_rest: AtomicBool,
    /// The worker found that a time limit was exceeded.
    due: AtomicBool,
    /// The proxy drains.
    drains: AtomicBool,
    waker: AtomicWaker,
    pub(crate) interim: InterimResponses,
}

/// What the worker tells a connection. The worker checks all connections from time to time, which costs less than a
/// timer for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    Drain,
    /// It is idle, and should give up its buffers.
    Rest,
    Close(Overdue),
}

/// Counts the answers that have data for the client, by when the client last took some: in the current term or in the
/// previous one. A term is as long as an answer may be held. An answer that is still in the previous term when the
/// current one ends was held too long.
#[derive(Debug)]
struct HeldAnswers {
    term: AtomicU32,
    since: AtomicU64,
    counts: [AtomicU32; 2],
}

/// The term in which the client last took data of an answer: see [`HeldAnswers`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Term(u32);

impl HeldAnswers {
    fn new(now: u64) -> Self {
        HeldAnswers { term: AtomicU32::new(0), since: AtomicU64::new(now), counts: Default::default() }
    }

    fn count(&self, term: u32) -> &AtomicU32 {
        &self.counts[(term % 2) as usize]
    }

    fn too_long(&self, now: Time, limit: Duration) -> bool {
        if now.since(Time::from_nanos(self.since.load(Relaxed))) <= limit {
            return false;
        }
        let next = self.term.load(Relaxed).wrapping_add(1);
        if self.count(next).load(Relaxed) > 0 {
            return true;
        }
        self.term.store(next, Relaxed);
        self.since.store(now.nanos(), Relaxed);
        false
    }
}

/// Why a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    /// The head of a request took too long.
    Head,
    /// There was no request for too long.
    Idle,
    /// The client does not read its answers.
    Stalled,
    /// The client gives up most of its requests.
    Resets,
}

/// The requests that the client has given up lately, before their answers began.
#[derive(Debug, Default)]
struct Resets {
    /// When the count starts again.
    until: AtomicU64,
    count: AtomicU64,
    /// How many requests had begun when it started, and how many of those were in flight. A client may give up all of these.
    begun: AtomicU64,
    in_flight: AtomicU64,
}

/// How many requests a client may begin and give up in one window before their proportion matters. The connection then
/// gets GOAWAY, and its requests finish.
const FREE_RESETS: u64 = 1_000;
/// A client that gives up so many has ignored that, and its connection is closed.
const MOST_RESETS: u64 = 1_500;
const RESET_WINDOW: Duration = Duration::from_secs(10);

/// A client with shorter pauses is busy, and its connection keeps its buffers.
const REST_AFTER: Duration = Duration::from_millis(500);

impl ConnectionState {
    pub(crate) fn new(clock: Clock) -> Self {
        let now = clock.now().nanos().max(1);
        ConnectionState {
            clock,
            moved: AtomicU64::new(now),
            head_since: AtomicU64::new(now),
            idle_since: AtomicU64::new(now),
            in_flight: AtomicU32::new(0),
            blocked: AtomicBool::new(false),
            requests: AtomicU64::new(0),
            resets: Resets::default(),
            refused_from: AtomicU64::new(u64::MAX),
            framing_error: AtomicU8::new(0),
            must_reset: AtomicBool::new(false),
            is_client_done: AtomicBool::new(false),
            held: HeldAnswers::new(now),
            stall_limit: AtomicU64::new(0),
            tunnel: AtomicBool::new(false),
            can_rest: AtomicBool::new(false),
            rests_at_once: AtomicBool::new(true),
            received: AtomicU64::new(u64::MAX),
            begins_rest: AtomicBool::new(false),
            due: AtomicBool::new(false),
            drains: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            interim: InterimResponses::default(),
        }
    }

    /// Wakes the connection's task if a time limit was exceeded.
    pub(crate) fn check(&self, times: &Times) {
        if self.overdue(times).is_some() || self.may_rest() {
            self.due.store(true, Relaxed);
            self.waker.wake();
        }
    }

    /// Ends the connection once its requests have finished.
    pub(crate) fn drain(&self) {
        self.drains.store(true, Relaxed);
        self.waker.wake();
    }

    /// The next notice for the connection's task. `drains` is whether it already knows that the proxy drains.
    pub(crate) fn poll_notice(&self, times: &Times, drains: bool, cx: &Context<'_>) -> Poll<Notice> {
        self.waker.register(cx.waker());
        // A flood must not go on until the next check. For the rest, bytes may have moved since the check.
        if self.is_flooded() || self.due.load(Relaxed) && self.due.swap(false, Relaxed) {
            match self.overdue(times) {
                Some(overdue) => return Poll::Ready(Notice::Close(overdue)),
                None if self.may_rest() => return Poll::Ready(Notice::Rest),
                None => {}
            }
        }
        if self.rests_at_once.load(Relaxed) && self.may_rest() {
            return Poll::Ready(Notice::Rest);
        }
        if !drains && self.drains.load(Relaxed) { Poll::Ready(Notice::Drain) } else { Poll::Pending }
    }

    fn may_rest(&self) -> bool {
        let is_busy = self.is_answering()
            || self.blocked.load(Relaxed)
            || self.received.load(Relaxed) != self.requests();
        self.can_rest.load(Relaxed)
            && !(is_busy || self.is_tunnel() || self.drains.load(Relaxed))
            && (self.rests_at_once.load(Relaxed) || self.has_paused())
    }

    /// Whether the last request ended a while ago.
    pub(crate) fn has_paused(&self) -> bool {
        self.clock.now().since(Time::from_nanos(self.idle_since.load(Relaxed))) >= REST_AFTER
    }

    pub(crate) fn set_rests_at_once(&self, at_once: bool) {
        self.rests_at_once.store(at_once, Relaxed);
    }

    /// Records how many requests have come in full, unless another has begun.
    pub(crate) fn set_received(&self, requests: Option<u64>) {
        self.received.store(requests.unwrap_or(u64::MAX), Relaxed);
    }

    pub(crate) fn set_can_rest(&self, can_rest: bool) {
        self.can_rest.store(can_rest, Relaxed);
    }

    pub(crate) fn set_begins_rest(&self, begins_rest: bool) {
        self.begins_rest.store(begins_rest, Relaxed);
    }

    pub(crate) fn begins_rest(&self) -> bool {
        self.begins_rest.load(Relaxed)
    }

    pub(crate) fn moved(&self) {
        let blocked = self.blocked.load(Relaxed);
        if !blocked && !self.is_tunnel() {
            return;
        }
        let now = self.clock.now().nanos();
        self.moved.store(now, Relaxed);
        if blocked {
            self.blocked.store(false, Relaxed);
            // A request ends when the client has received its answer.
            self.idle_since.store(now, Relaxed);
        }
    }

    pub(crate) fn blocked(&self) {
        if !self.blocked.swap(true, Relaxed) {
            self.moved.store(self.clock.now().nanos(), Relaxed);
        }
    }

    /// Everything that was written has been sent.
    pub(crate) fn flushed(&self) {
        if self.blocked.load(Relaxed) {
            self.moved();
        }
    }

    /// How long nothing has moved.
    pub(crate) fn idle_for(&self) -> Duration {
        self.clock.now().since(Time::from_nanos(self.moved.load(Relaxed)))
    }

    /// Records whether the client is in the middle of a head.
    pub(crate) fn within_head(&self, within: bool) {
        if !within {
            self.head_since.store(0, Relaxed);
        } else if self.head_since.load(Relaxed) == 0 {
            self.head_since.store(self.clock.now().nanos().max(1), Relaxed);
        }
    }

    /// Refuses this request and all after it.
    pub(crate) fn refuse_from(&self, request: u64, error: FramingError) {
        if self.refused_from.load(Relaxed) == u64::MAX {
            self.framing_error.store(error.to_number(), Relaxed);
            self.refused_from.store(request, Relaxed);
        }
    }

    /// A request begins. Returns why it is refused, if it is.
    pub(crate) fn begin(&self) -> Option<FramingError> {
        self.in_flight.fetch_add(1, Relaxed);
        let number = self.requests.fetch_add(1, Relaxed);
        if number < self.refused_from.load(Relaxed) {
            None
        } else {
            FramingError::from_number(self.framing_error.load(Relaxed))
        }
    }

    /// A request ended, by an answer or because the client gave it up.
    pub(crate) fn end(&self, answered: bool) {
        let in_flight = self.in_flight.fetch_sub(1, Relaxed);
        let now = self.clock.now();
        self.idle_since.store(now.nanos(), Relaxed);
        if answered {
            return;
        }
        let resets = &self.resets;
        if now.nanos() >= resets.until.load(Relaxed) && !self.gives_up_more_than(FREE_RESETS) {
            resets.until.store((now + RESET_WINDOW).nanos(), Relaxed);
            resets.count.store(0, Relaxed);
            resets.begun.store(self.requests(), Relaxed);
            resets.in_flight.store((in_flight - 1).into(), Relaxed);
        }
        resets.count.fetch_add(1, Relaxed);
        if self.gives_up_more_than(FREE_RESETS) {
            self.drain();
        }
    }

    /// How many requests have begun.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }

    /// Whether the client waits for an answer.
    pub(crate) fn is_answering(&self) -> bool {
        self.in_flight.load(Relaxed) > 0
    }

    /// Sets whether the connection, if it ended now, must end with a reset.
    pub(crate) fn set_must_reset(&self, must_reset: bool) {
        self.must_reset.store(must_reset, Relaxed);
    }

    /// An answer begins, which the client may leave unread for this long. Among concurrent ones, the longest time counts.
    pub(crate) fn allow_stall(&self, limit: Duration) {
        let of_others = if self.in_flight.load(Relaxed) > 1 { self.stall_limit.load(Relaxed) } else { 0 };
        self.stall_limit.store(of_others.max(limit.as_nanos().try_into().unwrap_or(u64::MAX)), Relaxed);
    }

    /// An answer has data for the client. It calls this again whenever the client has taken some.
    pub(crate) fn hold(&self, before: Option<Term>) -> Term {
        let now = self.held.term.load(Relaxed);
        if before.map(|before| before.0) != Some(now) {
            self.release(before);
            self.held.count(now).fetch_add(1, Relaxed);
        }
        Term(now)
    }

    /// An answer has no data for the client at the moment.
    pub(crate) fn release(&self, before: Option<Term>) {
        if let Some(Term(before)) = before {
            self.held.count(before).fetch_sub(1, Relaxed);
        }
    }

    pub(crate) fn begin_tunnel(&self) {
        self.moved.store(self.clock.now().nanos(), Relaxed);
        self.tunnel.store(true, Relaxed);
    }

    pub(crate) fn is_tunnel(&self) -> bool {
        self.tunnel.load(Relaxed)
    }

    pub(crate) fn note_last_request(&self) {
        self.is_client_done.store(true, Relaxed);
    }

    pub(crate) fn is_client_done(&self) -> bool {
        self.is_client_done.load(Relaxed)
    }

    pub(crate) fn must_reset(&self) -> bool {
        self.must_reset.load(Relaxed)
    }

    /// Whether the client gives up most of its requests (HTTP/2's *rapid reset*, CVE-2023-44487).
    pub(crate) fn is_flooded(&self) -> bool {
        self.gives_up_more_than(MOST_RESETS)
    }

    fn gives_up_more_than(&self, allowed: u64) -> bool {
        let Resets { count, begun, in_flight, .. } = &self.resets;
        let given_up = count.load(Relaxed).saturating_sub(in_flight.load(Relaxed));
        given_up > allowed && given_up * 2 > self.requests() - begun.load(Relaxed)
    }

    /// The time limit that this connection exceeds, if any.
    pub(crate) fn overdue(&self, times: &Times) -> Option<Overdue> {
        let now = self.clock.now();
        let longer_than = |since: u64, limit: Duration| now.since(Time::from_nanos(since)) > limit;
        let head_since = self.head_since.load(Relaxed);
        let idle_since = self.idle_since.load(Relaxed);
        let blocked = self.blocked.load(Relaxed);
        let stall = match self.stall_limit.load(Relaxed) {
            0 => times.stream_idle,
            nanos => Duration::from_nanos(nanos),
        };
        // The next head is not read while an answer is under way. After its request has ended, bytes of the answer may
        // still wait.
        let idle = self.in_flight.load(Relaxed) == 0 && !blocked;
        if self.is_flooded() {
            Some(Overdue::Resets)
        } else if idle && head_since != 0 && longer_than(head_since.max(idle_since), times.head) {
            Some(Overdue::Head)
        } else if idle && longer_than(idle_since, times.idle) {
            Some(Overdue::Idle)
        } else if blocked && longer_than(self.moved.load(Relaxed), stall) || self.held.too_long(now, stall) {
            Some(Overdue::Stalled)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guarantee F-2: a client that reads slowly is not idle while bytes of its answer wait, and is idle from when it
    /// has them.
    #[test]
    fn who_still_takes_an_answer_is_not_idle() {
        let idle = Duration::from_millis(300);
        let times = Times { idle, ..Times::default() };
        let state = ConnectionState::new(Clock::start());
        state.within_head(false);
        state.begin();
        state.blocked();
        state.end(true);
        std::thread::sleep(idle * 2);
        assert_eq!(state.overdue(&times), None);
        let flushed = std::time::Instant::now();
        state.flushed();
        let overdue = state.overdue(&times);
        assert!(overdue.is_none() || flushed.elapsed() > idle, "{overdue:?}");
        std::thread::sleep(idle * 2);
        assert_eq!(state.overdue(&times), Some(Overdue::Idle));
    }
}
