//! Slow start: the share of an instance that is new or came back grows gradually.

use std::time::Duration;

use crate::Time;

/// Ramps up the share of a new or recovered instance (guarantee P-8).
///
/// The formula is that of Envoy's *slow start mode*: if `a` is the part of the window that has passed, an
/// instance counts for `max(least_share, a^(1/aggression))` of its weight. As in Envoy, consistent hashing
/// has no slow start, because its keys would move twice.
#[derive(Clone, Copy, Debug, PartialEq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SlowStart {
    /// The duration. Zero: an instance has its full share immediately.
    pub window: Duration,
    /// The shape of the ramp. At 1 the share grows linearly, and at higher values it grows faster at first.
    pub aggression: f64,
    /// The share at the beginning, as a fraction.
    pub least_share: f64,
}

/// 30 s, in proportion to time, from 10 %.
impl Default for SlowStart {
    fn default() -> Self {
        SlowStart { window: Duration::from_secs(30), aggression: 1.0, least_share: 0.1 }
    }
}

impl SlowStart {
    /// No slow start.
    pub const OFF: SlowStart = SlowStart { window: Duration::ZERO, aggression: 1.0, least_share: 1.0 };

    /// The fraction of its weight that an instance counts for now, if its slow start began at `since`.
    pub(crate) fn share(&self, since: Time, now: Time) -> f64 {
        let passed = now.since(since);
        if passed >= self.window {
            return 1.0;
        }
        let part = passed.as_secs_f64() / self.window.as_secs_f64();
        let share = part.powf(1.0 / self.aggression.max(f64::MIN_POSITIVE));
        share.max(self.least_share).clamp(f64::EPSILON, 1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_grows_from_the_least_to_the_whole() {
        let slow = SlowStart::default();
        let began = Time::from_nanos(5);
        let share = |seconds: u64| slow.share(began, began + Duration::from_secs(seconds));
        assert_eq!([share(0), share(15), share(30), share(9_999)], [0.1, 0.5, 1.0, 1.0]);
        let eager = SlowStart { aggression: 2.0, ..slow };
        assert!(eager.share(began, began + Duration::from_secs(15)) > 0.7);
        assert_eq!(SlowStart::OFF.share(began, began), 1.0);
        let odd = SlowStart { aggression: f64::NAN, least_share: f64::NAN, ..slow };
        assert!((0.0..=1.0).contains(&odd.share(began, began)));
    }
}
