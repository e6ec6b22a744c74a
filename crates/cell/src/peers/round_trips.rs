//! The round-trip times of one link during the last minute, and the timeouts that follow from them.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::stalls::{Stalls, is_stall};
use crate::config::Tuning;

/// The most that a slow or lossy link adds to a timeout. It bounds the fail-over time on any network.
pub(crate) const MAX_ALLOWANCE: Duration = Duration::from_secs(3);

/// Samples are summarized per period.
const PERIOD: Duration = Duration::from_secs(3);

/// How long a period is remembered.
const MEMORY: Duration = Duration::from_secs(60);

/// Periods younger than this describe the link as it is now.
const RECENT: Duration = Duration::from_secs(9);

/// Stalls are counted over a longer time, because a link that stalls yields few samples.
const STALL_WINDOW: Duration = Duration::from_secs(15);

/// A period counts as at most this many samples. Otherwise the thousands of heartbeats of a busy cell would hide the
/// few that follow when packets are lost.
const MAX_WEIGHT: u32 = 60;

/// TCP doubles its timeout for each retransmission. A link that has lost one packet will eventually lose three in
/// a row, which takes about four times as long as the slowest round trip so far.
const PEAK_FACTOR: u32 = 4;

/// The samples of one link.
#[derive(Default)]
pub(super) struct RoundTrips {
    /// Each period with its beginning. The oldest is first.
    periods: VecDeque<(Instant, Period)>,
}

#[derive(Default)]
struct Period {
    count: u32,
    stalled: u32,
    total: Duration,
    fastest: Option<Duration>,
    slowest: Duration,
}

impl RoundTrips {
    /// Records the duration of a call that the member answers without its disk.
    pub(super) fn record(&mut self, round_trip: Duration) {
        let has_stalled = self.fastest().is_some_and(|fastest| is_stall(round_trip, fastest));
        let period = self.current();
        period.count += 1;
        period.stalled += u32::from(has_stalled);
        period.total += round_trip;
        period.fastest = Some(period.fastest.unwrap_or(round_trip).min(round_trip));
        period.slowest = period.slowest.max(round_trip);
    }

    /// Records that a heartbeat of the member arrived this late.
    pub(super) fn record_delay(&mut self, delay: Duration) {
        let period = self.current();
        period.slowest = period.slowest.max(delay);
    }

    fn current(&mut self) -> &mut Period {
        let now = Instant::now();
        if self.periods.back().is_none_or(|(began, _)| now - *began >= PERIOD) {
            self.periods.retain(|(began, _)| now - *began < MEMORY);
            self.periods.push_back((now, Period::default()));
        }
        &mut self.periods.back_mut().expect("there is a current period").1
    }

    fn within(&self, age: Duration) -> impl Iterator<Item = &Period> {
        let since = Instant::now().checked_sub(age);
        self.periods.iter().rev().take_while(move |(began, _)| Some(*began) > since).map(|(_, period)| period)
    }

    /// The mean of the recent round trips.
    pub(super) fn mean(&self) -> Option<Duration> {
        let count = self.within(RECENT).map(|period| period.count).sum();
        self.within(RECENT).map(|period| period.total).sum::<Duration>().checked_div(count)
    }

    /// The slowest round trip of the last minute.
    pub(super) fn slowest(&self) -> Duration {
        self.within(MEMORY).map(|period| period.slowest).max().unwrap_or_default()
    }

    /// How bad the link is, for choosing a leader. The fastest round trip shows the delay of the path, even on a
    /// busy machine. The mean takes over when the link loses many packets.
    pub(super) fn cost(&self) -> Option<Duration> {
        let mean = self.mean()?;
        Some(self.fastest()?.max(mean / 2))
    }

    pub(super) fn fastest(&self) -> Option<Duration> {
        self.within(RECENT).filter_map(|period| period.fastest).min()
    }

    pub(super) fn stalls(&self) -> Stalls {
        let scaled = |period: &Period| period.stalled * MAX_WEIGHT / period.count.max(MAX_WEIGHT);
        Stalls {
            stalled: self.within(STALL_WINDOW).map(scaled).sum(),
            round_trips: self.within(STALL_WINDOW).map(|period| period.count.min(MAX_WEIGHT)).sum(),
        }
    }

    /// How much longer than configured to wait for this member.
    pub(super) fn allowance(&self, tuning: &Tuning) -> Duration {
        let needed = self.peak() * PEAK_FACTOR + tuning.heartbeat;
        needed.saturating_sub(tuning.election_min).min(MAX_ALLOWANCE)
    }

    /// The slowest round trip to expect. A single stall is forgotten after seconds, so that it does not slow the
    /// next fail-over down. One that recurs is remembered for a minute.
    fn peak(&self) -> Duration {
        let mut slowest = Duration::ZERO;
        let mut second = Duration::ZERO;
        for period in self.within(MEMORY) {
            second = second.max(slowest.min(period.slowest));
            slowest = slowest.max(period.slowest);
        }
        self.within(PERIOD * 2).map(|period| period.slowest).fold(second, Duration::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    async fn steady(trips: &mut RoundTrips, round_trip: Duration, seconds: u32) {
        for _ in 0..seconds {
            tokio::time::advance(ms(1_000)).await;
            trips.record(round_trip);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_allowance_follows_the_round_trip_up_to_a_limit() {
        for (round_trip, allowance) in [(1, 0), (25, 0), (300, 1_100), (5_000, 3_000)] {
            let mut trips = RoundTrips::default();
            steady(&mut trips, ms(round_trip), 5).await;
            assert_eq!(trips.allowance(&Tuning::default()), ms(allowance));
            assert_eq!(trips.mean(), Some(ms(round_trip)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_stall_is_soon_forgotten_and_two_are_remembered() {
        let tuning = Tuning::default();
        let mut trips = RoundTrips::default();
        trips.record_delay(ms(200));
        assert_eq!(trips.allowance(&tuning), ms(700));
        steady(&mut trips, ms(1), 10).await;
        assert_eq!(trips.allowance(&tuning), ms(0));
        assert_eq!(trips.slowest(), ms(200));
        trips.record(ms(200));
        steady(&mut trips, ms(1), 40).await;
        assert_eq!(trips.allowance(&tuning), ms(700));
        steady(&mut trips, ms(1), 30).await;
        assert_eq!(trips.allowance(&tuning), ms(0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_past_does_not_hide_stalls() {
        let mut trips = RoundTrips::default();
        (0..10_000).for_each(|_| trips.record(ms(1)));
        tokio::time::advance(PERIOD).await;
        [1, 1, 1, 201].repeat(10).into_iter().for_each(|round_trip| trips.record(ms(round_trip)));
        assert_eq!(trips.stalls().percent(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn the_cost_ignores_a_busy_machine_but_not_heavy_loss() {
        let mut trips = RoundTrips::default();
        assert_eq!(trips.cost(), None);
        [5, 10, 15].into_iter().for_each(|round_trip| trips.record(ms(round_trip)));
        assert_eq!(trips.cost(), Some(ms(5)));
        trips.record(ms(1_570));
        assert_eq!(trips.cost(), Some(ms(200)));
    }
}
