//! Common moments for the periodic checks of a replica, so that an idle thread wakes once for all of them.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

pub(crate) struct Ticks(Instant);

impl Ticks {
    pub(crate) fn begin() -> Ticks {
        Ticks(Instant::now())
    }

    /// Waits for the next multiple of the period, which may be very near. So this is no pause between two attempts.
    pub(crate) fn next(&self, period: Duration) -> Sleep {
        let now = Instant::now();
        sleep_until(
            now + period - Duration::from_nanos(((now - self.0).as_nanos() % period.as_nanos()) as u64),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn periods_end_together_whenever_they_began() {
        let ticks = Ticks::begin();
        for (work, period, end) in [(30, 250, 250), (0, 250, 500), (120, 500, 1_000)] {
            tokio::time::advance(Duration::from_millis(work)).await;
            ticks.next(Duration::from_millis(period)).await;
            assert_eq!(ticks.0.elapsed().as_millis(), end);
        }
    }
}
