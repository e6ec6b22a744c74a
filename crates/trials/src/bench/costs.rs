//! `cargo xtask bench --suite costs`: what an idle replica uses, and how much TLS and the archive slow clients.

use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use serde_json::{Value, json};
use xtask::{processes, workspace};

use super::bramah::Bramah;
use super::cell::{Cell, REPLICAS};
use super::load::{self, Load, Measured, READ_256, Times, WRITE_256, median};
use super::{PAUSE, Scratch};

pub(super) const SUITE: &str = "costs";

const LOADS: [Load; 2] = [WRITE_256, READ_256];

/// The kernel counts CPU time in hundredths of a second, so this resolves 0.05 % of a core.
const IDLE: Duration = Duration::from_secs(20);

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let (mut json, mut times, mut turns) = (false, Times { seconds: 4, warmup: 1 }, 3);
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("suite") => drop(arguments.value()?),
            Long("json") => json = true,
            Long("seconds") => times.seconds = arguments.value()?.parse::<u64>()?.clamp(1, 3_600),
            Long("turns") => turns = arguments.value()?.parse::<usize>()?.clamp(1, 100),
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let target = workspace::target(&root)?;
    let plain = Bramah::given_or_built(program, &root)?;
    let scratch = Scratch::new(&target)?;
    let (encrypted, folder) = (plain.with_tls(&scratch.folder)?, scratch.folder.join("cell"));

    let idle = idle(&Cell::start(&plain, &folder)?)?;
    let mut report = json!({ "idle": idle, "turns": turns, "seconds": times.seconds });
    let archiving = plain.with_archive();
    let mut measured = [Vec::new(), Vec::new(), Vec::new()];
    for _ in 0..turns {
        for (bramah, measured) in [&plain, &encrypted, &archiving].into_iter().zip(&mut measured) {
            measured.push(turn(bramah, &folder, times)?);
        }
    }
    for (place, Load { key, .. }) in LOADS.into_iter().enumerate() {
        report[key] =
            compare(key, measured.each_ref().map(|turns| turns.iter().map(|turn| &turn[place]).collect()));
    }
    if json {
        println!("{report}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints and returns what the leader and a follower use without data and clients.
fn idle(cell: &Cell<'_>) -> Result<Value> {
    let leader = cell.leader()?;
    let (before, begun) = (cell.usage()?, Instant::now());
    thread::sleep(IDLE);
    let (after, seconds) = (cell.usage()?, begun.elapsed().as_secs_f64());
    let mut report = json!({});
    for (role, replica) in [("leader", leader), ("follower", (leader + 1) % REPLICAS)] {
        let percent = (after[replica].cpu_seconds - before[replica].cpu_seconds) * 100.0 / seconds;
        let mebibytes = after[replica].resident_bytes / f64::from(1 << 20);
        println!("idle {role}: {mebibytes:.1} MiB resident, {percent:.2} % of a core");
        report[role] = json!({ "resident_mib": mebibytes, "cpu_percent": percent });
    }
    Ok(report)
}

/// Measures each of [`LOADS`] in a new cell.
fn turn(bramah: &Bramah, folder: &Path, times: Times) -> Result<Vec<Measured>> {
    let cell = Cell::start(bramah, folder)?;
    let measure = |load: Load| {
        thread::sleep(PAUSE);
        let measured = load::measure(&bramah.program, &cell, load, times)?;
        ensure!(measured.errors == 0.0, "{} calls of {} failed", measured.errors, load.key);
        Ok(measured)
    };
    LOADS.into_iter().map(measure).collect()
}

/// Prints and returns the medians of one load with default settings, with TLS, and with the archive.
fn compare(key: &str, [plain, tls, archive]: [Vec<&Measured>; 3]) -> Value {
    let mut report = json!({});
    let [plain, tls, archive] =
        [("plain", plain), ("tls", tls), ("archive", archive)].map(|(name, turns)| {
            let rates: Vec<f64> = turns.iter().map(|turn| turn.operations_per_second).collect();
            let (rate, cpu) = (median(rates.clone()), median(turns.iter().map(|turn| turn.server_cpu_us)));
            println!(
                "{key}, {name}: {rate:.0} a second (turns: {rates:.0?}), {cpu:.1} µs of the servers for each"
            );
            report[name] = json!({ "operations_per_second": rate, "server_cpu_us": cpu, "turns": rates });
            rate
        });
    println!(
        "{key}: {:.2} times the plain rate with TLS, {:.2} with the archive",
        tls / plain,
        archive / plain
    );
    report["ratio"] = json!(tls / plain);
    report["archive_ratio"] = json!(archive / plain);
    report
}
