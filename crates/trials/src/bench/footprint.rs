//! `cargo xtask bench --suite footprint`: what a cell and its command line take from their machines, beside etcd.

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use lexopt::Arg::Long;
use serde_json::{Value, json};
use xtask::processes::{self, Output, Process};
use xtask::{http, workspace};

use super::bramah::Bramah;
use super::cell::{Cell, REPLICAS, System};
use super::etcd::Etcd;
use super::load::{self, Load, READ_256, Times, median};
use super::{Scratch, debian};

pub(super) const SUITE: &str = "footprint";

/// The generator first writes all keys.
const MANY_KEYS: Load = Load { keys: "300000", value_bytes: "100", as_etcd: true, ..READ_256 };
const IDLE: Duration = Duration::from_secs(10);
const KEEP_ALIVES: u32 = 25;
const QUEUED: usize = 20;
const LIMIT: Duration = Duration::from_secs(60);

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let mut json = false;
    let mut with_peer = false;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("suite") => drop(arguments.value()?),
            Long("peer") => {
                with_peer = lexopt::ValueExt::parse_with(&arguments.value()?, super::sessions::only_etcd)?
            }
            Long("json") => json = true,
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    debian::install(&[("strace", "/usr/bin/strace")])?;
    let root = workspace::root()?;
    let bramah = Bramah::given_or_built(program, &root)?;
    let scratch = Scratch::new(&workspace::target(&root)?)?;
    let folder = scratch.folder.join("cell");
    let measure = |system: &dyn System, server: &Path| {
        let mut report = measure(&Cell::start(system, &folder)?, &bramah.program)?;
        report["binary_mb"] = json!(fs::metadata(server)?.len() as f64 / 1e6);
        anyhow::Ok(report)
    };
    let mut report = json!({ "bramah": measure(&bramah, &bramah.program)? });
    if with_peer {
        let etcd = Etcd::install(&root)?;
        report["etcd"] = measure(&etcd, &etcd.server)?;
        let cell = Cell::start(&bramah, &folder)?;
        report["bramah"]["lock_gap_ms"] = json!(lock_gap_ms(&cell, &bramah.program, "--addresses")?);
        report["etcd"]["lock_gap_ms"] = json!(lock_gap_ms(&cell, &etcd.control, "--endpoints")?);
    }
    println!("{}", if json { report.to_string() } else { format!("{report:#}") });
    Ok(ExitCode::SUCCESS)
}

fn measure(cell: &Cell<'_>, generator: &Path) -> Result<Value> {
    let memory = || mean(cell, "status", "RssAnon:").map(|kibibytes| kibibytes / 1_024.0);
    thread::sleep(IDLE / 2);
    let mut report = json!({ "idle_calls": system_calls(cell)?, "empty_mib": memory()?, "keep_alive_kib": keep_alive_bytes(cell)? / 1_024.0 });
    load::run(None, generator, cell, MANY_KEYS, Times { seconds: 0, warmup: 0 })?;
    thread::sleep(IDLE);
    report["keys_mib"] = json!(memory()?);
    Ok(report)
}

/// The mean of a field in the replicas' files below `/proc`.
fn mean(cell: &Cell<'_>, file: &str, field: &str) -> Result<f64> {
    let of = |pid| {
        let text = fs::read_to_string(format!("/proc/{pid}/{file}"))?;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(field)?.split_whitespace().next()?.parse::<f64>().ok());
        value.with_context(|| format!("/proc/{pid}/{file} lacks {field}"))
    };
    Ok(cell.pids().split(',').map(of).sum::<Result<f64>>()? / REPLICAS as f64)
}

/// Of all replicas, in a second.
fn system_calls(cell: &Cell<'_>) -> Result<f64> {
    let mut strace = Command::new("strace");
    let log = cell.file("strace.log");
    strace.args([
        "--follow-forks",
        "--summary-only",
        "--summary-columns=calls,name",
        "--attach",
        &cell.pids(),
    ]);
    let strace = Process::start(strace, &log, Output::Log)?;
    thread::sleep(IDLE);
    strace.terminate()?;
    strace.wait(LIMIT)?;
    let text = fs::read_to_string(log)?;
    let total = text.lines().find_map(|line| line.strip_suffix("total")?.trim().parse::<f64>().ok());
    Ok(total.with_context(|| format!("strace has counted nothing: {text}"))? / IDLE.as_secs_f64())
}

/// What each replica writes to its disk for a lone keep-alive.
fn keep_alive_bytes(cell: &Cell<'_>) -> Result<f64> {
    let call = |name: &str, request: Value| {
        http::post(cell.client_address(0), &format!("/v3/lease/{name}"), &request)?;
        thread::sleep(Duration::from_millis(200));
        mean(cell, "io", "write_bytes:")
    };
    let before = call("grant", json!({ "ID": 1, "TTL": 3_600 }))?;
    let after = (0..KEEP_ALIVES).try_fold(before, |_, _| call("keepalive", json!({ "ID": 1 })))?;
    Ok((after - before) / f64::from(KEEP_ALIVES))
}

/// The median time from one queued command under a lock to the next.
fn lock_gap_ms(cell: &Cell<'_>, program: &Path, flag: &str) -> Result<f64> {
    let address = cell.client_address(cell.leader()?);
    let log = cell.file(&format!("lock{flag}.log"));
    let start = |job: [&str; 2]| {
        let mut command = Command::new(program);
        command.args([flag, address, "lock", "/queue", "--"]).args(job);
        Process::start(command, &log, Output::Log)
    };
    let _first = start(["sleep", "3"])?;
    thread::sleep(Duration::from_millis(500));
    for queued in Vec::from_iter((0..QUEUED).map(|_| start(["date", "+%s.%N"]))) {
        ensure!(queued?.wait(LIMIT)?, "a command has failed: {}", fs::read_to_string(&log)?);
    }
    let times = Vec::from_iter(fs::read_to_string(&log)?.lines().filter_map(|line| line.parse::<f64>().ok()));
    Ok(median(times.windows(2).map(|pair| (pair[1] - pair[0]) * 1e3)))
}
