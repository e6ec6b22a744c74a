//! Wakes a task when one of its requests may be overdue. Most are answered long before that, so a quiet replica seldom wakes.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The shortest time between two searches for overdue requests, and so how late a caller may learn of its deadline.
pub(super) const DEADLINE_GRAIN: Duration = Duration::from_millis(25);

/// A timer that only ever moves to an earlier time.
#[derive(Default)]
pub(super) struct DeadlineTimer(Option<Instant>);

impl DeadlineTimer {
    /// Makes [`DeadlineTimer::due`] return at this time, or earlier.
    pub(super) fn set(&mut self, at: Instant) {
        self.0 = Some(self.0.map_or(at, |earlier| earlier.min(at)));
    }

    /// Waits for the earliest time that was set, and forgets all of them. Cancel-safe.
    pub(super) async fn due(&mut self) {
        match self.0 {
            Some(at) => sleep_until(at).await,
            None => std::future::pending().await,
        }
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_wakes_once_at_the_earliest_time() {
        let (mut timer, began) = (DeadlineTimer::default(), Instant::now());
        [7, 2, 5].into_iter().for_each(|seconds| timer.set(began + Duration::from_secs(seconds)));
        timer.due().await;
        assert_eq!(began.elapsed(), Duration::from_secs(2));
        assert!(timeout(Duration::from_secs(60), timer.due()).await.is_err());
    }
}
