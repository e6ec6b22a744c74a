//! Ejects instances that fail more often than others.

use std::time::Duration;

use crate::{Member, Time};

/// When an instance is ejected for some time because its calls fail (guarantee P-8). The defaults match
/// Envoy.
///
/// Source: Envoy's *outlier detection*, by consecutive failures and by success rate. The n-th ejection in a
/// row lasts n times as long as [`ejection`](Self::ejection); each interval without an ejection reduces n by
/// one.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct OutlierSettings {
    /// Number of consecutive failures after which an instance is ejected immediately. 0 disables this check.
    /// Default: 5.
    pub failures_in_a_row: u32,
    /// Time between two comparisons of success rates. Default: 10 s.
    pub interval: Duration,
    /// Duration of the first ejection. Default: 30 s.
    pub ejection: Duration,
    /// Maximum duration of an ejection. Default: 300 s.
    pub longest_ejection: Duration,
    /// Maximum fraction of instances that are ejected at the same time; one is always allowed. Default: 0.1.
    pub most_ejected: f64,
    /// Minimum number of calls that must end in an interval for an instance's success rate to count.
    /// Default: 100.
    pub rate_calls: u32,
    /// Minimum number of instances with enough calls for success rates to be compared. 0 disables this check.
    /// Default: 5.
    pub rate_instances: u32,
    /// An instance is ejected if its rate is lower than the mean by more than this many standard deviations.
    /// Default: 1.9.
    pub rate_deviations: f64,
}

impl Default for OutlierSettings {
    fn default() -> Self {
        OutlierSettings {
            failures_in_a_row: 5,
            interval: Duration::from_secs(10),
            ejection: Duration::from_secs(30),
            longest_ejection: Duration::from_secs(300),
            most_ejected: 0.1,
            rate_calls: 100,
            rate_instances: 5,
            rate_deviations: 1.9,
        }
    }
}

/// The history of one instance.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Record {
    /// Until when it is ejected.
    pub(crate) until: Option<Time>,
    /// It was last ejected because it accepted no connection.
    pub(crate) is_unreachable: bool,
    times: u32,
}

impl OutlierSettings {
    /// How many of `count` instances may be ejected at the same time.
    pub(crate) fn most(&self, count: usize) -> usize {
        ((count as f64 * self.most_ejected) as usize).max(1)
    }

    pub(crate) fn eject(&self, record: &mut Record, now: Time) {
        record.times = record.times.saturating_add(1);
        let lasts = self.ejection.saturating_mul(record.times).min(self.longest_ejection.max(self.ejection));
        record.until = Some(now + lasts);
    }

    /// An interval passed without an ejection.
    pub(crate) fn interval_passed(record: &mut Record) {
        record.times = record.times.saturating_sub(1);
    }

    /// The indexes of the instances whose success rate since the last check is too far below the mean, lowest
    /// first.
    pub(crate) fn too_low<'a>(&self, members: impl Iterator<Item = (usize, &'a Member)>) -> Vec<usize> {
        let mut rates: Vec<(f64, usize)> = members
            .filter_map(|(place, member)| {
                let (calls, well) = member.take_counts();
                (calls > 0 && calls >= self.rate_calls).then(|| (f64::from(well) / f64::from(calls), place))
            })
            .collect();
        if self.rate_instances == 0 || rates.len() < self.rate_instances as usize {
            return Vec::new();
        }
        let count = rates.len() as f64;
        let mean = rates.iter().map(|(rate, _)| rate).sum::<f64>() / count;
        let variance = rates.iter().map(|(rate, _)| (rate - mean).powi(2)).sum::<f64>() / count;
        let lowest = mean - self.rate_deviations * variance.sqrt();
        rates.retain(|(rate, _)| *rate < lowest);
        rates.sort_by(|(one, _), (other, _)| one.total_cmp(other));
        rates.into_iter().map(|(_, place)| place).collect()
    }
}
