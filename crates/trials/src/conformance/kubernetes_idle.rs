//! Measures the processor time of three replicas, and of three members of etcd, under a Kubernetes at rest.

use std::array::from_fn;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::param::clock_ticks_per_second;
use xtask::http;
use xtask::suite::setting::Setting;
use xtask::suite::stores::{Cluster, Store};
use xtask::suite::tally::Tally;

use super::control_plane::ControlPlane;

/// Each renews its lease every 10 s.
const NODES: usize = 1_000;

/// What docs/etcd-kubernetes.md suggests for a large cluster.
const BATCHED_HEARTBEATS: &str = "--etcd-batch-prefix /registry/leases/kube-node-lease/";

const SETTLE: Duration = Duration::from_secs(20);
const MEASURE: Duration = Duration::from_secs(60);

/// The threads of a replica that are shown separately.
const THREADS: [&str; 3] = ["front", "consensus", "log-writer"];

/// Processor time in seconds, or in cores.
#[derive(Clone, Copy, Default)]
struct Used {
    user: f64,
    kernel: f64,
}

impl Used {
    fn total(self) -> f64 {
        self.user + self.kernel
    }

    fn add(&mut self, other: Used, factor: f64) {
        self.user += other.user * factor;
        self.kernel += other.kernel * factor;
    }
}

type ByThread = BTreeMap<String, Used>;

/// What a store does in a second.
struct Measured {
    cores: ByThread,
    writes: f64,
    entries: f64,
    /// The mean time of an update of a lease, as the API server sees it.
    heartbeat_ms: f64,
}

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let etcd = cores_of("etcd", &Setting { store: setting.etcd()?, ..setting.clone() }, "", tally)?;
    if let Store::Etcd(_) = setting.store {
        return Ok(());
    }
    for (name, options) in [("Bramah", ""), ("Bramah with batched heartbeats", BATCHED_HEARTBEATS)] {
        let share = cores_of(name, setting, options, tally)? / etcd;
        tally.notes.push(format!("{name} needs {share:.2} of what etcd needs"));
    }
    Ok(())
}

/// Measures a store, and notes the figures.
fn cores_of(name: &str, setting: &Setting, options: &str, tally: &mut Tally) -> Result<f64> {
    let setting = Setting { folder: setting.folder.join(name.replace(' ', "-")), ..setting.clone() };
    fs::create_dir(&setting.folder)?;
    let Measured { cores, writes, entries, heartbeat_ms } =
        tally.step(&format!("{NODES} nodes rest on {name}"), || measure(&setting, options))?;
    let mut all = Used::default();
    cores.values().for_each(|used| all.add(*used, 1.0));
    let total = all.total();
    let kernel = all.kernel;
    tally.notes.push(format!(
        "{name}: {total:.3} cores, {kernel:.3} of them in the kernel, for {writes:.0} writes in {entries:.0} \
         entries a second; a heartbeat takes {heartbeat_ms:.1} ms"
    ));
    if cores.len() > 1 {
        let parts: Vec<_> =
            cores.iter().map(|(thread, used)| format!("{thread} {:.3}", used.total().max(0.0))).collect();
        tally.notes.push(format!("{name} by threads: {}", parts.join(", ")));
    }
    Ok(total)
}

fn measure(setting: &Setting, options: &str) -> Result<Measured> {
    let mut plane = ControlPlane::prepare(setting)?;
    let cluster = Cluster::new(&setting.store, &setting.folder.join("store"), 3, options)?.started()?;
    plane.start(&cluster.urls(), "")?;
    plane.add_nodes(NODES)?;
    thread::sleep(SETTLE);
    let earlier = counts(&cluster, &plane)?;
    let before = processor_seconds(&cluster)?;
    let began = Instant::now();
    thread::sleep(MEASURE);
    let after = processor_seconds(&cluster)?;
    let seconds = began.elapsed().as_secs_f64();
    let later = counts(&cluster, &plane)?;
    let mut cores = ByThread::new();
    for (sample, sign) in [(after, 1.0), (before, -1.0)] {
        sample
            .into_iter()
            .for_each(|(thread, used)| cores.entry(thread).or_default().add(used, sign / seconds));
    }
    plane.all_alive()?;
    plane.nodes_are_ready(NODES)?;
    let [writes, entries, updates, update_seconds] = from_fn(|index| later[index] - earlier[index]);
    let heartbeat_ms = 1e3 * update_seconds / updates;
    Ok(Measured { cores, writes: writes / seconds, entries: entries / seconds, heartbeat_ms })
}

/// The writes and log entries so far, and the updates of leases with the seconds that they took.
fn counts(cluster: &Cluster, plane: &ControlPlane) -> Result<[f64; 4]> {
    let index = cluster.status(0)?["raftIndex"].as_str().context("the status has no index")?.parse()?;
    let metrics = http::get_text(&plane.api, "/metrics")?;
    let of_updates = |figure: &str| -> Result<f64> {
        let name = format!("etcd_request_duration_seconds_{figure}{{");
        let is_wanted = |line: &&str| {
            line.starts_with(&name) && line.contains(r#"operation="update""#) && line.contains(r#""leases""#)
        };
        let line = metrics.lines().find(is_wanted).context("the API server counts no updates of leases")?;
        Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
    };
    Ok([cluster.revision(0)? as f64, index, of_updates("count")?, of_updates("sum")?])
}

/// The processor time of all replicas by the names of their threads.
fn processor_seconds(cluster: &Cluster) -> Result<ByThread> {
    let mut seconds = ByThread::new();
    for (_, process) in cluster.running() {
        let folder = PathBuf::from(format!("/proc/{}", process.pid()));
        let (_, mut rest) = name_and_seconds(&folder)?;
        // A thread may end meanwhile. Its time then counts for the others.
        let threads = fs::read_dir(folder.join("task"))?
            .filter_map(|thread| name_and_seconds(&thread.ok()?.path()).ok());
        for (name, used) in threads.filter(|(name, _)| THREADS.contains(&name.as_str())) {
            seconds.entry(name).or_default().add(used, 1.0);
            rest.add(used, -1.0);
        }
        seconds.entry("others".to_owned()).or_default().add(rest, 1.0);
    }
    Ok(seconds)
}

fn name_and_seconds(folder: &Path) -> Result<(String, Used)> {
    let stat = fs::read_to_string(folder.join("stat"))?;
    // Fields 14 and 15 of proc(5). Field 2 is the name, which may contain anything.
    let (start, from_third) = stat.rsplit_once(") ").context("the thread has no name")?;
    let (_, name) = start.split_once(" (").context("the thread has no name")?;
    let seconds = |field: usize| -> Result<f64> {
        let ticks: u64 = from_third.split(' ').nth(field - 3).context("a field is missing")?.parse()?;
        Ok(ticks as f64 / clock_ticks_per_second() as f64)
    };
    Ok((name.to_owned(), Used { user: seconds(14)?, kernel: seconds(15)? }))
}
