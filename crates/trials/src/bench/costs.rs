//! `cargo xtask bench --suite costs`: what an idle replica uses, and how much TLS, the archive and permissions slow clients.

use std::collections::BTreeMap;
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
use super::cell::{Cell, REPLICAS, System};
use super::load::{self, Load, Measured, PUT_256, RANGE_256, READ_256, Times, WRITE_256, median};
use super::secure::{ClosedCell, Credentials};
use super::{PAUSE, Scratch};

pub(super) const SUITE: &str = "costs";

const LOADS: [Load; 4] = [WRITE_256, READ_256, PUT_256, RANGE_256];

/// The name of the cell with default settings.
const PLAIN: &str = "plain";

/// The kernel counts CPU time in hundredths of a second, so this resolves 0.05 % of a core.
const IDLE: Duration = Duration::from_secs(20);

/// A cell that is compared with the plain one.
struct Variant<'a> {
    name: &'static str,
    /// The field of the report that has its rate, divided by the plain one.
    ratio_key: &'static str,
    system: &'a dyn System,
}

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let mut json = false;
    let mut times = Times { seconds: 4, warmup: 1 };
    let mut turns = 3;
    let mut only = None;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("suite") => drop(arguments.value()?),
            Long("json") => json = true,
            Long("seconds") => times.seconds = arguments.value()?.parse::<u64>()?.clamp(1, 3_600),
            Long("turns") => turns = arguments.value()?.parse::<usize>()?.clamp(1, 100),
            Long("only") => only = Some(arguments.value()?.string()?),
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let plain = Bramah::given_or_built(program, &root)?;
    let scratch = Scratch::new(&workspace::target(&root)?)?;
    let folder = scratch.folder.join("cell");
    let encrypted = plain.with_tls(&scratch.folder)?;
    let archiving = plain.with_archive();
    let closed =
        ClosedCell { bramah: &plain, credentials: Credentials::create(&plain.program, &scratch.folder)? };
    let mut variants = vec![
        Variant { name: "tls", ratio_key: "ratio", system: &encrypted },
        Variant { name: "archive", ratio_key: "archive_ratio", system: &archiving },
        Variant { name: "closed", ratio_key: "closed_ratio", system: &closed },
    ];
    let mut report = json!({ "turns": turns, "seconds": times.seconds });
    match only {
        Some(only) => variants.retain(|variant| variant.name == only),
        None => report["idle"] = idle(&Cell::start(&plain, &folder)?)?,
    }
    ensure!(!variants.is_empty(), "--only must be tls, archive or closed");

    let mut measured = BTreeMap::<_, Vec<Measured>>::new();
    let mut systems = Vec::from_iter(variants.iter().map(|variant| (variant.name, variant.system)));
    systems.push((PLAIN, &plain));
    for _ in 0..turns {
        // The order alternates, so that a machine that slows down favours no variant.
        systems.reverse();
        for &(name, system) in &systems {
            let cell = Cell::start(system, &folder)?;
            for load in LOADS {
                thread::sleep(PAUSE);
                let turn = load::measure(&plain.program, &cell, load, times)?;
                ensure!(turn.errors == 0.0, "{} calls of {} failed", turn.errors, load.key);
                measured.entry((load.key, name)).or_default().push(turn);
            }
        }
    }
    for Load { key, .. } in LOADS {
        let plain_rate = summarise(key, PLAIN, &measured[&(key, PLAIN)], &mut report);
        for &Variant { name, ratio_key, .. } in &variants {
            let ratio = summarise(key, name, &measured[&(key, name)], &mut report) / plain_rate;
            println!("{key}, {name}: {ratio:.2} times the plain rate");
            report[key][ratio_key] = json!(ratio);
        }
    }
    if json {
        println!("{report}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints and returns what the leader and a follower use without data and clients.
fn idle(cell: &Cell<'_>) -> Result<Value> {
    let leader = cell.leader()?;
    let before = cell.usage()?;
    let begun = Instant::now();
    thread::sleep(IDLE);
    let after = cell.usage()?;
    let seconds = begun.elapsed().as_secs_f64();
    let mut report = json!({});
    for (role, replica) in [("leader", leader), ("follower", (leader + 1) % REPLICAS)] {
        let percent = (after[replica].cpu_seconds - before[replica].cpu_seconds) * 100.0 / seconds;
        let mebibytes = after[replica].resident_bytes / f64::from(1 << 20);
        println!("idle {role}: {mebibytes:.1} MiB resident, {percent:.2} % of a core");
        report[role] = json!({ "resident_mib": mebibytes, "cpu_percent": percent });
    }
    Ok(report)
}

/// Prints the medians of one load on one variant, and adds them to the report. Returns the rate.
fn summarise(key: &str, name: &str, turns: &[Measured], report: &mut Value) -> f64 {
    let rates = Vec::from_iter(turns.iter().map(|turn| turn.operations_per_second));
    let rate = median(rates.clone());
    let cpu = median(turns.iter().map(|turn| turn.server_cpu_us));
    println!("{key}, {name}: {rate:.0} a second (turns: {rates:.0?}), {cpu:.1} µs of the servers for each");
    report[key][name] = json!({ "operations_per_second": rate, "server_cpu_us": cpu, "turns": rates });
    rate
}
