//! Logs why an instance did not answer. Clients are not told, because they must not learn the addresses of instances.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_balance::Time;

/// At most one line in this time. When all instances are gone, every request fails, and the log must not fill the disk.
const INTERVAL: Duration = Duration::from_secs(1);

/// The failures that one worker logs.
#[derive(Debug, Default)]
pub(crate) struct FailureLog {
    not_before: AtomicU64,
    left_out: AtomicU64,
}

impl FailureLog {
    /// Logs a failure and how many were left out since the previous line, or leaves it out.
    pub(crate) fn report(&self, now: Time, instance: Option<&str>, why: impl Display) {
        self.report_in_route(now, "", instance, why);
    }

    pub(crate) fn report_in_route(&self, now: Time, route: &str, instance: Option<&str>, why: impl Display) {
        if let Some(left_out) = self.turn(now) {
            let instance = instance.unwrap_or("none");
            let route = Some(route).filter(|name| !name.is_empty());
            tracing::warn!(route, instance, %why, left_out, "no instance answered a client");
        }
    }

    /// The same for a tunnel that the proxy has closed.
    pub(crate) fn report_idle(&self, now: Time, instance: &str, limit: Duration) {
        if let Some(left_out) = self.turn(now) {
            tracing::warn!(
                instance,
                ?limit,
                left_out,
                "closed a connection on which nothing moved within the stream timeout"
            );
        }
    }

    /// How many failures were left out before this one; `None` if this one is left out too.
    fn turn(&self, now: Time) -> Option<u64> {
        if now.nanos() < self.not_before.load(Relaxed) {
            self.left_out.fetch_add(1, Relaxed);
            return None;
        }
        self.not_before.store((now + INTERVAL).nanos(), Relaxed);
        Some(self.left_out.swap(0, Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_failures_are_one_line() {
        let failure_log = FailureLog::default();
        let after = |millis| failure_log.turn(Time::ZERO + Duration::from_millis(millis));
        assert_eq!(
            [0, 1, 999, 1_000, 1_500, 7_000].map(after),
            [Some(0), None, None, Some(2), None, Some(1)]
        );
    }
}
