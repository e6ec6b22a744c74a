//! `cargo xtask bench --suite kubernetes`: a model of the load that a large cluster puts on its store.
//!
//! docs/benchmarks-kubernetes.md describes the method.

mod plan;
mod model;
mod contents;
mod client;
mod latency;
mod run;
mod objects;
mod writer;
mod watch_cache;
mod chores;
mod replicas;
mod progress;
mod figures;
mod scenario;
mod sizing;

use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc::channel;
use std::{fs, thread};

use anyhow::{Context, Result};
use xtask::ports::free_addresses;
use xtask::processes::{self, lock};
use xtask::workspace;

use self::figures::Figures;
use self::plan::Plan;
use self::replicas::Replicas;
use self::run::Run;
use super::bramah::Bramah;
use super::cell::System;
use super::etcd::Etcd;
use super::{Scratch, run_optimised};

pub(super) const SUITE: &str = "kubernetes";

/// Below the target folder. The logs of the replicas stay there until the next run.
const LOGS: &str = "bench/kubernetes";

pub(super) fn run(arguments: lexopt::Parser, program: Option<&Path>) -> Result<ExitCode> {
    let plan = Plan::read(arguments)?;
    let root = workspace::root()?;
    if cfg!(debug_assertions) && !plan.quick {
        return run_optimised(&root);
    }
    processes::end_all_on_signal()?;
    let target = workspace::target(&root)?;
    let etcd = plan.with_etcd.then(|| Etcd::install(&root)).transpose()?;
    let bramah = Bramah::given_or_built(program, &root)?;
    let logs = target.join(LOGS);
    if logs.exists() {
        fs::remove_dir_all(&logs).with_context(|| format!("cannot remove {}", logs.display()))?;
    }
    fs::create_dir_all(&logs).with_context(|| format!("cannot create {}", logs.display()))?;
    eprintln!("xtask: the logs of the replicas are in {}", logs.display());

    let mut columns = Vec::new();
    for system in etcd.iter().map(|etcd| etcd as &(dyn System + Sync)).chain([&bramah as _]) {
        if plan.gigabytes.is_empty() {
            columns.push(measure(system, plan.clone(), &target, scenario::measure)?);
        }
        for &gigabytes in &plan.gigabytes {
            let figures = measure(system, sizing::plan(&plan, gigabytes), &target, sizing::measure)?;
            columns.push(Figures { title: format!("{} {gigabytes} GB", figures.title), ..figures });
        }
    }
    println!("{}", figures::table(&columns));
    if plan.json {
        println!("{}", figures::json(&columns));
    }
    Ok(if columns.iter().all(|column| column.failure.is_none()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Runs `steps` on a new cell.
fn measure(
    system: &(dyn System + Sync),
    plan: Plan,
    target: &Path,
    steps: fn(&Run, &Replicas<'_>, &mut Figures) -> Result<()>,
) -> Result<Figures> {
    let scratch = Scratch::new(target)?;
    let addresses = free_addresses(plan.replicas)?;
    let run = &Run::new(system.name(), plan, addresses);
    let replicas = &Replicas::new(run, system, &scratch.folder, &target.join(LOGS))?;
    let mut figures = Figures { title: run.name.to_owned(), ..Figures::default() };
    thread::scope(|scope| {
        let (_running, end) = channel();
        scope.spawn(move || run.end_on_error(progress::show(run, replicas, &end)));
        run.end_on_error(replicas.start().and_then(|()| steps(run, replicas, &mut figures)));
    });
    let errors = lock(&run.errors);
    errors.iter().for_each(|(error, count)| run.say(&format!("{count} times: {error}")));
    figures.add("errors that clients recovered from", errors.values().sum::<u64>() as f64);
    figures.failure = run.check().err().map(|failure| failure.to_string());
    run.say(figures.failure.as_deref().unwrap_or("verified"));
    Ok(figures)
}
