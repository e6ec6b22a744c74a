//! The proxy's clock, which counts from its start.

use std::time::Instant;

use bramah_balance::Time;

/// The proxy's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Clock { start: Instant::now() }
    }

    pub(crate) fn now(self) -> Time {
        self.at(Instant::now())
    }

    pub(crate) fn at(self, moment: Instant) -> Time {
        // 584 years fit.
        Time::from_nanos(moment.saturating_duration_since(self.start).as_nanos() as u64)
    }
}

/// Seconds since 1970, by this machine's clock.
pub(crate) fn time_of_day() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
