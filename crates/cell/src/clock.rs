//! The cell's time. The wall clock is read only when a cell begins. After that the leader's monotonic clock
//! advances the cell's own time, so a wall clock that jumps can't make the cell forget an idempotency key
//! early.

pub(crate) mod retries;
pub(crate) mod ticks;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// A source of milliseconds since 1970.
#[derive(Clone)]
pub struct WallClock(Arc<dyn Fn() -> u64 + Send + Sync>);

impl WallClock {
    /// The system's clock.
    pub fn system() -> Self {
        Self::from_fn(|| {
            SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
        })
    }

    /// A clock that the caller supplies, for simulations.
    pub fn from_fn(now_ms: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(now_ms))
    }

    /// The current time.
    pub fn now_ms(&self) -> u64 {
        (self.0)()
    }
}

impl std::fmt::Debug for WallClock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WallClock")
    }
}

/// When something last happened. One task notes it, and any thread can ask.
pub(crate) struct LastTime {
    since: Instant,
    at_ms: AtomicU64,
}

impl Default for LastTime {
    fn default() -> Self {
        Self { since: Instant::now(), at_ms: AtomicU64::new(0) }
    }
}

impl LastTime {
    /// Notes that it has just happened.
    pub(crate) fn now(&self) {
        self.at(Instant::now());
    }

    /// Notes that it has happened at this time.
    pub(crate) fn at(&self, time: Instant) {
        self.at_ms.store(time.saturating_duration_since(self.since).as_millis() as u64, Ordering::Relaxed);
    }

    /// How long ago it happened, or this was created.
    pub(crate) fn ago(&self) -> Duration {
        self.since.elapsed().saturating_sub(Duration::from_millis(self.at_ms.load(Ordering::Relaxed)))
    }
}

/// The time that the leader stamps on log entries: the state's time when this leader took over, plus the time
/// that has passed since. It stands still while there is no leader.
#[derive(Debug)]
pub(crate) struct CellTime {
    wall: WallClock,
    term: u64,
    anchor: Option<(u64, Instant)>,
    /// Since when the leader of `term` has had no majority.
    paused: Option<Instant>,
}

impl CellTime {
    /// The wall clock is used only if the cell has no time yet.
    pub(crate) fn new(wall: WallClock) -> Self {
        Self { wall, term: 0, anchor: None, paused: None }
    }

    /// The time of day, which never decides anything.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.wall.now_ms()
    }

    /// Notes whether this replica leads. A leader that has lost its majority may get it back in the same term, and the
    /// time in between does not count, because no client could renew a lease.
    pub(crate) fn set_leading(&mut self, leads: bool) {
        let now = Instant::now();
        if let (Some(paused), Some((_, since))) = (self.paused, &mut self.anchor) {
            *since += now - paused.max(*since);
        }
        self.paused = (!leads).then_some(now);
    }

    /// The time in milliseconds for an entry of the leader of `term`. `state_ms` is the time of this
    /// replica's state.
    pub(crate) fn now_ms(&mut self, term: u64, state_ms: u64) -> u64 {
        // A caller with an older term is late. The time of the newer term goes on.
        if self.term < term {
            (self.term, self.anchor) = (term, None);
        }
        let start = || if state_ms == 0 { self.wall.now_ms() } else { state_ms };
        let (start_ms, since) = *self.anchor.get_or_insert_with(|| (start(), Instant::now()));
        let until = self.paused.unwrap_or_else(Instant::now);
        let now_ms = start_ms + until.saturating_duration_since(since).as_millis() as u64;
        if now_ms < state_ms {
            // Entries of the previous leader may still have been unapplied when this term began.
            self.anchor = Some((state_ms, Instant::now()));
        }
        now_ms.max(state_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A jump of the wall clock changes nothing: idempotency keys are kept for as long as guarantee S-6
    /// promises.
    #[tokio::test(start_paused = true)]
    async fn a_jump_of_the_wall_clock_moves_nothing() {
        let mut time = CellTime::new(WallClock::from_fn(|| 1_000));
        assert_eq!(time.now_ms(1, 0), 1_000, "a new cell begins with the wall clock");
        tokio::time::advance(Duration::from_millis(250)).await;
        assert_eq!(time.now_ms(1, 1_000), 1_250);
        let mut successor = CellTime::new(WallClock::from_fn(|| 9_000_000));
        assert_eq!(successor.now_ms(2, 1_250), 1_250, "a new leader goes on from the state's time");
        tokio::time::advance(Duration::from_millis(10)).await;
        assert_eq!(successor.now_ms(2, 1_250), 1_260);
        assert_eq!(successor.now_ms(4, 1_300), 1_300, "led again, after others moved the time");
        assert_eq!(successor.now_ms(4, 2_000), 2_000, "what others stamped was applied late");
        tokio::time::advance(Duration::from_millis(10)).await;
        assert_eq!(successor.now_ms(4, 2_000), 2_010, "and it goes on from there");
    }

    /// A call from a task that has not heard of the newer term changes nothing: the time does not stand still
    /// for it.
    #[tokio::test(start_paused = true)]
    async fn an_older_term_moves_nothing() {
        let mut time = CellTime::new(WallClock::from_fn(|| 1_000));
        assert_eq!(time.now_ms(5, 1_000), 1_000);
        tokio::time::advance(Duration::from_millis(30)).await;
        assert_eq!(time.now_ms(4, 1_000), 1_030);
        assert_eq!(time.now_ms(5, 1_000), 1_030);
    }

    #[tokio::test(start_paused = true)]
    async fn time_stands_still_while_a_leader_has_no_majority() {
        let mut time = CellTime::new(WallClock::system());
        assert_eq!(time.now_ms(1, 5_000), 5_000);
        for (leads, now_ms) in [(true, 6_000), (false, 6_000), (false, 6_000), (true, 7_000)] {
            time.set_leading(leads);
            tokio::time::advance(Duration::from_secs(1)).await;
            assert_eq!(time.now_ms(1, 5_000), now_ms);
        }
    }
}
