//! Measures the processor time of three replicas, and of three members of etcd, under a Kubernetes at rest.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::param::clock_ticks_per_second;

use super::control_plane::ControlPlane;
use super::setting::Setting;
use super::stores::Cluster;
use super::tally::Tally;

/// Each renews its lease every 10 s.
const NODES: usize = 1_000;

const SETTLE: Duration = Duration::from_secs(20);
const MEASURE: Duration = Duration::from_secs(60);

/// The threads of a replica that are shown separately.
const THREADS: [&str; 3] = ["front", "consensus", "log-writer"];

type ByThread = BTreeMap<String, f64>;

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let mut cores = Vec::new();
    for (name, store) in [("Bramah", setting.store.clone()), ("etcd", setting.etcd()?)] {
        let setting = Setting { store, folder: setting.folder.join(name), ..setting.clone() };
        fs::create_dir(&setting.folder)?;
        let (by_thread, writes) =
            tally.step(&format!("{NODES} nodes rest on {name}"), || measure(&setting))?;
        let used: f64 = by_thread.values().sum();
        tally.notes.push(format!("{name}: {used:.3} cores for {writes:.0} writes a second"));
        if by_thread.len() > 1 {
            let parts: Vec<_> =
                by_thread.iter().map(|(thread, used)| format!("{thread} {used:.3}")).collect();
            tally.notes.push(format!("{name} by threads: {}", parts.join(", ")));
        }
        cores.push(used);
    }
    tally.notes.push(format!("Bramah needs {:.2} of what etcd needs", cores[0] / cores[1]));
    Ok(())
}

/// Returns cores, and writes a second.
fn measure(setting: &Setting) -> Result<(ByThread, f64)> {
    let mut plane = ControlPlane::prepare(setting)?;
    let cluster = setting.cluster(3)?;
    plane.start(&cluster.urls(), "")?;
    plane.add_nodes(NODES)?;
    thread::sleep(SETTLE);
    let (revision, before, began) = (cluster.revision(0)?, processor_seconds(&cluster)?, Instant::now());
    thread::sleep(MEASURE);
    let (mut cores, seconds) = (processor_seconds(&cluster)?, began.elapsed().as_secs_f64());
    for (thread, used) in &mut cores {
        *used = (*used - before.get(thread).unwrap_or(&0.0)) / seconds;
    }
    let writes = cluster.revision(0)? - revision;
    plane.all_alive()?;
    plane.nodes_are_ready(NODES)?;
    Ok((cores, writes as f64 / seconds))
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
            *seconds.entry(name).or_default() += used;
            rest -= used;
        }
        *seconds.entry("others".to_owned()).or_default() += rest;
    }
    Ok(seconds)
}

fn name_and_seconds(folder: &Path) -> Result<(String, f64)> {
    let stat = fs::read_to_string(folder.join("stat"))?;
    // Fields 14 and 15 of proc(5). Field 2 is the name, which may contain anything.
    let (start, from_third) = stat.rsplit_once(") ").context("the thread has no name")?;
    let (_, name) = start.split_once(" (").context("the thread has no name")?;
    let ticks = from_third.split(' ').skip(11).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok((name.to_owned(), ticks as f64 / clock_ticks_per_second() as f64))
}
