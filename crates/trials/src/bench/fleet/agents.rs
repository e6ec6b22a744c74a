//! A fleet of agents: how soon watchers hear of a change, and whether a healthy host turns critical while replicas fail.

use std::fs::File;
use std::io::{BufRead, BufReader, Lines, PipeReader, PipeWriter, Write, pipe};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use xtask::http;
use xtask::processes::Process;
use xtask::suite::consul::Datacenter;
use xtask::suite::programs::within;

use super::hosts::instances_of;
use super::{CHANGES_A_SECOND, Figures, usage};

/// Each takes two open files.
const HOSTS_OF_PROCESS: usize = 5_000;
/// Longer than the lease of an agent, so that a session that a fault has cost has ended.
const PAUSE: Duration = Duration::from_secs(20);

/// A process with agents. Each of its waits has a deadline.
struct Group {
    _process: Process,
    orders: PipeWriter,
    answers: Lines<BufReader<PipeReader>>,
}

impl Group {
    fn start(datacenter: &Datacenter, folder: &Path, number: usize, hosts: usize) -> Result<Group> {
        let (input, orders) = pipe()?;
        let (answers, output) = pipe()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["hosts", &datacenter.cell_addresses(), &number.to_string(), &hosts.to_string()]);
        command.stdin(input).stdout(output).stderr(File::create(folder.join(format!("hosts-{number}.log")))?);
        Ok(Group { _process: Process::spawn(command)?, orders, answers: BufReader::new(answers).lines() })
    }

    fn answer(&mut self) -> Result<Vec<f64>> {
        Ok(serde_json::from_str(
            &self.answers.next().context("a process with agents has ended; see its log")??,
        )?)
    }
}

pub(super) fn measure(
    datacenter: &mut Datacenter,
    folder: &Path,
    agents: usize,
    duration: Duration,
) -> Result<Figures> {
    let count = agents.div_ceil(HOSTS_OF_PROCESS);
    let hosts = agents / count;
    let began = Instant::now();
    let mut groups = (0..count)
        .map(|number| Group::start(datacenter, folder, number, hosts))
        .collect::<Result<Vec<_>>>()?;
    groups.iter_mut().try_for_each(|group| group.answer().map(drop))?;
    let start_seconds = began.elapsed().as_secs_f64();
    eprintln!("xtask: {} agents serve after {start_seconds:.0} s", count * hosts);
    let registered = last_changes(datacenter)?;
    ensure!(registered.len() == count * hosts, "only {} nodes are healthy", registered.len());
    let newest = registered.into_iter().max().unwrap_or_default();
    thread::sleep(PAUSE / 2);

    let changes = (duration.as_secs_f64() * CHANGES_A_SECOND) as usize / count;
    let pause_ms = (1e3 * count as f64 / CHANGES_A_SECOND) as u64;
    let mut change = |first: usize| {
        groups
            .iter_mut()
            .try_for_each(|group| writeln!(group.orders, "{}", json!([first, changes, pause_ms])))?;
        let mut latencies = groups.iter_mut().map(Group::answer).collect::<Result<Vec<_>>>()?.concat();
        latencies.sort_by(f64::total_cmp);
        anyhow::Ok([50, 99].map(|percent| latencies[(latencies.len() - 1) * percent / 100]))
    };
    let (before, _) = usage(datacenter)?;
    let [p50, p99] = change(0)?;
    let (after, [_, largest_bytes]) = usage(datacenter)?;
    eprintln!("xtask: p99 {p99:.0} ms; the leader is killed");

    let turned_critical = |datacenter: &Datacenter| {
        thread::sleep(PAUSE);
        anyhow::Ok(
            (count * hosts - last_changes(datacenter)?.into_iter().filter(|index| *index <= newest).count())
                as f64,
        )
    };
    datacenter.kill_leader()?;
    let after_kill = turned_critical(datacenter)?;
    datacenter.revive()?;
    for replica in 0..datacenter.servers.len() {
        eprintln!("xtask: replica {} restarts", replica + 1);
        datacenter.cluster.restart(replica)?;
        datacenter.until_serving()?;
    }
    let after_restarts = turned_critical(datacenter)?;
    let [_, p99_afterwards] = change(changes)?;
    let figures = [
        ("agents", (count * hosts) as f64),
        ("instances", (count * instances_of(hosts)) as f64),
        ("start_seconds", start_seconds),
        ("p50_ms", p50),
        ("p99_ms", p99),
        ("cores_of_replicas", (after - before) / duration.as_secs_f64()),
        ("mib_of_largest_replica", largest_bytes / f64::from(1 << 20)),
        ("turned_critical_by_kill", after_kill),
        ("turned_critical_by_restarts", after_restarts - after_kill),
        ("p99_ms_afterwards", p99_afterwards),
    ];
    Ok(figures.map(|(key, value)| (key.to_owned(), value)).into())
}

/// For each healthy agent, the index at which its node last changed. It rises if the node turns critical, however briefly.
fn last_changes(datacenter: &Datacenter) -> Result<Vec<u64>> {
    let path = "/v1/health/state/passing?filter=CheckID%3D%3DserfHealth";
    let checks = within(120, || http::get(datacenter.http(datacenter.leader()?), path))?;
    let of_hosts = checks
        .as_array()
        .into_iter()
        .flatten()
        .filter(|it| it["Node"].as_str().is_some_and(|it| it.starts_with("host-")));
    Ok(of_hosts.filter_map(|check| check["ModifyIndex"].as_u64()).collect())
}
