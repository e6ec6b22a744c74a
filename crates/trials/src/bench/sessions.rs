//! `cargo xtask bench --peer etcd --suite sessions`: what many live sessions cost three replicas, and whether any is lost,
//! beside etcd with as many leases.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use serde_json::{Value, json};
use xtask::processes::{self, Output, Process};
use xtask::{http, workspace};

use super::Scratch;
use super::bramah::Bramah;
use super::cell::{Cell, System};
use super::etcd::Etcd;
use super::load::{self, Times, WRITE_256};
use super::report::OURS;
use super::usage::Usage;

pub(super) const SUITE: &str = "sessions";

/// How long opening all sessions may take.
const OPEN_WITHIN: Duration = Duration::from_secs(600);

const PROXY_WITHIN: Duration = Duration::from_secs(30);

/// How long sessions have to find another replica after the kill, and leases to end: the longest lease.
const AFTERMATH: Duration = Duration::from_secs(60);

/// The flood of writes, which also lasts longer than a lease.
const FLOOD: Times = Times { seconds: 14, warmup: 1 };

struct Plan {
    sessions: u64,
    applications: u64,
    rest: Duration,
    with_peer: bool,
    with_proxy: bool,
}

/// What the processes have used up to some moment.
struct Sample {
    replicas: Vec<Usage>,
    generator: Usage,
    proxy: Option<Usage>,
    renewals: Option<f64>,
}

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let mut plan = Plan {
        sessions: 100_000,
        applications: 1,
        rest: Duration::from_secs(600),
        with_peer: false,
        with_proxy: false,
    };
    let mut json = false;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("suite") => drop(arguments.value()?),
            Long("peer") => plan.with_peer = arguments.value()?.parse_with(only_etcd)?,
            Long("proxy") => plan.with_proxy = true,
            Long("json") => json = true,
            Long("quick") => plan.rest = Duration::from_secs(20),
            Long("sessions") => plan.sessions = arguments.value()?.parse::<u64>()?.max(1),
            Long("applications") => plan.applications = arguments.value()?.parse::<u64>()?.max(1),
            Long("seconds") => {
                plan.rest = Duration::from_secs(arguments.value()?.parse::<u64>()?.clamp(1, 3_600))
            }
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let target = workspace::target(&root)?;
    let bramah = Bramah::given_or_built(program, &root)?;
    let scratch = Scratch::new(&target)?;
    let mut report = json!({ "figures": plan.measure(&bramah, &bramah.program, &scratch.folder)? });
    if plan.with_peer {
        let etcd = Etcd::install(&root)?;
        // That the peer cannot carry the load is a result, too.
        let figures = plan.measure(&etcd, &bramah.program, &scratch.folder).unwrap_or_else(|error| {
            println!("{}: {error:#}", etcd.name());
            json!({ "error": format!("{error:#}") })
        });
        report["peer"] = json!({ "name": etcd.name(), "version": etcd.version, "figures": figures });
    }
    if json {
        println!("{report}");
    }
    Ok(if report["figures"]["sessions_lost"] == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub(super) fn only_etcd(peer: &str) -> Result<bool, &'static str> {
    (peer == "etcd").then_some(true).ok_or("this suite compares only with etcd")
}

impl Plan {
    /// The sessions rest. Then 256 clients write as fast as they can, and then the leader is killed.
    fn measure(&self, system: &dyn System, program: &Path, folder: &Path) -> Result<Value> {
        let mut cell = Cell::start(system, &folder.join(system.name()))?;
        let empty = total(&cell.usage()?);
        let hold = self.rest + Duration::from_secs(FLOOD.seconds + FLOOD.warmup) + AFTERMATH * 5 / 4;
        let proxy =
            (self.with_proxy && cell.name() == OURS).then(|| start_proxy(program, &cell)).transpose()?;
        let addresses = proxy.as_ref().map_or_else(|| cell.addresses(), |(_, address)| address.clone());
        let (generator, lines) = self.start_generator(program, &cell, &addresses, hold)?;
        let opened = next(&lines, OPEN_WITHIN).with_context(|| {
            let log = std::fs::read_to_string(cell.file("sessions.log")).unwrap_or_default();
            format!("the sessions were not opened at {}: {}", system.name(), log.trim_end())
        })?;
        let all_open = Instant::now();
        let leader = cell.leader()?;
        let sample = || -> Result<_> {
            Ok(Sample {
                replicas: cell.usage()?,
                generator: Usage::of(generator.pid())?,
                proxy: proxy.as_ref().map(|(proxy, _)| Usage::of(proxy.pid())).transpose()?,
                renewals: renewal_rounds(&cell, leader),
            })
        };
        let before = sample()?;
        thread::sleep(self.rest);
        let after = sample()?;
        let seconds = all_open.elapsed().as_secs_f64();
        let flood = match load::measure(program, &cell, WRITE_256, FLOOD) {
            // A peer that refuses the writes may still keep its leases.
            Err(error) if cell.name() != OURS => {
                println!("{error:#}");
                None
            }
            flood => Some(flood?),
        };
        cell.kill(cell.leader()?);
        let left = hold.saturating_sub(all_open.elapsed());
        anyhow::ensure!(
            left >= AFTERMATH / 2,
            "the flood took so long that only {left:?} were left after the kill"
        );
        let end = next(&lines, left + AFTERMATH).context("the generator did not report its result")?;
        cell.all_alive()?;
        let cores = |before: &Usage, after: &Usage| (after.cpu_seconds - before.cpu_seconds) / seconds;
        let figures = json!({
            "sessions": self.sessions,
            "applications": self.applications,
            "seconds_to_open": opened["seconds"],
            "seconds_at_rest": seconds,
            "sessions_lost": end["lost"],
            "jeopardies": end["jeopardies"],
            "bytes_per_session": ((total(&after.replicas).resident_bytes - empty.resident_bytes) / self.sessions as f64).round(),
            "server_cores": cores(&total(&before.replicas), &total(&after.replicas)),
            "leader_cores": cores(&before.replicas[leader], &after.replicas[leader]),
            "generator_cores": cores(&before.generator, &after.generator),
            "proxy_cores": before.proxy.as_ref().zip(after.proxy.as_ref()).map(|(before, after)| cores(before, after)),
            "proxy_bytes_per_session": after.proxy.as_ref().map(|proxy| (proxy.resident_bytes / self.sessions as f64).round()),
            "leader_renewals_per_second": after.renewals.zip(before.renewals).map(|(after, before)| (after - before) / seconds),
            "flood_writes_per_second": flood.map(|flood| flood.operations_per_second.round()),
        });
        println!("{}:", system.name());
        for (name, value) in figures.as_object().into_iter().flatten() {
            if let Some(value) = value.as_f64() {
                println!("  {name:<28}{}", (value * 1_000.0).round() / 1_000.0);
            }
        }
        Ok(figures)
    }

    fn start_generator(
        &self,
        program: &Path,
        cell: &Cell<'_>,
        addresses: &str,
        hold: Duration,
    ) -> Result<(Process, Receiver<String>)> {
        let mut command = Command::new(program);
        command
            .args(["bench", "--workload", "sessions", "--protocol", cell.name(), "--addresses", addresses])
            .args(["--clients", &self.sessions.to_string(), "--connections", &self.applications.to_string()])
            .args(["--seconds", &hold.as_secs().to_string(), "--timeout", "60s"]);
        start_with_lines(command, &cell.file("sessions.log"))
    }
}

/// Returns the proxy and its address.
fn start_proxy(program: &Path, cell: &Cell<'_>) -> Result<(Process, String)> {
    let mut command = Command::new(program);
    command.args(["proxy", "--cell", "--json", "--listen", "127.0.0.1:0", "--addresses", &cell.addresses()]);
    let (process, lines) = start_with_lines(command, &cell.file("proxy.log"))?;
    let started = next(&lines, PROXY_WITHIN).context("the proxy did not start")?;
    Ok((process, started["listen"].as_str().context("the proxy did not name its address")?.to_owned()))
}

fn start_with_lines(command: Command, log: &Path) -> Result<(Process, Receiver<String>)> {
    let process = Process::start(command, log, Output::Pipe)?;
    let output = process.take_stdout().context("the output is not a pipe")?;
    let (sender, lines) = channel();
    thread::spawn(move || {
        BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    Ok((process, lines))
}

fn next(lines: &Receiver<String>, limit: Duration) -> Result<Value> {
    let line: Value = serde_json::from_str(&lines.recv_timeout(limit)?)?;
    anyhow::ensure!(line.get("error").is_none(), "{line}");
    Ok(line)
}

fn total(usages: &[Usage]) -> Usage {
    Usage {
        cpu_seconds: usages.iter().map(|usage| usage.cpu_seconds).sum(),
        resident_bytes: usages.iter().map(|usage| usage.resident_bytes).sum(),
    }
}

/// How often a replica of Bramah has renewed leases as the leader.
fn renewal_rounds(cell: &Cell<'_>, replica: usize) -> Option<f64> {
    (cell.name() == OURS).then_some(())?;
    let metrics = http::get_text(cell.client_address(replica), "/metrics").ok()?;
    metrics.lines().find_map(|line| line.strip_prefix("bramah_lease_renewals_total ")?.parse().ok())
}
