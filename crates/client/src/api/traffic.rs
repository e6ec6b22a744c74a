//! What clients have asked of a replica, and how long it took.

use std::time::Duration;

use bramah_wire::v1;
use serde::Serialize;

/// The requests that a replica has received since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Traffic {
    /// Requests that may have changed something.
    pub writes: Latencies,
    /// Reads.
    pub reads: Latencies,
    /// The number of requests that the cell could not serve, for example because it had no leader in time.
    pub failed: u64,
}

/// A histogram of request latencies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Latencies(Vec<u64>);

impl Traffic {
    /// Returns the traffic since an earlier report from the same process.
    #[must_use]
    pub fn since(&self, earlier: &Traffic) -> Traffic {
        Traffic {
            writes: self.writes.since(&earlier.writes),
            reads: self.reads.since(&earlier.reads),
            failed: self.failed.saturating_sub(earlier.failed),
        }
    }

    /// Adds the requests of another replica.
    pub fn add(&mut self, other: &Traffic) {
        self.writes.add(&other.writes);
        self.reads.add(&other.reads);
        self.failed = self.failed.saturating_add(other.failed);
    }
}

impl Latencies {
    /// The number of requests.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns a latency quantile, such as 0.99, rounded up by at most a third. Returns `None` if there were
    /// no requests.
    #[must_use]
    pub fn quantile(&self, part: f64) -> Option<Duration> {
        bramah_metrics::quantile(&self.0, part)
    }

    fn since(&self, earlier: &Latencies) -> Latencies {
        let before = earlier.0.iter().chain(std::iter::repeat(&0));
        Latencies(self.0.iter().zip(before).map(|(now, before)| now.saturating_sub(*before)).collect())
    }

    fn add(&mut self, other: &Latencies) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        for (sum, more) in self.0.iter_mut().zip(&other.0) {
            *sum = sum.saturating_add(*more);
        }
    }
}

impl From<v1::Traffic> for Traffic {
    fn from(traffic: v1::Traffic) -> Self {
        let v1::Traffic { writes, reads, failed } = traffic;
        Self { writes: Latencies(writes), reads: Latencies(reads), failed }
    }
}

#[cfg(test)]
mod tests {
    use bramah_metrics::range_of;

    use super::*;

    fn latencies(requests: &[(u64, u64)]) -> Latencies {
        let mut counts = Vec::new();
        for (milliseconds, count) in requests {
            let range = range_of(Duration::from_millis(*milliseconds));
            counts.resize(counts.len().max(range + 1), 0);
            counts[range] += count;
        }
        Latencies(counts)
    }

    #[test]
    fn quantiles_are_rounded_up_by_at_most_a_third() {
        assert_eq!(Latencies::default().quantile(0.5), None);
        let latencies = latencies(&[(1, 98), (40, 2)]);
        let milliseconds = |part| latencies.quantile(part).expect("there are requests").as_secs_f64() * 1e3;
        assert!((1.0..=1.34).contains(&milliseconds(0.5)), "{}", milliseconds(0.5));
        assert_eq!(milliseconds(0.0), milliseconds(0.98));
        assert!((40.0..=53.4).contains(&milliseconds(0.99)), "{}", milliseconds(0.99));
        assert_eq!(milliseconds(0.99), milliseconds(7.0));
    }

    #[test]
    fn reports_can_be_compared_and_added() {
        let report = |writes, failed| Traffic { writes, failed, ..Traffic::default() };
        let earlier = report(latencies(&[(1, 5)]), 1);
        let later = report(latencies(&[(1, 7), (300, 3)]), 2);
        let mut since = later.since(&earlier);
        assert_eq!((since.writes.count(), since.failed), (5, 1));
        assert_eq!(earlier.since(&later).writes.count(), 0, "another process: nothing is negative");
        since.add(&later);
        assert_eq!((since.writes.count(), since.failed), (15, 3));
    }
}
