//! Measures the processor time of three replicas, of one, and of three members of etcd, under a Kubernetes at rest.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::param::clock_ticks_per_second;

use super::control_plane::ControlPlane;
use super::setting::Setting;
use super::stores::{Cluster, Store};
use super::tally::Tally;

/// Each renews its lease every 10 s.
const NODES: usize = 1_000;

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

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let mut cores_of = |name: &str, store: Store, size| -> Result<Used> {
        let setting =
            Setting { store, folder: setting.folder.join(format!("{name}-{size}")), ..setting.clone() };
        fs::create_dir(&setting.folder)?;
        let name = format!("{size} × {name}");
        let (by_thread, writes) =
            tally.step(&format!("{NODES} nodes rest on {name}"), || measure(&setting, size))?;
        let mut all = Used::default();
        by_thread.values().for_each(|used| all.add(*used, 1.0));
        let (total, kernel) = (all.total(), all.kernel);
        tally.notes.push(format!(
            "{name}: {total:.3} cores, {kernel:.3} of them in the kernel, for {writes:.0} writes a second"
        ));
        if by_thread.len() > 1 {
            let parts: Vec<_> =
                by_thread.iter().map(|(thread, used)| format!("{thread} {:.3}", used.total())).collect();
            tally.notes.push(format!("{name} by threads: {}", parts.join(", ")));
        }
        Ok(all)
    };
    let three = cores_of("Bramah", setting.store.clone(), 3)?;
    let etcd = cores_of("etcd", setting.etcd()?, 3)?.total();
    let one = cores_of("Bramah", setting.store.clone(), 1)?;
    tally.notes.push(format!("Bramah needs {:.2} of what etcd needs", three.total() / etcd));
    // An estimate: one replica serves the same clients, and replication makes the system calls that it makes now.
    let floor = (one.user + three.kernel) / etcd;
    tally.notes.push(format!("it would need {floor:.2} if replication cost only its system calls"));
    Ok(())
}

/// Returns cores, and writes a second.
fn measure(setting: &Setting, size: usize) -> Result<(ByThread, f64)> {
    let mut plane = ControlPlane::prepare(setting)?;
    let cluster = setting.cluster(size)?;
    plane.start(&cluster.urls(), "")?;
    plane.add_nodes(NODES)?;
    thread::sleep(SETTLE);
    let (revision, before, began) = (cluster.revision(0)?, processor_seconds(&cluster)?, Instant::now());
    thread::sleep(MEASURE);
    let (after, seconds) = (processor_seconds(&cluster)?, began.elapsed().as_secs_f64());
    let mut cores = ByThread::new();
    for (sample, sign) in [(after, 1.0), (before, -1.0)] {
        sample
            .into_iter()
            .for_each(|(thread, used)| cores.entry(thread).or_default().add(used, sign / seconds));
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
