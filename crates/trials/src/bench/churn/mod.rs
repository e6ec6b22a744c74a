//! `cargo xtask soak --churn`: months of short-lived things within an hour, to show that no process keeps growing.

mod rounds;
mod sizes;
mod picture;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use xtask::ports::free_address;
use xtask::processes::{Output, Process};
use xtask::suite::consul::Datacenter;
use xtask::suite::programs::{isolated, new_folder};
use xtask::suite::stores::Store;
use xtask::workspace;

use self::rounds::{Addresses, PROXIED, Progress};
use self::sizes::{Measure, Sizes, Subject};
use super::cell::REPLICAS;

/// A backup each minute, and a limit for etcd's history that is reached within minutes.
const SETTINGS: &str = "--backup-to backups --backup-every 1m --backup-keep 2 --etcd-history-bytes 16MiB";
const SAMPLE_EVERY: Duration = Duration::from_secs(2);
const ELECT_EVERY: Duration = Duration::from_secs(60);
/// The leader is paused, and not killed, because a new process would hide what the old one has accumulated.
const PAUSE: Duration = Duration::from_secs(2);

pub(super) struct Plan {
    pub(super) rounds: u64,
    pub(super) length: Duration,
    pub(super) picture: Option<PathBuf>,
    pub(super) json: bool,
}

pub(super) fn run(program: &Path, plan: &Plan) -> Result<ExitCode> {
    // The logs stay there until the next run.
    let folder = workspace::target(&workspace::root()?)?.join("bench").join("churn");
    new_folder(&folder)?;
    let site = Site::start(program, &folder)?;
    let progress = Progress::default();
    let sizes = thread::scope(|scope| {
        let load = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(rounds::run(&site.addresses, plan.rounds, plan.length, &progress))
        });
        let sizes = site.observe(&progress, || load.is_finished());
        load.join().expect("the generator's thread does not panic").and(sizes)
    })?;
    let backups = fs::read_dir(folder.join("backups"))?.count();
    ensure!(backups > 0, "the cell has made no backup");

    println!("{:<22}{:<12}{:>14}{:>12}", "peak of", "", "second third", "last third");
    let mut report =
        json!({ "rounds": progress.done.load(Relaxed), "repeated": progress.repeated.load(Relaxed) });
    for peaks in sizes.peaks() {
        let title = peaks.measure.title();
        let verdict = if peaks.grows() { "  GROWS" } else { "" };
        println!("{title:<22}{:<12}{:>14.0}{:>12.0}{verdict}", peaks.process, peaks.earlier, peaks.later);
        report[title][peaks.process] = json!([peaks.earlier, peaks.later]);
    }
    println!("{} rounds; {} tries were repeated", report["rounds"], report["repeated"]);
    if let Some(path) = &plan.picture {
        fs::write(path, picture::draw(&sizes)).with_context(|| format!("cannot write {}", path.display()))?;
    }
    if plan.json {
        println!("{report}");
    }
    Ok(if sizes.peaks().any(|peaks| peaks.grows()) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// A cell with an agent, a proxy and a cell proxy.
struct Site {
    _others: Vec<Process>,
    datacenter: Datacenter,
    addresses: Addresses,
    subjects: Vec<Subject>,
}

impl Site {
    fn start(program: &Path, folder: &Path) -> Result<Site> {
        fs::create_dir(folder.join("backups"))?;
        let datacenter =
            Datacenter::with_options(&Store::Bramah(program.to_owned()), folder, REPLICAS, SETTINGS)?;
        let cluster = &datacenter.cluster;
        let addresses = Addresses {
            replicas: cluster.members.iter().map(|member| member.clients.clone()).collect(),
            consul: datacenter.servers.iter().map(|server| server.http.clone()).collect(),
            agent: free_address()?,
            agent_dns: free_address()?,
            cell_proxy: free_address()?,
            proxy: free_address()?,
        };
        let mut subjects = Vec::from_iter(cluster.running().map(|(index, process)| Subject {
            name: format!("replica {}", index + 1),
            pid: process.pid(),
            folder: Some(folder.join(format!("data-{}", index + 1))),
            metrics: Some(cluster.address(index).to_owned()),
        }));
        let Addresses { agent, agent_dns, cell_proxy, proxy, .. } = &addresses;
        let admin = free_address()?;
        let proxy_dns = free_address()?;
        let agent = format!(
            "agent --node host --advertise 127.0.0.1 --listen {agent} --dns-listen {agent_dns} --data-dir agent"
        );
        let proxy =
            format!("proxy --service {PROXIED} --listen {proxy} --admin {admin} --dns-listen {proxy_dns}");
        let mut others = Vec::new();
        for (name, arguments, own_folder, metrics) in [
            ("agent", agent, Some(folder.join("agent")), None),
            ("proxy", proxy, None, Some(admin)),
            ("cell proxy", format!("proxy --cell --listen {cell_proxy}"), None, None),
        ] {
            let mut command = isolated(program, folder);
            command.args(arguments.split(' ')).args(["--addresses", &datacenter.cell_addresses()]);
            let process = Process::start(command, &folder.join(format!("{name}.log")), Output::Log)?;
            subjects.push(Subject { name: name.to_owned(), pid: process.pid(), folder: own_folder, metrics });
            others.push(process);
        }
        Ok(Site { _others: others, datacenter, addresses, subjects })
    }

    /// Measures all processes, and causes the elections.
    fn observe(&self, progress: &Progress, is_over: impl Fn() -> bool) -> Result<Sizes> {
        let began = Instant::now();
        let mut next_election = began + ELECT_EVERY;
        let mut sizes = Sizes::default();
        loop {
            thread::sleep(SAMPLE_EVERY);
            if is_over() {
                return Ok(sizes);
            }
            let seconds = began.elapsed().as_secs_f64();
            for subject in &self.subjects {
                sizes
                    .sample(subject, seconds)
                    .with_context(|| format!("cannot measure the {}", subject.name))?;
            }
            if Instant::now() >= next_election {
                next_election += ELECT_EVERY;
                let [memory, folders, descriptors, series] =
                    Measure::ALL.map(|measure| sizes.latest(measure));
                let rounds = progress.done.load(Relaxed);
                eprintln!(
                    "xtask: {seconds:.0} s, {rounds} rounds; MiB {memory}; folders {folders}; descriptors {descriptors}; series {series}"
                );
                self.depose_leader()?;
            }
        }
    }

    fn depose_leader(&self) -> Result<()> {
        let leader = self.datacenter.leader()?;
        let (_, process) =
            self.datacenter.cluster.running().nth(leader).context("the leader does not run")?;
        process.suspend()?;
        thread::sleep(PAUSE);
        process.resume()
    }
}
