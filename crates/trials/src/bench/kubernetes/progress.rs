//! Prints the state of a run every ten seconds, and notices a replica that has ended.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use anyhow::Result;
use xtask::processes::lock;

use super::latency::percentiles;
use super::replicas::{Replicas, Used};
use super::run::{Ledger, Run};
use crate::bench::usage::Usage;

const INTERVAL: Duration = Duration::from_secs(10);

/// All counters at one moment.
pub(super) struct Reading {
    pub(super) time: Duration,
    pub(super) replicas: Vec<Used>,
    pub(super) generator: Usage,
    pub(super) ledger: Ledger,
    pub(super) watch_events: u64,
    pub(super) finished: usize,
    scheduled: usize,
}

impl Reading {
    pub(super) fn take(run: &Run, replicas: &Replicas<'_>) -> Result<Self> {
        let replicas = replicas.used()?;
        let generator = Usage::of(std::process::id())?;
        let record = lock(&run.record);
        Ok(Reading {
            time: run.now(),
            replicas,
            generator,
            ledger: record.ledger,
            watch_events: run.watch_events.load(Relaxed),
            finished: record.latencies.len(),
            scheduled: record.lateness.len(),
        })
    }

    /// By how much a counter has grown in a second.
    pub(super) fn rate(&self, earlier: &Reading, counter: impl Fn(&Reading) -> f64) -> f64 {
        (counter(self) - counter(earlier)) / (self.time - earlier.time).as_secs_f64()
    }
}

/// Runs until the sender of `end` is dropped.
pub(super) fn show(run: &Run, replicas: &Replicas<'_>, end: &Receiver<()>) -> Result<()> {
    let mut last = Reading::take(run, replicas)?;
    while end.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let now = Reading::take(run, replicas)?;
        run.say(&line(run, &last, &now));
        last = now;
    }
    Ok(())
}

fn line(run: &Run, last: &Reading, now: &Reading) -> String {
    // Copied, so that the writer does not wait for the percentiles.
    let (latencies, lateness, unfinished) = {
        let record = lock(&run.record);
        (
            record.latencies[last.finished..now.finished].to_vec(),
            record.lateness[last.scheduled..now.scheduled].to_vec(),
            record.unfinished,
        )
    };
    let [p50, p99, max] = percentiles(&latencies);
    let [_, late, _] = percentiles(&lateness);
    let each = |digits: usize, figure: &dyn Fn(usize) -> f64| {
        Vec::from_iter((0..now.replicas.len()).map(|replica| format!("{:.digits$}", figure(replica))))
            .join(" ")
    };
    let activities: BTreeSet<_> = lock(&run.activities)
        .iter()
        .filter(|(_, time)| time.end > last.time)
        .map(|(name, _)| *name)
        .collect();
    let [data, with_history] = run.gigabytes();
    format!(
        "{:.0} writes/s, {unfinished} open, p50 {p50:.1} p99 {p99:.1} max {max:.0} ms | {:.0} events/s | cores {} | \
         GB {} for {data:.2} ({with_history:.2} with history) | disk MB/s {} for {:.1} | \
         generator {:.2} cores, p99 {late:.1} ms late | {}",
        now.rate(last, |at| at.finished as f64),
        now.rate(last, |at| at.watch_events as f64),
        each(2, &|replica| now.rate(last, |at| at.replicas[replica].cpu_seconds)),
        each(2, &|replica| now.replicas[replica].resident / 1e9),
        each(1, &|replica| now.rate(last, |at| at.replicas[replica].disk_writes / 1e6)),
        now.rate(last, |at| at.ledger.written_bytes as f64 / 1e6),
        now.rate(last, |at| at.generator.cpu_seconds),
        Vec::from_iter(activities).join(", "),
    )
    .replace("NaN", "-")
}
