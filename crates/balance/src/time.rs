//! Points in time on the caller's clock.

use std::ops::Add;
use std::time::Duration;

/// A point in time, in nanoseconds since an origin that the caller chose, on a monotonic clock.
///
/// All calls of one [`Balancer`](crate::Balancer) must use the same clock. Small differences between threads
/// do no harm: a time before the latest known one counts as that one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(u64);

impl Time {
    /// The origin of the clock.
    pub const ZERO: Time = Time(0);
    /// Later than anything that happens.
    pub(crate) const NEVER: Time = Time(u64::MAX);

    /// The time this many nanoseconds after the origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        Time(nanos)
    }

    /// Nanoseconds since the origin.
    pub const fn nanos(self) -> u64 {
        self.0
    }

    /// The time since `earlier`; zero if that is in the future.
    pub const fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// Stops at the end of the range, 584 years after the origin, and does not wrap around.
impl Add<Duration> for Time {
    type Output = Time;

    fn add(self, after: Duration) -> Time {
        Time(self.0.saturating_add(u64::try_from(after.as_nanos()).unwrap_or(u64::MAX)))
    }
}
