//! Keeps each client to a rate, by the generic cell rate algorithm.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How often idle clients are forgotten.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub struct RateLimiter<Client> {
    /// The time that one request uses up; zero if there is no limit.
    interval: Duration,
    /// A client that has paused may make the requests of this time at once.
    burst: Duration,
    table: Mutex<Table<Client>>,
}

struct Table<Client> {
    /// When the requests that each client has made are paid for.
    paid_until: BTreeMap<Client, Instant>,
    swept: Instant,
}

impl<Client: Ord> RateLimiter<Client> {
    /// For this many requests a second; 0 is no limit.
    pub fn new(rate: u32, burst: Duration) -> Self {
        let interval = Duration::from_secs(1).checked_div(rate).unwrap_or_default();
        Self {
            interval,
            burst,
            table: Mutex::new(Table { paid_until: BTreeMap::new(), swept: Instant::now() }),
        }
    }

    /// Counts requests, and returns how long they have to wait. If that is longer than `max_delay`, they are not counted,
    /// and it is the error.
    pub fn admit(&self, client: Client, requests: u32, max_delay: Duration) -> Result<Duration, Duration> {
        let now = Instant::now();
        let mut table = self.table.lock();
        if now - table.swept > SWEEP_INTERVAL {
            table.swept = now;
            table.paid_until.retain(|_, paid_until| *paid_until > now);
        }
        let paid_until = table.paid_until.entry(client).or_insert(now);
        let delay = paid_until.saturating_duration_since(now + self.burst);
        if delay > max_delay {
            return Err(delay);
        }
        *paid_until = now.max(*paid_until) + self.interval * requests;
        Ok(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_waits_after_its_burst_and_is_forgotten_when_idle() {
        let (limiter, ms) = (RateLimiter::new(1_000, Duration::from_millis(100)), Duration::from_millis);
        assert_eq!(limiter.admit(1, 300, ms(0)), Ok(ms(0)));
        assert_eq!(limiter.admit(1, 50, ms(199)), Err(ms(200)));
        assert_eq!(limiter.admit(1, 1, ms(200)), Ok(ms(200)));
        assert_eq!(limiter.admit(2, 1, ms(0)), Ok(ms(0)));
        tokio::time::advance(2 * SWEEP_INTERVAL).await;
        assert_eq!(limiter.admit(1, 1, ms(0)), Ok(ms(0)));
        assert_eq!(limiter.table.lock().paid_until.len(), 1);
    }
}
