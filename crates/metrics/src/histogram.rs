//! Histograms of durations.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The upper bounds of the buckets exported to Prometheus, in microseconds. Each is also the end of a range.
pub const BUCKETS: [u64; 14] = [
    250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000,
];

/// The number of ranges that have an end: ten for each power of ten, from 10 µs to 100 s. One more range counts
/// what took longer.
const RANGES: usize = 71;

/// The ends of the ranges in microseconds. None is more than a third above the one before, so quantiles are exact
/// enough to compare latencies.
const ENDS: [u64; RANGES] = ends();

const fn ends() -> [u64; RANGES] {
    const STEPS: [u64; 10] = [1_000, 1_250, 1_600, 2_000, 2_500, 3_200, 4_000, 5_000, 6_400, 8_000];
    let mut ends = [0; RANGES];
    let mut range = 0;
    while range < RANGES {
        ends[range] = (STEPS[range % 10] * 10_u64.pow((range / 10) as u32)).div_ceil(100);
        range += 1;
    }
    ends
}

/// The index of the range that contains a duration. A range includes its upper bound.
pub fn range_of(duration: Duration) -> usize {
    let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    ENDS.partition_point(|end| *end < micros)
}

/// The upper bound of a range. The overflow range reports the highest bound.
pub fn end_of(range: usize) -> Duration {
    Duration::from_micros(ENDS[range.min(RANGES - 1)])
}

/// The quantile `part` (0 to 1), computed from the count of each range. `None` if nothing was recorded.
pub fn quantile(counts: &[u64], part: f64) -> Option<Duration> {
    let total = counts.iter().copied().fold(0, u64::saturating_add);
    let wanted = (total as f64 * part.clamp(0.0, 1.0)).ceil().max(1.0) as u64;
    let mut seen = 0_u64;
    let range = counts.iter().position(|count| {
        seen = seen.saturating_add(*count);
        seen >= wanted
    });
    range.map(end_of)
}

/// A histogram of durations.
#[derive(Debug)]
pub struct Histogram {
    counts: [AtomicU64; RANGES + 1],
    micros: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: [const { AtomicU64::new(0) }; RANGES + 1], micros: AtomicU64::new(0) }
    }
}

impl Histogram {
    /// Records a duration.
    pub fn record(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.counts[range_of(duration)].fetch_add(1, Relaxed);
        self.micros.fetch_add(micros, Relaxed);
    }

    /// The current values. Durations that are recorded concurrently may be only partly included.
    pub fn values(&self) -> HistogramValues {
        HistogramValues {
            counts: std::array::from_fn(|range| self.counts[range].load(Relaxed)),
            sum_us: self.micros.load(Relaxed),
        }
    }
}

/// The contents of a [`Histogram`] at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistogramValues {
    /// The number of durations in each range, and of longer ones.
    counts: [u64; RANGES + 1],
    /// The sum of all durations, in microseconds.
    pub sum_us: u64,
}

impl Default for HistogramValues {
    fn default() -> Self {
        Self { counts: [0; RANGES + 1], sum_us: 0 }
    }
}

impl HistogramValues {
    /// The total number of durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The buckets that have an upper bound: the bound in microseconds, and the number of durations in the
    /// bucket.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        let mut from = 0;
        BUCKETS.into_iter().map(move |bound| {
            let to = ENDS.partition_point(|end| *end <= bound);
            let count = self.counts[from..to].iter().sum();
            from = to;
            (bound, count)
        })
    }

    /// Adds the number of durations in each range to `sums`, which has no trailing zeros.
    pub fn add_to(&self, sums: &mut Vec<u64>) {
        let used = self.counts.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
        sums.resize(sums.len().max(used), 0);
        for (sum, count) in sums.iter_mut().zip(self.counts) {
            *sum += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_in_the_bucket_that_ends_with_it_or_later() {
        let histogram = Histogram::default();
        for micros in [0, 250, 251, 10_000_000, 10_000_001] {
            histogram.record(Duration::from_micros(micros));
        }
        let values = histogram.values();
        let buckets: Vec<_> = values.buckets().collect();
        assert_eq!((buckets[0], buckets[1], buckets[13]), ((250, 2), (500, 1), (10_000_000, 1)));
        assert_eq!((values.count(), values.sum_us), (5, 20_000_502));
        assert_eq!(buckets.iter().map(|(_, count)| count).sum::<u64>(), 4, "one was longer than all bounds");
    }

    #[test]
    fn ranges_are_narrow_and_fill_the_buckets() {
        assert!(ENDS.windows(2).all(|ends| ends[0] < ends[1] && ends[1] * 3 <= ends[0] * 4), "{ENDS:?}");
        assert!(BUCKETS.iter().all(|bound| ENDS.contains(bound)));
        assert_eq!((ENDS[0], end_of(usize::MAX)), (10, Duration::from_secs(100)));
        for (range, end) in ENDS.into_iter().enumerate() {
            assert_eq!(range_of(Duration::from_micros(end)), range);
            assert_eq!(range_of(Duration::from_micros(end + 1)), range + 1);
        }
        assert_eq!(range_of(Duration::MAX), RANGES);
    }

    #[test]
    fn histograms_are_added_by_range() {
        let histogram = Histogram::default();
        let mut sums = Vec::new();
        histogram.values().add_to(&mut sums);
        assert_eq!(sums, [0; 0]);
        histogram.record(Duration::from_micros(13));
        histogram.values().add_to(&mut sums);
        histogram.values().add_to(&mut sums);
        assert_eq!(sums, [0, 2]);
    }
}
