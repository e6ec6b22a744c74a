//! Who led, and how many requests the cell answered how fast, during the last minutes.

use std::collections::VecDeque;

use bramah_metrics::quantile;
use bramah_wire::v1;
use schemars::JsonSchema;
use serde::Serialize;

use super::round::Round;

/// 15 minutes.
const MAX_SAMPLES: usize = 900;

/// One second of activity in the whole cell. Latencies are in microseconds, and null if there were no requests.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Sample {
    /// Milliseconds since 1970, by the clock of the responding replica.
    time_ms: u64,
    leader: Option<u64>,
    term: u64,
    /// The replicas that responded.
    up: Vec<u64>,
    writes_per_second: u64,
    reads_per_second: u64,
    /// Requests that the cell could not serve, for example because it had no leader.
    failed_per_second: u64,
    write_p50_us: Option<u64>,
    write_p99_us: Option<u64>,
    read_p50_us: Option<u64>,
    read_p99_us: Option<u64>,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) newest: Option<Round>,
    samples: VecDeque<Sample>,
}

impl History {
    pub(super) fn push(&mut self, round: Round) {
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        // Keeps the samples in order if the clock was set back.
        self.samples.truncate(self.samples.partition_point(|sample| sample.time_ms < round.time_ms()));
        self.samples.extend(self.newest.as_ref().map(|before| sample(before, &round)));
        self.newest = Some(round);
    }

    pub(super) fn samples_after(&self, time_ms: u64) -> Vec<Sample> {
        self.samples.iter().filter(|sample| sample.time_ms > time_ms).cloned().collect()
    }
}

fn sample(before: &Round, now: &Round) -> Sample {
    let v1::Traffic { writes, reads, failed } = traffic_between(before, now);
    let seconds = (now.asked - before.asked).as_secs_f64();
    // A single request must not be rounded away.
    let rate = |count: u64| ((count as f64 / seconds).round() as u64).max(count.min(1));
    let latency = |counts: &[u64], part| quantile(counts, part).map(|time| time.as_micros() as u64);
    let diagnosis = now.diagnosis();
    Sample {
        time_ms: now.time_ms(),
        leader: diagnosis.leader,
        term: diagnosis.term,
        up: now.up().collect(),
        writes_per_second: rate(writes.iter().sum()),
        reads_per_second: rate(reads.iter().sum()),
        failed_per_second: rate(failed),
        write_p50_us: latency(&writes, 0.5),
        write_p99_us: latency(&writes, 0.99),
        read_p50_us: latency(&reads, 0.5),
        read_p99_us: latency(&reads, 0.99),
    }
}

/// The requests at all processes that answered both times.
fn traffic_between(before: &Round, now: &Round) -> v1::Traffic {
    let mut total = v1::Traffic::default();
    for status in now.statuses() {
        let earlier =
            before.statuses().find(|one| (one.replica, one.process) == (status.replica, status.process));
        if let (Some(before), Some(now)) = (earlier.and_then(|one| one.traffic.as_ref()), &status.traffic) {
            add_difference(&mut total.writes, &before.writes, &now.writes);
            add_difference(&mut total.reads, &before.reads, &now.reads);
            total.failed += now.failed.saturating_sub(before.failed);
        }
    }
    total
}

fn add_difference(total: &mut Vec<u64>, before: &[u64], now: &[u64]) {
    total.resize(total.len().max(now.len()), 0);
    for (range, count) in now.iter().enumerate() {
        total[range] += count.saturating_sub(before.get(range).copied().unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bramah_wire::diagnosis::Reply;

    use super::*;

    /// Each replica has answered 100 writes a second.
    fn round_at(second: u64, up: &[u64]) -> Round {
        let mut round = Round::of_three(up);
        round.asked += Duration::from_secs(second);
        round.own.clock_ms = Some(second * 1_000);
        for (_, reply) in &mut round.answers {
            let Reply::Status(status) = reply else { continue };
            status.traffic = Some(v1::Traffic { writes: vec![100 * second], ..v1::Traffic::default() });
        }
        round
    }

    #[tokio::test(start_paused = true)]
    async fn rates_add_up_and_a_replica_that_returns_causes_no_peak() {
        let mut history = History::default();
        for round in [round_at(50, &[1, 2]), round_at(51, &[1, 2, 3]), round_at(53, &[1, 2, 3])] {
            history.push(round);
        }
        let samples = history.samples_after(0);
        assert_eq!(samples.iter().map(|sample| sample.writes_per_second).collect::<Vec<_>>(), [200, 300]);
        assert_eq!((samples[0].write_p99_us, samples[0].read_p99_us), (Some(10), None));
        assert_eq!(history.samples_after(51_000).len(), 1);
        (54..2_000).for_each(|second| history.push(round_at(second, &[1])));
        assert_eq!(history.samples_after(0).len(), MAX_SAMPLES);
    }
}
