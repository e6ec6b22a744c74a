//! `cargo xtask bench --suite fleet`: a large catalog of Consul's API, whose services are all watched.

mod changes;
pub(crate) mod hosts;
mod agents;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use xtask::suite::consul::{self, Datacenter};
use xtask::suite::programs::new_folder;
use xtask::suite::stores::Store;
use xtask::{processes, workspace};

use super::bramah::Bramah;
use super::cell::REPLICAS;
use super::run_optimised;
use super::usage::Usage;

pub(super) const SUITE: &str = "fleet";

const INSTANCES_OF_SERVICE: usize = 10;
const CHANGES_A_SECOND: f64 = 20.0;
/// The settings of docs/sizing.md.
const SETTINGS: &str = "--max-connections 18000";

type Figures = Vec<(String, f64)>;

pub(super) fn run(mut arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let mut only = None;
    let mut agents = None;
    let mut seconds = 20;
    let mut quick = false;
    let mut json = false;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("suite") => drop(arguments.value()?),
            Long("only") => only = Some(arguments.value()?.string()?),
            Long("agents") => agents = Some(arguments.value()?.parse::<usize>()?.clamp(10, 50_000)),
            Long("seconds") => seconds = arguments.value()?.parse::<u64>()?.clamp(1, 600),
            Long("quick") => quick = true,
            Long("json") => json = true,
            other => return Err(other.unexpected().into()),
        }
    }
    ensure!(
        matches!(only.as_deref(), None | Some("changes" | "agents")),
        "the parts are `changes` and `agents`"
    );
    let root = workspace::root()?;
    if cfg!(debug_assertions) && !quick {
        return run_optimised(&root);
    }
    processes::end_all_on_signal()?;
    // The servers inherit this.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let bramah = Store::Bramah(Bramah::given_or_built(program, &root)?.program);
    // The logs stay there until the next run.
    let folder = workspace::target(&root)?.join("bench").join(SUITE);
    new_folder(&folder)?;
    let duration = Duration::from_secs(seconds);

    let mut report = json!({});
    let mut show = |prefix: &str, figures: Figures| {
        for (key, value) in figures {
            println!("{:<44}{value:>12.2}", format!("{prefix}_{key}"));
            report[format!("{prefix}_{key}")] = json!(value);
        }
    };
    if only.as_deref() != Some("agents") {
        let peer = Store::Consul(consul::program(&root)?);
        let [small, middle, large] = if quick { [100, 1_000, 10_000] } else { [1_000, 10_000, 100_000] };
        for (store, instances) in [(&bramah, small), (&bramah, middle), (&peer, middle), (&bramah, large)] {
            let system = if matches!(store, Store::Consul(_)) { "consul" } else { "bramah" };
            let name = format!("{system}_{instances}");
            let datacenter = Datacenter::start(store, &folder.join(&name), REPLICAS)?;
            show(&name, changes::measure(&datacenter, instances, duration)?);
        }
    }
    if only.as_deref() != Some("changes") {
        let mut datacenter = Datacenter::with_options(&bramah, &folder.join("agents"), REPLICAS, SETTINGS)?;
        let agents = agents.unwrap_or(if quick { 100 } else { 10_000 });
        show("fleet", agents::measure(&mut datacenter, &folder, agents, duration)?);
    }
    if json {
        println!("{report}");
    }
    Ok(ExitCode::SUCCESS)
}

/// The CPU time of all servers, and the memory of the smallest and of the largest.
fn usage(datacenter: &Datacenter) -> Result<(f64, [f64; 2])> {
    let all = datacenter
        .cluster
        .running()
        .map(|(_, process)| Usage::of(process.pid()))
        .collect::<Result<Vec<_>>>()?;
    let memory = || all.iter().map(|usage| usage.resident_bytes);
    Ok((
        all.iter().map(|usage| usage.cpu_seconds).sum(),
        [memory().fold(f64::MAX, f64::min), memory().fold(0.0, f64::max)],
    ))
}
