//! The times of all writes, and their percentiles.

use std::ops::Range;
use std::time::Duration;

/// How long after the first new write the store may still work off the writes that waited for a leader.
const BACKLOG: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    due_ms: u32,
    micros: u32,
    /// The same as `due_ms`, or that of a failed write for which this one had to wait.
    cause_ms: u32,
}

impl Sample {
    pub(super) fn new(due: Duration, done: Duration) -> Self {
        let micros = done.saturating_sub(due).as_micros().try_into().unwrap_or(u32::MAX);
        let due_ms = due.as_millis() as u32;
        Sample { due_ms, micros, cause_ms: due_ms }
    }

    pub(super) fn behind(self, failed: Option<Duration>) -> Self {
        failed.map_or(self, |due| Sample { cause_ms: due.as_millis() as u32, ..self })
    }

    fn due(self) -> Duration {
        Duration::from_millis(self.due_ms.into())
    }

    fn done(self) -> Duration {
        self.due() + Duration::from_micros(self.micros.into())
    }

    pub(super) fn overlaps(self, time: &Range<Duration>) -> bool {
        self.done() >= time.start && u128::from(self.cause_ms) < time.end.as_millis()
    }
}

/// The time from a kill until a later write is acknowledged, and the period that counts as the fail-over.
pub(super) fn failover(samples: &[Sample], kill: Duration) -> Option<(Duration, Range<Duration>)> {
    // The signal takes a moment, in which the leader can still commit.
    let dead = kill + Duration::from_millis(10);
    let served = samples.iter().filter(|sample| sample.due() > dead).map(|sample| sample.done()).min()?;
    Some((served - kill, kill..served + BACKLOG))
}

/// The p50, p99 and maximum in milliseconds, or NaN without samples.
pub(super) fn percentiles<'a>(samples: impl IntoIterator<Item = &'a Sample>) -> [f64; 3] {
    let mut micros: Vec<u32> = samples.into_iter().map(|sample| sample.micros).collect();
    [50, 99, 100].map(|percent| match (micros.len() * percent).div_ceil(100) {
        0 => f64::NAN,
        rank => f64::from(*micros.select_nth_unstable(rank - 1).1) / 1e3,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample((due, done): (u64, u64)) -> Sample {
        Sample::new(Duration::from_millis(due), Duration::from_millis(done))
    }

    #[test]
    fn percentiles_are_ranks() {
        assert_eq!(
            percentiles(&Vec::from_iter((1..=200).rev().map(|done| sample((0, done))))),
            [100.0, 198.0, 200.0]
        );
        assert!(percentiles(&[])[1].is_nan());
    }

    #[test]
    fn the_failover_hides_no_slow_write_before_or_after_it() {
        let samples = [(0, 900), (990, 1_400), (1_050, 1_300), (2_200, 2_210), (2_400, 9_000)].map(sample);
        let (outage, period) = failover(&samples, Duration::from_secs(1)).unwrap();
        assert_eq!(outage.as_millis(), 300);
        assert_eq!(samples.map(|sample| sample.overlaps(&period)), [false, true, true, true, false]);
        assert!(samples[4].behind(Some(samples[2].due())).overlaps(&period));
    }
}
