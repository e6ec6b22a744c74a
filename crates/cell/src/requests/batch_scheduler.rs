//! Decides when the next log entry is proposed (guarantee G-3).
//!
//! An entry costs about as much as a hundred requests in it. So while entries are under way, the next one is
//! proposed only when as many requests wait as are under way. Many callers then share few large entries,
//! which are written while others are sent.
//!
//! Callers whose requests shared an entry get their answers at the same time, and may well return at the same
//! time. The first of them wait a moment for the others. A lone request is never delayed, and neither is the
//! first one on an idle cell, unless it can only join the queue of a lock.
//!
//! On a slow network the leader is mostly idle while an entry is under way. Entries then overlap at even distances.

use std::time::Duration;

use bramah_machine::MAX_BATCH_REQUESTS;
use tokio::time::{Instant, sleep_until};

/// How long the first callers that return wait for the others, counted from the answers to their common
/// entry. The runtime's clock ticks in milliseconds, so a wait may last one more.
const GATHER_LIMIT: Duration = Duration::from_millis(1);

/// A request that can only join the queue of a lock waits for the next release, to share its entry. It may have just missed one, so
/// it waits as long as two entries take, within these limits.
const QUEUEING_LIMITS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(200));

/// How often to look whether the log has become idle.
const IDLE_CHECK: Duration = Duration::from_millis(1);

/// How many entries are under way, and how many requests are in them.
#[derive(Clone, Copy)]
pub(super) struct InFlight {
    pub(super) entries: usize,
    pub(super) requests: usize,
}

/// Tells the proposer whether to propose an entry now.
pub(crate) struct BatchScheduler {
    max_entries: usize,
    /// How many requests the newest entry has; 0 if they all came from one caller, for which nobody waits.
    newest: usize,
    /// Until when requests wait for other callers of the newest entry.
    gather_until: Option<Instant>,
    /// When to decide again about the requests that wait now.
    due_at: Option<Instant>,
    newest_sent: Instant,
    last_round: Duration,
    /// The time between overlapping entries.
    spacing: Option<Duration>,
}

impl BatchScheduler {
    /// Allows at most `max_entries` under way at once.
    pub(crate) fn new(max_entries: usize) -> Self {
        let newest_sent = Instant::now();
        let last_round = Duration::ZERO;
        Self {
            max_entries,
            newest: 0,
            gather_until: None,
            due_at: None,
            newest_sent,
            last_round,
            spacing: None,
        }
    }

    /// Whether an entry with the `waiting` requests should be proposed now. If not, ask again when more
    /// requests arrive, when an entry is settled, and when [`BatchScheduler::wait_until_due`] returns.
    pub(super) fn is_due(&mut self, waiting: usize, in_flight: InFlight) -> bool {
        self.due_at = None;
        if waiting == 0 {
            return false;
        }
        if in_flight.entries > 0 {
            return in_flight.entries < self.max_entries
                && waiting >= in_flight.requests.min(MAX_BATCH_REQUESTS);
        }
        let most_are_there = waiting * 4 >= self.newest * 3;
        most_are_there || self.gather_until.is_none_or(|until| self.has_waited_until(until))
    }

    /// Whether requests that are not [due](BatchScheduler::is_due) should follow the entries under way all the same.
    pub(super) fn may_overlap(&mut self, in_flight: InFlight, is_log_idle: impl FnOnce() -> bool) -> bool {
        let has_room = (1..self.max_entries).contains(&in_flight.entries);
        let Some(spacing) = self.spacing.filter(|_| has_room) else { return false };
        self.has_waited_until(self.newest_sent + spacing)
            && (is_log_idle() || self.has_waited_until(Instant::now() + IDLE_CHECK))
    }

    /// Whether requests that can only join queues, and have waited since then, need an entry of their own.
    pub(super) fn is_queueing_due(&mut self, since: Instant) -> bool {
        self.has_waited_until(since + (self.last_round * 2).clamp(QUEUEING_LIMITS.0, QUEUEING_LIMITS.1))
    }

    fn has_waited_until(&mut self, until: Instant) -> bool {
        self.due_at = Some(until).filter(|until| Instant::now() < *until);
        self.due_at.is_none()
    }

    /// Notes that an entry was proposed, with this many requests from this many submissions.
    pub(super) fn entry_sent(&mut self, requests: usize, submissions: usize) {
        self.newest = if submissions > 1 { requests } else { 0 };
        self.newest_sent = Instant::now();
    }

    /// Notes how long an entry took from its proposal to its outcomes, and whether the next should [overlap](super::overlap).
    pub(super) fn record_round(&mut self, took: Duration, spacing: Option<Duration>) {
        (self.last_round, self.spacing) = (took, spacing);
    }

    /// Notes that the callers of an entry have their answers.
    pub(super) fn entry_settled(&mut self) {
        self.gather_until = Some(Instant::now() + GATHER_LIMIT);
    }

    /// Returns when requests have waited long enough; never if none wait for a time.
    /// Cancel-safe.
    pub(super) async fn wait_until_due(&mut self) {
        match self.due_at {
            Some(until) => sleep_until(until).await,
            None => std::future::pending().await,
        }
        self.due_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTHING: InFlight = InFlight { entries: 0, requests: 0 };

    /// Guarantee G-3: nothing holds up a caller alone, however often it comes.
    #[test]
    fn one_alone_never_waits() {
        let mut scheduler = BatchScheduler::new(8);
        for _ in 0..3 {
            assert!(scheduler.is_due(1, NOTHING));
            scheduler.entry_sent(1, 1);
            assert!(!scheduler.is_due(0, InFlight { entries: 1, requests: 1 }));
            scheduler.entry_settled();
        }
        scheduler.entry_sent(40, 1);
        scheduler.entry_settled();
        assert!(scheduler.is_due(1, NOTHING), "all of them were its own");
    }

    /// Guarantee G-3: while entries are under way, the next is as large as they are together, or as large as
    /// one can be.
    #[test]
    fn entries_under_way_are_matched() {
        let mut scheduler = BatchScheduler::new(3);
        let in_flight = |entries, requests| InFlight { entries, requests };
        scheduler.entry_sent(40, 40);
        scheduler.entry_settled();
        assert!(!scheduler.is_due(9, in_flight(1, 10)) && scheduler.is_due(10, in_flight(1, 10)));
        assert!(scheduler.is_due(MAX_BATCH_REQUESTS, in_flight(2, MAX_BATCH_REQUESTS * 2)));
        assert!(!scheduler.is_due(1_000, in_flight(3, 10)), "there are as many as there may be");
        assert!(scheduler.due_at.is_none(), "that the next is settled is enough to wait for");
    }

    /// Guarantee G-3: the first of those who shared an entry wait for most of the others, a moment at most.
    #[tokio::test(start_paused = true)]
    async fn the_first_of_many_wait_for_the_others() {
        let mut scheduler = BatchScheduler::new(8);
        scheduler.entry_sent(40, 40);
        scheduler.entry_settled();
        assert!(!scheduler.is_due(1, NOTHING) && !scheduler.is_due(29, NOTHING));
        assert!(scheduler.is_due(30, NOTHING));
        scheduler.entry_sent(2, 2);
        scheduler.entry_settled();
        assert!(!scheduler.is_due(1, NOTHING) && scheduler.is_due(2, NOTHING), "two wait for each other");
        scheduler.entry_sent(20, 3);
        scheduler.entry_settled();
        let began = Instant::now();
        assert!(!scheduler.is_due(3, NOTHING));
        scheduler.wait_until_due().await;
        assert_eq!(began.elapsed(), GATHER_LIMIT);
        assert!(scheduler.is_due(3, NOTHING));
    }

    /// Guarantee G-3: on a cell that is idle nobody waits, however many came before.
    #[tokio::test(start_paused = true)]
    async fn who_comes_later_does_not_wait() {
        let mut scheduler = BatchScheduler::new(8);
        scheduler.entry_sent(40, 40);
        scheduler.entry_settled();
        tokio::time::sleep(GATHER_LIMIT).await;
        assert!(scheduler.is_due(1, NOTHING));
    }

    /// A replica that leads no more does not ask again, and must not be kept busy by what it waited for.
    #[tokio::test(start_paused = true)]
    async fn the_end_of_waiting_is_told_once() {
        let mut scheduler = BatchScheduler::new(8);
        scheduler.entry_sent(40, 40);
        scheduler.entry_settled();
        assert!(!scheduler.is_due(1, NOTHING));
        scheduler.wait_until_due().await;
        let again = tokio::time::timeout(GATHER_LIMIT * 9, scheduler.wait_until_due()).await;
        assert!(again.is_err());
    }
}
