//! Keeps a client that floods the replica with calls for leases from slowing down the others.
//!
//! While other clients use the replica, the calls of each connection are delayed so that they keep to a rate.
//! Delayed calls go on together. They then share a log entry, and the cell is idle in between.
//!
//! The delay is short compared with the time of a lease. A client with very many calls under way therefore exceeds the rate.

use std::net::SocketAddr;
use std::time::Duration;

use bramah_server_front::admission::RateLimiter;
use bramah_server_front::admission::recent_clients::BURST;
use tokio::time::Instant;

/// Delayed calls go on at multiples of this.
const STEP_MS: u64 = 10;

/// A keep-alive costs less than a grant, because it needs no call of its own.
const RENEWALS_PER_CHANGE: u32 = 6;

/// Decides when calls of one kind go on.
pub(crate) struct LeasePacing {
    limiter: RateLimiter<SocketAddr>,
    /// How many calls take the longest delay.
    max_calls: usize,
    max_delay: Duration,
    began: Instant,
}

impl LeasePacing {
    /// For grants and revocations, at this rate. 0 is no limit.
    pub(crate) fn of_changes(rate: u32) -> Self {
        Self::new(rate, Duration::from_secs(1))
    }

    /// For keep-alives. etcd's clients repeat one that has no answer after half a second.
    pub(crate) fn of_renewals(rate_of_changes: u32) -> Self {
        Self::new(rate_of_changes.saturating_mul(RENEWALS_PER_CHANGE), Duration::from_millis(250))
    }

    fn new(rate: u32, max_delay: Duration) -> Self {
        let max_calls = (f64::from(rate) * max_delay.as_secs_f64()).ceil() as usize;
        Self { limiter: RateLimiter::new(rate, BURST), max_calls, max_delay, began: Instant::now() }
    }

    /// When calls that have waited since they `arrived` may go on; `None` for now.
    pub(crate) fn admit(&self, connection: SocketAddr, calls: usize, arrived: Instant) -> Option<Instant> {
        let now = Instant::now();
        let latest = arrived + self.max_delay;
        // Calls beyond the longest delay are free, so that a flood is soon paid for.
        let (Ok(delay) | Err(delay)) =
            self.limiter.admit(connection, calls.min(self.max_calls) as u32, latest - now);
        let due = now + delay;
        (due.min(latest) > now).then(|| self.next_step(due).min(latest))
    }

    fn next_step(&self, time: Instant) -> Instant {
        let since_ms = (time - self.began).as_micros().div_ceil(1_000) as u64;
        self.began + Duration::from_millis(since_ms.next_multiple_of(STEP_MS))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// The delays of single calls in milliseconds.
    fn delays(pacing: &LeasePacing, port: u16, calls: usize, arrived: Instant) -> Vec<u128> {
        let (connection, now) = (SocketAddr::from(([127, 0, 0, 1], port)), Instant::now());
        let admit = |_| pacing.admit(connection, 1, arrived);
        (0..calls).map(admit).map(|until| until.map_or(0, |until| (until - now).as_millis())).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_goes_on_in_steps_and_another_connection_at_once() {
        let (pacing, now) = (LeasePacing::of_changes(4_000), Instant::now());
        let flood = delays(&pacing, 1, 481, now);
        let steps: Vec<_> = flood.chunk_by(PartialEq::eq).map(|step| (step[0], step.len())).collect();
        assert_eq!(steps, [(0, 401), (10, 40), (20, 40)]);
        assert_eq!(delays(&pacing, 2, 1, now), [0]);
        assert_eq!(delays(&LeasePacing::of_changes(0), 1, 9_000, now), [0; 9_000]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_of_the_delay_counts_from_the_arrival() {
        let (pacing, arrived) = (LeasePacing::of_renewals(4_000), Instant::now());
        for left in [250, 150, 50, 0] {
            assert_eq!(delays(&pacing, 1, 10_000, arrived).into_iter().max(), Some(left));
            sleep(Duration::from_millis(100)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_soon_forgotten() {
        let pacing = LeasePacing::of_changes(4_000);
        delays(&pacing, 1, 100_000, Instant::now());
        pacing.admit(SocketAddr::from(([127, 0, 0, 1], 3)), 100_000, Instant::now());
        sleep(pacing.max_delay + BURST * 2).await;
        assert_eq!([1, 3].map(|port| delays(&pacing, port, 1, Instant::now())), [[0], [0]]);
    }
}
