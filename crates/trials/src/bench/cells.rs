//! `cargo xtask bench --suite cells`: the lag of a mirror, and how much load a mount takes off the busiest replica.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use serde_json::{Value, json};
use xtask::{processes, workspace};

use super::bramah::Bramah;
use super::cell::Cell;
use super::load::median;
use super::{PAUSE, Scratch};

pub(super) const SUITE: &str = "cells";

/// The first has all counters to itself, and the others share them.
const CELLS: [&str; 5] = ["alone", "a", "b", "c", "d"];
/// The directories that `bramah bench` uses.
const COUNTERS: &str = "/bench/counters";
const MIRRORED: &str = "/bench/mirrored";
/// Increments a second for each cell. If the cores were saturated, larger batches would flatter the four cells.
const CELL_RATE: usize = 300;
/// Writes a second at the source of the mirror.
const MIRROR_RATE: usize = 1_000;
/// The figures mean something else if a smaller share of a rate was reached.
const MIN_RATE_SHARE: f64 = 0.9;
/// The figures that are sums of the turns. The others are medians.
const SUMS: [&str; 2] = ["mirror_mismatches", "mirror_checked_listings"];

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let mut json = false;
    let mut seconds = 6;
    let mut turns = 3;
    let mut rate = None;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("suite") => drop(arguments.value()?),
            Long("json") => json = true,
            Long("quick") => turns = 1,
            Long("seconds") => seconds = arguments.value()?.parse::<u64>()?.clamp(1, 500),
            Long("turns") => turns = arguments.value()?.parse::<usize>()?.clamp(1, 100),
            Long("rate") => rate = Some(arguments.value()?.parse::<usize>()?.clamp(1, 1_000_000)),
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let target = workspace::target(&root)?;
    let bramah = Bramah::given_or_built(program, &root)?;
    let scratch = Scratch::new(&target)?;
    let systems = CELLS.map(|name| bramah.with_cell(name));
    let cells =
        systems.iter().zip(CELLS).map(|(system, name)| Cell::start(system, &scratch.folder.join(name)));
    let mut cells = cells.collect::<Result<Vec<_>>>()?;

    let mut suite =
        Suite { program: &bramah.program, seconds, turns, values: BTreeMap::new(), kept_up: true };
    suite.measure_scale(&cells, rate.unwrap_or(CELL_RATE))?;
    cells.truncate(2);
    suite.call(&cells[1], &format!("cell add {} {}", CELLS[0], cells[0].addresses()))?;
    suite.measure_source(&cells[0], &cells[1], rate.unwrap_or(MIRROR_RATE))?;
    suite.measure_mirror(&cells[0], &cells[1], rate.unwrap_or(MIRROR_RATE))?;

    let figures = suite.figures();
    for (name, value) in &figures {
        println!("{name:<30}{value:>10.2}");
    }
    if json {
        println!(
            "{}",
            json!({ "figures": figures, "measured": suite.values, "turns": turns, "seconds": seconds })
        );
    }
    ensure!(figures["mirror_mismatches"] == 0.0, "the mirror showed states that its source never had");
    ensure!(
        suite.kept_up,
        "the cells did not reach the intended rates, so the figures are not valid; try a lower --rate"
    );
    Ok(ExitCode::SUCCESS)
}

struct Suite<'a> {
    program: &'a Path,
    seconds: u64,
    turns: usize,
    /// The values of each figure, one for each turn.
    values: BTreeMap<String, Vec<f64>>,
    /// Whether all loads reached their rates.
    kept_up: bool,
}

impl Suite<'_> {
    fn measure_scale(&mut self, cells: &[Cell<'_>], rate: usize) -> Result<()> {
        let (alone, spread) = cells.split_at(1);
        for (cell, name) in cells.iter().zip(CELLS).skip(2) {
            self.call(&spread[0], &format!("cell add {name} {}", cell.addresses()))?;
        }
        self.call(&spread[0], &format!("mount add {COUNTERS} {}", CELLS[1..].join(" ")))?;
        for cells in [alone, spread] {
            // The warm-up is a separate run, because the CPU time is measured from outside.
            self.increment(cells, rate, 2)?;
        }
        for _ in 0..self.turns {
            let scale = self.measure_busiest(alone, rate)? / self.measure_busiest(spread, rate)?;
            self.note("scale_4", scale);
        }
        Ok(())
    }

    /// The microseconds of CPU time that the busiest replica uses per increment in all of these cells.
    fn measure_busiest(&mut self, cells: &[Cell<'_>], rate: usize) -> Result<f64> {
        let usage = || cells.iter().map(Cell::usage).collect::<Result<Vec<_>>>().map(|all| all.concat());
        thread::sleep(PAUSE);
        let before = usage()?;
        let report = self.increment(cells, rate, self.seconds)?;
        let used = usage()?.into_iter().zip(before).map(|(now, then)| now.cpu_seconds - then.cpu_seconds);
        let cost = used.fold(0.0, f64::max) * 1e6 / number(&report, "/operations")?;
        cells.iter().try_for_each(Cell::all_alive)?;
        ensure!(number(&report, "/errors")? == 0.0, "increments failed: {report}");
        self.note(&format!("busiest_us_{}", cells.len()), cost);
        self.note_rate(&format!("increments_per_second_{}", cells.len()), &report, rate * cells.len())?;
        Ok(cost)
    }

    /// Each cell gets the same rate, callers, counters and sessions. The client knows only the first cell's addresses.
    fn increment(&self, cells: &[Cell<'_>], rate: usize, seconds: u64) -> Result<Value> {
        let [rate, clients, counters] = [rate, 32, 500].map(|each| each * cells.len());
        eprintln!("xtask: {rate} increments a second in {} of the cells", cells.len());
        let load = format!("--rate {rate} --clients {clients} --counters {counters} --seconds {seconds}");
        self.call(
            &cells[0],
            &format!("bench --workload increment --route leader --connections 1 --warmup 0 {load}"),
        )
    }

    /// The same writes without and with a mirror of them, in turns.
    fn measure_source(&mut self, source: &Cell<'_>, target: &Cell<'_>, rate: usize) -> Result<()> {
        for _ in 0..self.turns {
            let alone = self.measure_writes(source, rate, "alone")?;
            self.call(target, &format!("mirror add /ls/{}/bench /copy", CELLS[0]))?;
            let mirrored = self.measure_writes(source, rate, "mirrored")?;
            self.call(target, "mirror remove /copy")?;
            self.note("source_slowdown", mirrored / alone);
        }
        Ok(())
    }

    /// Returns the median latency.
    fn measure_writes(&mut self, source: &Cell<'_>, rate: usize, case: &str) -> Result<f64> {
        eprintln!("xtask: {rate} writes a second at the source, {case}");
        let load = format!("--rate {rate} --seconds {}", self.seconds);
        let report = self
            .call(source, &format!("bench --workload write --route leader --keys 1000 --warmup 1 {load}"))?;
        self.note_rate(&format!("source_{case}_per_second"), &report, rate)?;
        for quantile in ["p50", "p99"] {
            self.note(
                &format!("source_{case}_{quantile}_ms"),
                number(&report, &format!("/latency_us/{quantile}"))? / 1e3,
            );
        }
        number(&report, "/latency_us/p50")
    }

    fn measure_mirror(&mut self, source: &Cell<'_>, target: &Cell<'_>, rate: usize) -> Result<()> {
        self.call(source, &format!("mkdir --parents {MIRRORED}"))?;
        self.call(target, &format!("mirror add /ls/{}{MIRRORED}", CELLS[0]))?;
        for _ in 0..self.turns {
            eprintln!("xtask: {rate} mirrored writes a second");
            let load =
                format!("--rate {rate} --seconds {} --mirror-addresses {}", self.seconds, target.addresses());
            let report =
                self.call(source, &format!("bench --workload mirror --clients 256 --warmup 1 {load}"))?;
            self.note("mirror_lag_p50_ms", number(&report, "/lag_us/p50")? / 1e3);
            self.note("mirror_lag_p99_ms", number(&report, "/lag_us/p99")? / 1e3);
            self.note("mirror_mismatches", number(&report, "/mismatches")?);
            self.note("mirror_checked_listings", number(&report, "/checked_listings")?);
            self.note_rate("mirror_writes_per_second", &report, rate)?;
        }
        source.all_alive().and(target.all_alive())
    }

    /// Runs a command against a cell, and returns its answer.
    fn call(&self, cell: &Cell<'_>, words: &str) -> Result<Value> {
        let mut command = Command::new(self.program);
        command.args(["--json", "--timeout", "30s", "--addresses", &cell.addresses()]).args(words.split(' '));
        let said =
            processes::output(command, &cell.file("command.log"), Duration::from_secs(self.seconds + 120))?;
        serde_json::from_str(&said).with_context(|| format!("bramah {words} printed no JSON: {said}"))
    }

    fn note(&mut self, figure: &str, value: f64) {
        self.values.entry(figure.to_owned()).or_default().push(value);
    }

    fn note_rate(&mut self, figure: &str, report: &Value, intended: usize) -> Result<()> {
        let rate = number(report, "/operations_per_second")?;
        self.kept_up &= rate >= intended as f64 * MIN_RATE_SHARE;
        self.note(figure, rate);
        Ok(())
    }

    fn figures(&self) -> BTreeMap<&str, f64> {
        let figures = self.values.iter().map(|(name, values)| match SUMS.contains(&name.as_str()) {
            true => (name.as_str(), values.iter().sum()),
            false => (name.as_str(), median(values.iter().copied())),
        });
        figures.collect()
    }
}

fn number(report: &Value, pointer: &str) -> Result<f64> {
    report
        .pointer(pointer)
        .and_then(Value::as_f64)
        .with_context(|| format!("{pointer} is missing in {report}"))
}
