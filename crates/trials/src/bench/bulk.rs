//! `cargo xtask bench --suite bulk`: the latency of small writes right after a bulk load, and while a follower is replaced.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use serde_json::{Value, json};
use xtask::suite::programs::within;
use xtask::{http, processes, workspace};

use super::Scratch;
use super::bramah::Bramah;
use super::cell::{Cell, Layout, REPLICAS, ReplicaStatus, System};
use super::load::{self, Load, Route, Times, WRITE_256};

pub(super) const SUITE: &str = "bulk";

/// The generator first writes all keys at full speed.
const BULK: Load =
    Load { key: "bulk", workload: "read", keys: "150000", value_bytes: "10000", clients: 16, ..SMALL };
const SMALL: Load =
    Load { key: "small", keys: "1000", clients: 64, as_etcd: true, route: Route::Leader, ..WRITE_256 };
const RATE: f64 = 500.0;
const MEASURED: Times = Times { seconds: 30, warmup: 0 };

const AT_ONCE: Times = Times { seconds: 0, warmup: 0 };
const ALL_ON_DISK: &str = "all_on_disk";
/// The other parts, each with the replica that leads.
const ONE_ON_DISK: [(&str, usize); 2] = [("leader_on_disk", 0), ("follower_on_disk", 1)];
/// A memory file system.
const MEMORY: &str = "/dev/shm";
const SYNCS: &str = "bramah_disk_sync_duration_seconds";

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let mut json = false;
    let mut only = None;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("suite") => drop(arguments.value()?),
            Long("json") => json = true,
            Long("only") => only = Some(arguments.value()?.string()?),
            other => return Err(other.unexpected().into()),
        }
    }
    let parts = [ALL_ON_DISK, ONE_ON_DISK[0].0, ONE_ON_DISK[1].0];
    let is_wanted = |part: &str| only.as_deref().is_none_or(|only| only == part);
    ensure!(parts.into_iter().any(is_wanted), "the parts are {}", parts.join(", "));
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let bramah = Bramah::given_or_built(program, &root)?;
    let scratch = Scratch::new(&workspace::target(&root)?)?;
    let folder = scratch.folder.join("cell");

    let mut report = if is_wanted(ALL_ON_DISK) { on_one_disk(&bramah, &folder)? } else { json!({}) };
    for (part, leader) in ONE_ON_DISK.into_iter().filter(|(part, _)| is_wanted(part)) {
        let system = OneOnDisk { bramah: &bramah, memory: Scratch::new(Path::new(MEMORY))?, leader };
        for replica in 1..REPLICAS {
            fs::create_dir(system.in_memory(replica))?;
        }
        let mut cell = Cell::start(&system, &folder)?;
        within(60, || cell.leader().ok().filter(|now| *now == leader).context("another replica leads"))?;
        load::run(None, &bramah.program, &cell, BULK, AT_ONCE)?;
        report[part] = measure(&bramah.program, &mut cell, |_| Ok(()))?;
        // A leader with a slow disk hands over.
        report[part]["leader_has_stayed"] = json!(cell.leader()? == leader);
    }
    println!("{}", if json { report.to_string() } else { format!("{report:#}") });
    Ok(ExitCode::SUCCESS)
}

fn on_one_disk(bramah: &Bramah, folder: &Path) -> Result<Value> {
    let mut cell = Cell::start(bramah, folder)?;
    let began = Instant::now();
    load::run(None, &bramah.program, &cell, BULK, AT_ONCE)?;
    let mut report = json!({ "loading_s": began.elapsed().as_secs_f64() });
    report["after_load"] = measure(&bramah.program, &mut cell, |_| Ok(()))?;

    let follower = (cell.leader()? + 1) % REPLICAS;
    let mut seconds = 0.0;
    report["replacement"] = measure(&bramah.program, &mut cell, |cell| {
        cell.kill(follower);
        // A real replacement has another disk, so deleting the files is no part of it.
        fs::rename(cell.data(follower), cell.file("lost"))?;
        let began = Instant::now();
        cell.restart(follower).map(|()| seconds = began.elapsed().as_secs_f64())
    })?;
    report["replacement_s"] = json!(seconds);
    Ok(report)
}

/// The first replica has the disk to itself, as it would on its own machine.
struct OneOnDisk<'a> {
    bramah: &'a Bramah,
    memory: Scratch,
    leader: usize,
}

impl OneOnDisk<'_> {
    fn in_memory(&self, replica: usize) -> PathBuf {
        self.memory.folder.join(format!("replica-{}", replica + 1))
    }
}

impl System for OneOnDisk<'_> {
    fn name(&self) -> &'static str {
        self.bramah.name()
    }

    fn server(&self, layout: &Layout, replica: usize) -> Command {
        let data = if replica == 0 { layout.data(replica) } else { self.in_memory(replica) };
        let mut command = self.bramah.server_on(&data, layout, replica);
        command.args(["--leader-priority", if replica == self.leader { "2" } else { "1" }]);
        command
    }

    fn status(&self, address: &str) -> Result<ReplicaStatus> {
        self.bramah.status(address)
    }
}

fn measure(
    generator: &Path,
    cell: &mut Cell<'_>,
    meanwhile: impl FnOnce(&mut Cell<'_>) -> Result<()>,
) -> Result<Value> {
    let leader = cell.client_address(cell.leader()?).to_owned();
    let mut command = load::command(Some(RATE), generator, cell, SMALL, MEASURED)?;
    let log = cell.file("generator.log");
    command.arg("--server-pids").args(cell.pids().split(',').nth(cell.leader()?));
    let before = http::get_text(&leader, "/metrics")?;
    let text = thread::scope(|scope| {
        let writing = scope.spawn(|| processes::output(command, &log, load::PREPARE_WITHIN));
        meanwhile(cell).and(writing.join().expect("the generator's thread does not panic"))
    })?;
    let measured = load::read_client_side(serde_json::from_str(&text)?)?;
    let after = http::get_text(&leader, "/metrics")?;
    ensure!(
        measured.errors == 0.0 && measured.operations_per_second > 0.9 * RATE,
        "writes are missing: {text}"
    );
    let mut report = json!({ "p50_ms": measured.p50_us / 1e3, "p99_ms": measured.p99_us / 1e3 });
    report["sync_ms"] = json!(slowest_percent(SYNCS, &before, &after).map(|seconds| seconds * 1e3));
    // This bounds the share of the thread that applies entries.
    report["busiest_thread_percent"] = json!(measured.busiest_thread_us() * RATE / 1e4);
    Ok(report)
}

/// The bound of the bucket of a histogram whose events, with all longer ones, fill a hundredth of the measured time. One long sync
/// delays many writes, so this corresponds to their p99, and the p99 of the syncs does not.
fn slowest_percent(metric: &str, before: &str, after: &str) -> Option<f64> {
    let buckets = |text: &str| {
        Vec::from_iter(text.lines().filter_map(|line| {
            let (bound, count) =
                line.strip_prefix(metric)?.strip_prefix("_bucket{le=\"")?.split_once("\"} ")?;
            Some((bound.parse::<f64>().ok()?, count.parse::<f64>().ok()?))
        }))
    };
    let counts = Vec::from_iter(
        buckets(after).into_iter().zip(buckets(before)).map(|(new, old)| (new.0, new.1 - old.1)),
    );
    let mut left = MEASURED.seconds as f64 / 100.0;
    let found = counts.windows(2).rev().find(|pair| {
        left -= (pair[1].1 - pair[0].1) * pair[0].0;
        left <= 0.0
    });
    found.map(|pair| &pair[1]).or(counts.first()).map(|(bound, _)| *bound)
}

#[cfg(test)]
mod tests {
    #[test]
    fn few_long_events_count_by_their_time() {
        let text = |counts: [u32; 3]| {
            let lines = [0.01, 0.1, 1.0]
                .iter()
                .zip(counts)
                .map(|(bound, count)| format!("m_bucket{{le=\"{bound}\"}} {count}\n"));
            String::from_iter(lines)
        };
        let of = |after| super::slowest_percent("m", &text([0, 0, 5]), &text(after));
        assert_eq!([of([9_000, 9_000, 9_009]), of([9_000, 9_000, 9_006])], [Some(1.0), Some(0.01)]);
    }
}
