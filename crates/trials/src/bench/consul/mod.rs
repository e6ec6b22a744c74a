//! `cargo xtask bench --peer consul`: three servers of each system get the same calls of Consul's HTTP API, in turn.

pub(super) mod connection;
mod loads;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use xtask::suite::consul::{self, Datacenter};
use xtask::suite::programs::new_folder;
use xtask::suite::stores::Store;
use xtask::{http, processes, workspace};

use self::loads::{Figures, Loads};
use super::bramah::Bramah;
use super::cell::REPLICAS;
use super::load::median;
use super::report::OURS;
use super::run_optimised;

pub(super) const PEER: &str = "consul";

/// How much longer than its measurements a turn may take.
const PATIENCE: Duration = Duration::from_secs(300);

/// The values of all turns, by figure and system.
type Results = BTreeMap<String, BTreeMap<&'static str, Vec<f64>>>;

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let mut quick = false;
    let mut json = false;
    let mut seconds = None;
    let mut turns = None;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("peer") => drop(arguments.value()?),
            Long("quick") => quick = true,
            Long("json") => json = true,
            Long("seconds") => seconds = Some(arguments.value()?.parse::<u64>()?.clamp(1, 120)),
            Long("turns") => turns = Some(arguments.value()?.parse::<u64>()?.clamp(1, 100)),
            other => return Err(other.unexpected().into()),
        }
    }
    let root = workspace::root()?;
    if cfg!(debug_assertions) && !quick {
        return run_optimised(&root);
    }
    let (usual, many) = if quick { (1, 1_000) } else { (3, 10_000) };
    let duration = Duration::from_secs(seconds.unwrap_or(usual));
    let turns = turns.unwrap_or(usual);
    processes::end_all_on_signal()?;
    // The servers inherit this.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;

    let bramah = Bramah::given_or_built(program, &root)?;
    let systems =
        [(PEER, Store::Consul(consul::program(&root)?)), (OURS, Store::Bramah(bramah.program.clone()))];
    // The logs stay there until the next run.
    let folder = workspace::target(&root)?.join("bench").join(PEER);
    new_folder(&folder)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut results = Results::new();
    let mut version = String::new();
    // Memory is measured in one more turn, whose servers have had no other load.
    for turn in 1..=turns + 1 {
        for (name, store) in &systems {
            let datacenter = Datacenter::start(store, &folder.join(format!("{name}-{turn}")), REPLICAS)?;
            if datacenter.is_consul() {
                version = serde_json::from_value(
                    http::get(datacenter.http(0), "/v1/agent/self")?["Config"]["Version"].take(),
                )?;
            }
            let loads = Loads { datacenter, duration };
            let work = async {
                if turn <= turns { speed(&loads).await } else { costs(&loads, &bramah, many).await }
            };
            let figures =
                runtime.block_on(async { tokio::time::timeout(PATIENCE + 2 * duration, work).await? });
            let figures = figures.with_context(|| format!("turn {turn} of {name}"))?;
            eprintln!(
                "xtask: turn {turn}, {name}:{}",
                String::from_iter(figures.iter().map(|(key, value)| format!(" {key}={value:.0}")))
            );
            for (key, value) in figures {
                results.entry(key).or_default().entry(name).or_default().push(value);
            }
        }
    }
    print(&results, &version, json);
    Ok(ExitCode::SUCCESS)
}

async fn speed(loads: &Loads) -> Result<Figures> {
    Ok([loads.puts_and_reads().await?, loads.fan_out(1_000).await?].concat())
}

async fn costs(loads: &Loads, bramah: &Bramah, many: usize) -> Result<Figures> {
    let mut figures = loads.idle(many).await?;
    // Consul's heartbeats end at the agent of each host.
    if !loads.datacenter.is_consul() {
        figures.extend(loads.heartbeats(bramah, many).await?);
    }
    Ok(figures)
}

/// The medians, and how many times better Bramah is.
fn print(results: &Results, version: &str, json: bool) {
    let mut report = json!({ "peer": { "name": PEER, "version": version } });
    println!("{:<20}{:>15}{OURS:>15}{:>15}", "", format!("{PEER} {version}"), "ratio");
    for (key, turns) in results {
        let [theirs, ours] = [PEER, OURS].map(|name| median(turns.get(name).into_iter().flatten().copied()));
        let ratio = if key.ends_with("per_second") { ours / theirs } else { theirs / ours };
        let column =
            |value: f64| if value.is_finite() { format!("{value:>15.1}") } else { format!("{:>15}", "-") };
        println!("{key:<20}{}", [theirs, ours, ratio].map(column).concat());
        report[key] = json!({ PEER: theirs, OURS: ours, "ratio": ratio, "turns": turns });
    }
    if json {
        println!("{report}");
    }
}
