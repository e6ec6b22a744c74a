//! Keeps a client that floods the replica with calls for leases from slowing down the others.
//!
//! While other clients use the replica, the calls of each connection are delayed so that they keep to a rate (the generic
//! cell rate algorithm). Delayed calls go on together. They then share a log entry, and the cell is idle in between.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time that a grant or revocation uses up, and a keep-alive: 4,000 and 25,000 a second.
pub(super) const CHANGE_COST: Duration = Duration::from_micros(250);
pub(super) const RENEWAL_COST: Duration = Duration::from_micros(40);

/// A connection that has paused may make the calls of this time at once.
const BURST: Duration = Duration::from_millis(100);

/// Delayed calls go on at multiples of this.
const STEP_MS: u64 = 10;

/// No call is delayed for longer. So a client with very many calls under way exceeds the rate, and none of them times out.
pub(super) const MAX_DELAY: Duration = Duration::from_secs(1);

/// Decides when calls for leases go on.
pub(super) struct LeasePacing {
    began: Instant,
    table: Mutex<Table>,
}

struct Table {
    /// When the calls that each connection has made are paid for.
    paid_until: BTreeMap<SocketAddr, Instant>,
    swept: Instant,
}

impl LeasePacing {
    pub(super) fn new() -> Self {
        let began = Instant::now();
        Self { began, table: Mutex::new(Table { paid_until: BTreeMap::new(), swept: began }) }
    }

    /// When calls of this cost may go on; `None` for now. That is never after `latest`.
    pub(super) fn admit(&self, connection: SocketAddr, cost: Duration, latest: Instant) -> Option<Instant> {
        let (now, mut table) = (Instant::now(), self.table.lock());
        if now - table.swept > MAX_DELAY {
            table.swept = now;
            table.paid_until.retain(|_, paid_until| *paid_until > now);
        }
        let paid_until = table.paid_until.entry(connection).or_insert(now);
        let delay = paid_until.saturating_duration_since(now + BURST);
        let longest = latest.saturating_duration_since(now).min(MAX_DELAY);
        if delay > longest {
            // These are not charged, so that the connection is soon free again after its flood.
            return (!longest.is_zero()).then(|| now + longest);
        }
        *paid_until = now.max(*paid_until) + cost;
        (!delay.is_zero()).then(|| self.next_step(now + delay).min(now + longest))
    }

    fn next_step(&self, time: Instant) -> Instant {
        let since_ms = (time - self.began).as_micros().div_ceil(1_000) as u64;
        self.began + Duration::from_millis(since_ms.next_multiple_of(STEP_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// The delays of grants that arrive together, in milliseconds.
    fn delays(pacing: &LeasePacing, port: u16, grants: usize, patience: Duration) -> Vec<u128> {
        let (connection, now) = (SocketAddr::from(([127, 0, 0, 1], port)), Instant::now());
        let admit = |_| pacing.admit(connection, CHANGE_COST, now + patience);
        (0..grants).map(admit).map(|until| until.map_or(0, |until| (until - now).as_millis())).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_goes_on_in_steps_and_another_connection_at_once() {
        let pacing = LeasePacing::new();
        let flood = delays(&pacing, 1, 481, LONG);
        let steps: Vec<_> = flood.chunk_by(PartialEq::eq).map(|step| (step[0], step.len())).collect();
        assert_eq!(steps, [(0, 401), (10, 40), (20, 40)]);
        assert_eq!(delays(&pacing, 2, 1, LONG), [0]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_call_waits_longer_than_it_may() {
        let pacing = LeasePacing::new();
        assert_eq!(delays(&pacing, 1, 100_000, LONG).into_iter().max(), Some(MAX_DELAY.as_millis()));
        assert_eq!(delays(&pacing, 1, 1, Duration::from_millis(7)), [7]);
        assert_eq!(delays(&pacing, 1, 1, Duration::ZERO), [0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_soon_forgotten() {
        let pacing = LeasePacing::new();
        delays(&pacing, 1, 100_000, LONG);
        tokio::time::sleep(MAX_DELAY + BURST * 2).await;
        assert_eq!(delays(&pacing, 2, 1, LONG), [0]);
        assert_eq!(pacing.table.lock().paid_until.len(), 1);
    }
}
