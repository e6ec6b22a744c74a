//! Measures the processor time of three replicas, and of three members of etcd, under a Kubernetes at rest.

use std::fs;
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

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let mut cores = Vec::new();
    for (name, store) in [("Bramah", setting.store.clone()), ("etcd", setting.etcd()?)] {
        let setting = Setting { store, folder: setting.folder.join(name), ..setting.clone() };
        fs::create_dir(&setting.folder)?;
        let (used, writes) = tally.step(&format!("{NODES} nodes rest on {name}"), || measure(&setting))?;
        tally.notes.push(format!("{name}: {used:.3} cores for {writes:.0} writes a second"));
        cores.push(used);
    }
    tally.notes.push(format!("Bramah needs {:.2} of what etcd needs", cores[0] / cores[1]));
    Ok(())
}

/// Returns cores, and writes a second.
fn measure(setting: &Setting) -> Result<(f64, f64)> {
    let mut plane = ControlPlane::prepare(setting)?;
    let cluster = setting.cluster(3)?;
    plane.start(&cluster.urls(), "")?;
    plane.add_nodes(NODES)?;
    thread::sleep(SETTLE);
    let (revision, used, began) = (cluster.revision(0)?, processor_seconds(&cluster)?, Instant::now());
    thread::sleep(MEASURE);
    let (used, seconds) = (processor_seconds(&cluster)? - used, began.elapsed().as_secs_f64());
    let writes = cluster.revision(0)? - revision;
    plane.all_alive()?;
    plane.nodes_are_ready(NODES)?;
    Ok((used / seconds, writes as f64 / seconds))
}

fn processor_seconds(cluster: &Cluster) -> Result<f64> {
    let mut ticks = 0;
    for (_, process) in cluster.running() {
        let stat = fs::read_to_string(format!("/proc/{}/stat", process.pid()))?;
        // Fields 14 and 15 of proc(5). Field 2 is the name, which may contain anything.
        let (_, from_third) = stat.rsplit_once(") ").context("the process has no name")?;
        for field in from_third.split(' ').skip(11).take(2) {
            ticks += field.parse::<u64>()?;
        }
    }
    Ok(ticks as f64 / clock_ticks_per_second() as f64)
}
