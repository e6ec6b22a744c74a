//! Decides when the client tries to connect again.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;

/// The first and the longest wait between two rounds through all addresses. The wait doubles each time, and half of
/// it is random.
const ROUND_BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));

/// Counts failed attempts, and delays the next ones accordingly.
pub(super) struct Reconnect {
    /// The current connection has brought a reply after the one that opened the session.
    has_replied: bool,
    /// How many attempts have failed since a connection last brought such a reply.
    failures: usize,
    next_attempt: Instant,
}

impl Reconnect {
    pub(super) fn new(now: Instant) -> Self {
        Self { has_replied: false, failures: 0, next_attempt: now }
    }

    pub(super) fn next_attempt(&self) -> Instant {
        self.next_attempt
    }

    pub(super) fn connected(&mut self) {
        self.has_replied = false;
    }

    pub(super) fn replied(&mut self) {
        (self.has_replied, self.failures) = (true, 0);
    }

    /// To be called when the connection breaks. One that brought no such reply counts as a failed attempt.
    pub(super) fn connection_lost(&mut self) {
        self.failures = if self.has_replied { 0 } else { self.failures + 1 };
    }

    pub(super) fn attempt_failed(&mut self) {
        self.failures += 1;
    }

    /// Tries the next address at once, or after a wait if a whole round through all `addresses` has failed.
    pub(super) fn schedule(&mut self, now: Instant, addresses: usize, random: &mut StdRng) {
        self.next_attempt = now;
        let rounds = self.failures / addresses;
        if rounds > 0 && self.failures.is_multiple_of(addresses) {
            let backoff = ROUND_BACKOFF.0.saturating_mul(1 << rounds.min(8)).min(ROUND_BACKOFF.1);
            self.next_attempt += backoff.mul_f64(random.random_range(0.5..1.0));
        }
    }

    /// A replica asked the client to wait for `backoff`. The client waits no longer than it would after several
    /// failed rounds.
    pub(super) fn asked_to_wait(&mut self, now: Instant, backoff: Duration) {
        self.next_attempt = self.next_attempt.max(now + backoff.min(ROUND_BACKOFF.1));
    }

    pub(super) fn at_once(&mut self, now: Instant) {
        self.next_attempt = now;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn only_a_failed_round_delays_the_next_attempt() {
        let (now, mut random) = (Instant::now(), StdRng::seed_from_u64(1));
        let mut reconnect = Reconnect::new(now);
        let mut delay_after_failure = |reconnect: &mut Reconnect| {
            reconnect.attempt_failed();
            reconnect.schedule(now, 2, &mut random);
            reconnect.next_attempt() - now
        };
        assert_eq!(delay_after_failure(&mut reconnect), Duration::ZERO, "the other address comes first");
        let delay = delay_after_failure(&mut reconnect);
        assert!(delay > Duration::ZERO && delay <= 2 * ROUND_BACKOFF.0, "{delay:?}");
        for _ in 0..100 {
            assert!(delay_after_failure(&mut reconnect) <= ROUND_BACKOFF.1);
        }
    }

    #[test]
    fn a_connection_that_never_replied_counts_as_a_failed_attempt() {
        let (now, mut random) = (Instant::now(), StdRng::seed_from_u64(1));
        for (has_replied, is_delayed) in [(false, true), (true, false)] {
            let mut reconnect = Reconnect::new(now);
            reconnect.connected();
            if has_replied {
                reconnect.replied();
            }
            reconnect.connection_lost();
            reconnect.schedule(now, 1, &mut random);
            assert_eq!(reconnect.next_attempt() > now, is_delayed);
        }
    }
}
