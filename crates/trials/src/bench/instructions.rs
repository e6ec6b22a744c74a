//! `cargo xtask bench --suite instructions`: what an operation costs all replicas, counted by callgrind. Unlike times, these
//! counts show gains of a few percent on a noisy machine.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use serde_json::json;
use xtask::processes::{self, Output, Process};
use xtask::suite::programs::{new_folder, within};
use xtask::{http, workspace};

use super::bramah::Bramah;
use super::cell::{Cell, Layout, REPLICAS, ReplicaStatus, System};
use super::load::{self, LOADS, Load, Route, Times};
use super::{Scratch, debian};

pub(super) const SUITE: &str = "instructions";

const USUAL: [&str; 4] = ["write_1", "write_256", "etcd_put", "etcd_range"];

/// Replicas run about fifty times slower, so they get few keys and long timeouts.
const KEYS: &str = "1000";
const TIMEOUTS: [&str; 3] = ["--heartbeat=1s", "--election-min=5s", "--election-max=8s"];
const LIMIT: Duration = Duration::from_secs(120);

/// Replicas under callgrind.
struct Counted {
    bramah: Bramah,
    profiles: PathBuf,
    duration: Duration,
}

/// What all replicas did in a second.
struct Rates {
    instructions: f64,
    operations: f64,
}

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let mut json = false;
    let mut seconds = 10;
    let mut keys = Vec::new();
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("suite") => drop(arguments.value()?),
            Long("json") => json = true,
            Long("only") => keys.push(arguments.value()?.string()?),
            Long("seconds") => seconds = arguments.value()?.parse::<u64>()?.clamp(1, 600),
            other => return Err(other.unexpected().into()),
        }
    }
    if let Some(unknown) = keys.iter().find(|key| !USUAL.contains(&key.as_str())) {
        anyhow::bail!("{unknown:?} is not a measurement; use one of {}", USUAL.join(", "));
    }
    processes::end_all_on_signal()?;
    debian::install(&[("valgrind", "/usr/bin/vgdb")])?;
    let root = workspace::root()?;
    let target = workspace::target(&root)?;
    let scratch = Scratch::new(&target)?;
    let profiles = target.join("bench").join(SUITE);
    new_folder(&profiles)?;
    let counted = Counted {
        bramah: Bramah::given_or_built(program, &root)?,
        profiles,
        duration: Duration::from_secs(seconds),
    };
    let cell = Cell::start(&counted, &scratch.folder.join("cell"))?;
    let is_wanted = |key: &str| USUAL.contains(&key) && (keys.is_empty() || keys.iter().any(|it| it == key));
    let loads = LOADS.iter().filter(|load| is_wanted(load.key));
    let busy = loads.map(|load| Ok((load.key, counted.under(*load, &cell)?))).collect::<Result<Vec<_>>>()?;
    // The calls that were under way end first.
    within(LIMIT.as_secs(), || {
        let before = operations(&cell)?;
        thread::sleep(Duration::from_secs(1));
        (operations(&cell)? == before).then_some(()).context("the cell is still busy")
    })?;
    let idle = counted.measure("idle", &cell)?.instructions;
    println!("{:<12}{idle:>10.0} instructions a second", "idle");
    let mut report = json!({ "idle": idle });
    for (key, Rates { instructions, operations }) in busy {
        let each = (instructions - idle) / operations;
        println!("{key:<12}{each:>10.0} instructions each, at {operations:.0} a second");
        report[key] = json!(each);
    }
    eprintln!("xtask: the profiles for callgrind_annotate are in {}", counted.profiles.display());
    if json {
        println!("{report}");
    }
    Ok(ExitCode::SUCCESS)
}

impl Counted {
    fn under(&self, load: Load, cell: &Cell<'_>) -> Result<Rates> {
        let load =
            Load { keys: KEYS, route: if load.clients == 1 { Route::Leader } else { load.route }, ..load };
        let generator = |seconds| {
            let mut command =
                load::command(None, &self.bramah.program, cell, load, Times { seconds, warmup: 0 })?;
            command.arg("--timeout=60s");
            anyhow::Ok(command)
        };
        // This creates the keys.
        processes::output(generator(1)?, &cell.file("generator.log"), LIMIT)?;
        let warm = operations(cell)? + f64::from(4 * load.clients + 20);
        let running = Process::start(generator(3_600)?, &cell.file("generator.log"), Output::Log)?;
        within(LIMIT.as_secs(), || {
            (operations(cell)? >= warm).then_some(()).context("the load does not begin")
        })?;
        let rates = self.measure(load.key, cell)?;
        ensure!(running.is_alive()? && rates.operations > 0.0, "the load {} has stopped", load.key);
        Ok(rates)
    }

    fn measure(&self, name: &str, cell: &Cell<'_>) -> Result<Rates> {
        // Each count has its own interval, so that the time for asking does not distort it.
        let before = operations(cell)?;
        let began = Instant::now();
        let pids = cell.pids();
        let instructions = thread::scope(|scope| {
            let counting =
                Vec::from_iter(pids.split(',').map(|pid| scope.spawn(move || self.count(name, pid))));
            counting.into_iter().map(|it| it.join().expect("counting does not panic")).sum::<Result<f64>>()
        })?;
        Ok(Rates { instructions, operations: (operations(cell)? - before) / began.elapsed().as_secs_f64() })
    }

    /// The instructions a second of one replica.
    fn count(&self, name: &str, pid: &str) -> Result<f64> {
        let order = |order: &str| {
            let mut vgdb = Command::new("vgdb");
            vgdb.args([&format!("--pid={pid}"), "--max-invoke-ms=0", order]);
            processes::output(vgdb, &self.profiles.join("vgdb.log"), LIMIT)
        };
        order("zero")?;
        let began = Instant::now();
        thread::sleep(self.duration);
        order("dump")?;
        let seconds = began.elapsed().as_secs_f64();
        let dumped = (1..=USUAL.len() + 1)
            .map(|part| self.profiles.join(format!("{pid}.{part}")))
            .find(|it| it.exists());
        let profile = self.profiles.join(format!("{pid}.{name}"));
        fs::rename(dumped.context("callgrind has written no profile")?, &profile)?;
        Ok(sum_of(&fs::read_to_string(profile)?, "totals:", "") / seconds)
    }
}

impl System for Counted {
    fn name(&self) -> &'static str {
        self.bramah.name()
    }

    fn server(&self, layout: &Layout, replica: usize) -> Command {
        let server = self.bramah.server(layout, replica);
        let mut command = Command::new("valgrind");
        command.args(["--tool=callgrind", "--fair-sched=yes", "--vgdb-poll=1000"]);
        command.arg(format!("--callgrind-out-file={}/%p", self.profiles.display()));
        command.arg(server.get_program()).args(server.get_args()).args(TIMEOUTS);
        command
    }

    fn status(&self, address: &str) -> Result<ReplicaStatus> {
        self.bramah.status(address)
    }
}

/// How many requests have succeeded at all replicas.
fn operations(cell: &Cell<'_>) -> Result<f64> {
    let metrics = (0..REPLICAS).map(|replica| http::get_text(cell.client_address(replica), "/metrics"));
    Ok(sum_of(&metrics.collect::<Result<String>>()?, "bramah_requests_total{", "outcome=\"ok\""))
}

/// Adds the last words of the lines that have this beginning and this part.
fn sum_of(text: &str, beginning: &str, part: &str) -> f64 {
    let lines = text.lines().filter(|line| line.starts_with(beginning) && line.contains(part));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}
