//! What a given amount of data costs one replica: memory, the time of each operation, and a restart.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::client::Client;
use super::figures::Figures;
use super::latency::{Sample, percentiles};
use super::model::{Kind, Object, mix, population};
use super::plan::Plan;
use super::replicas::Replicas;
use super::run::Run;
use super::writer::Writer;

/// How long each kind of read is repeated.
const READ_FOR: Duration = Duration::from_secs(2);

const PUTS: u64 = 20_000;

/// A replica that uses fewer cores than this has finished the background work of earlier writes.
const IDLE_CORES: f64 = 0.05;
const SETTLE_SECONDS: u32 = 60;

pub(super) fn plan(plan: &Plan, gigabytes: f64) -> Plan {
    let pods = (gigabytes * 2e9) as u64 / (plan.pod_bytes.0 + plan.pod_bytes.1);
    Plan { nodes: 0, pods, replicas: 1, ..plan.clone() }
}

pub(super) fn measure(run: &Run, replicas: &Replicas<'_>, figures: &mut Figures) -> Result<()> {
    let used = || replicas.used().map(|used| used[0]);
    let mut writer = Writer::new(run);
    let seconds = run.during("loading", || writer.put_all(population(&run.plan)))?;
    run.during("settling", || settle(run, replicas))?;
    let keys = run.plan.pods as f64;
    let bytes = run.ledger().data_bytes() as f64;
    let loaded = used()?;
    figures.add("keys", keys);
    figures.add("data, GB", bytes / 1e9);
    figures.add("loading, s per GB", seconds * 1e9 / bytes);
    figures.add("disk writes / data", loaded.disk_writes / bytes);
    figures.add("memory / data", loaded.resident / bytes);
    figures.add("memory per key, bytes", loaded.resident / keys);
    figures.add("memory per key beyond its data, bytes", (loaded.resident - bytes) / keys);

    replicas.kill(0)?;
    let seconds = run.during("restart", || replicas.revive(0))?;
    run.during("settling", || settle(run, replicas))?;
    figures.add("restart, s", seconds);
    figures.add("restart, s per GB", seconds * 1e9 / bytes);
    figures.add("memory after the restart / data", used()?.resident / bytes);
    figures.add("peak memory / data", used()?.peak / bytes);

    run.during("reads", || time_reads(run, figures))?;
    let puts = PUTS.min(run.plan.pods);
    let before = used()?;
    let seconds = run.during("puts", || writer.put_all((0..puts).map(|number| random_pod(run, number))))?;
    figures.add("concurrent guarded put, µs", seconds * 1e6 / puts as f64);
    figures.add(
        "concurrent guarded put, µs of CPU",
        (used()?.cpu_seconds - before.cpu_seconds) * 1e6 / puts as f64,
    );

    figures.add("full list, s per GB", run.during("verification", || run.verify_replicas())? * 1e9 / bytes);
    Ok(())
}

fn settle(run: &Run, replicas: &Replicas<'_>) -> Result<()> {
    for _ in 0..SETTLE_SECONDS {
        let before = replicas.used()?[0].cpu_seconds;
        run.sleep_until(run.now() + Duration::from_secs(1));
        if replicas.used()?[0].cpu_seconds - before < IDLE_CORES {
            return Ok(());
        }
    }
    run.say("the replica is still busy; measuring anyway");
    Ok(())
}

fn random_pod(run: &Run, seed: u64) -> Object {
    Object { kind: Kind::Pod, number: mix(seed) % run.plan.pods }
}

fn time_reads(run: &Run, figures: &mut Figures) -> Result<()> {
    let mut client = Client::open(run.address(0)?)?;
    let count = client.count(Kind::Pod)?;
    ensure!(count == run.plan.pods, "the store counts {count} of {} pods", run.plan.pods);
    figures.add("get p50, µs", median_micros(run, |key| client.get(key))?);
    figures.add("page of 500 p50, µs", median_micros(run, |key| client.page(Kind::Pod, key, 500))?);
    figures.add("count of all keys p50, µs", median_micros(run, |_| client.count(Kind::Pod))?);
    Ok(())
}

fn median_micros(run: &Run, mut read: impl FnMut(&[u8]) -> Result<u64>) -> Result<f64> {
    let mut samples = Vec::new();
    let mut key = Vec::new();
    let end = run.now() + READ_FOR;
    while run.now() < end {
        random_pod(run, samples.len() as u64).key(&mut key);
        let began = run.now();
        read(&key)?;
        samples.push(Sample::new(began, run.now()));
    }
    Ok(percentiles(&samples)[0] * 1e3)
}
