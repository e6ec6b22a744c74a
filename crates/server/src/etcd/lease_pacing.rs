//! Keeps a client that floods the replica with calls for leases from slowing down the others.
//!
//! While other clients use the replica, the calls of each connection are delayed so that they keep to a rate (the generic
//! cell rate algorithm). Delayed calls go on together. They then share a log entry, and the cell is idle in between.
//!
//! The delay is short compared with the time of a lease. A client with very many calls under way therefore exceeds the rate.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A connection that has paused may make the calls of this time at once.
const BURST: Duration = Duration::from_millis(100);

/// Delayed calls go on at multiples of this.
const STEP_MS: u64 = 10;

/// A keep-alive costs less than a grant, because it needs no call of its own.
const RENEWALS_PER_CHANGE: u32 = 6;

/// How often connections without a delay are forgotten.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Decides when calls of one kind go on.
pub(super) struct LeasePacing {
    /// The time that one call uses up.
    interval: Duration,
    max_delay: Duration,
    began: Instant,
    table: Mutex<Table>,
}

struct Table {
    /// When the calls that each connection has made are paid for.
    paid_until: BTreeMap<SocketAddr, Instant>,
    swept: Instant,
}

impl LeasePacing {
    /// For grants and revocations, at this rate. 0 is no limit.
    pub(super) fn of_changes(rate: u32) -> Self {
        Self::new(rate, Duration::from_secs(1))
    }

    /// For keep-alives. etcd's clients repeat one that has no answer after half a second.
    pub(super) fn of_renewals(rate_of_changes: u32) -> Self {
        Self::new(rate_of_changes.saturating_mul(RENEWALS_PER_CHANGE), Duration::from_millis(250))
    }

    fn new(rate: u32, max_delay: Duration) -> Self {
        let began = Instant::now();
        let table = Mutex::new(Table { paid_until: BTreeMap::new(), swept: began });
        Self {
            interval: Duration::from_secs(1).checked_div(rate).unwrap_or_default(),
            max_delay,
            began,
            table,
        }
    }

    /// When calls that have waited since they `arrived` may go on; `None` for now.
    pub(super) fn admit(&self, connection: SocketAddr, calls: usize, arrived: Instant) -> Option<Instant> {
        let (now, latest, mut table) = (Instant::now(), arrived + self.max_delay, self.table.lock());
        if now - table.swept > SWEEP_INTERVAL {
            table.swept = now;
            table.paid_until.retain(|_, paid_until| *paid_until > now);
        }
        let paid_until = table.paid_until.entry(connection).or_insert(now);
        let due = now + paid_until.saturating_duration_since(now + BURST);
        // Calls beyond the longest delay are free, so that a flood is soon paid for.
        if due <= latest {
            *paid_until = now.max(*paid_until) + (self.interval * calls as u32).min(self.max_delay);
        }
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
        assert_eq!(delays(&pacing, 2, 1, Instant::now()), [0]);
        assert_eq!(pacing.table.lock().paid_until.len(), 1);
    }
}
