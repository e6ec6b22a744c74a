//! `cargo xtask test`: runs the checks of a tier or the tests of a crate, and prints a summary.

mod output;
mod step;
mod summary;
mod rust_tests;
mod tiers;
mod one_crate;
mod basic;
mod portable;
mod checks;

use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use lexopt::Arg::{Long, Short, Value};
use lexopt::ValueExt;

use self::checks::Scope;
use self::one_crate::Selection;
use self::step::Step;
use self::tiers::Tier;
use crate::{processes, shared_build, workspace};

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut own = Vec::from_iter(arguments.raw_args()?);
    let passed_on =
        own.iter().position(|word| word == "--").map(|place| own.split_off(place)).unwrap_or_default();
    let passed_on = passed_on.into_iter().skip(1).map(ValueExt::string).collect::<Result<Vec<_>, _>>()?;
    let mut arguments = lexopt::Parser::from_args(own);
    let mut tier = None;
    let mut is_full = false;
    let mut words = Vec::new();
    let mut skips_basic = false;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("quick") => tier = Some(Tier::Quick),
            Long("slow") => tier = Some(Tier::Slow),
            Long("skip-basic") => skips_basic = true,
            Long("full") => is_full = true,
            Long("help") | Short('h') => return crate::help(),
            Value(word) if words.len() < 2 => words.push(word.string()?),
            other => return Err(other.unexpected().into()),
        }
    }
    ensure!(!skips_basic || tier == Some(Tier::Quick), "--skip-basic needs --quick");

    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let began = Instant::now();
    let mut words = words.into_iter();
    if let Some(name) = words.next() {
        ensure!(tier.is_none(), "the tests of a crate have no tiers: select some with a filter");
        let selection =
            Selection { name, filter: words.next().unwrap_or_default(), is_full, arguments: passed_on };
        return report(&root, "crate", &one_crate::run(&root, selection)?, began, None);
    }
    ensure!(passed_on.is_empty(), "arguments for the test programs need the name of a crate");
    let run_tiers = |tiers| checks::run(&root, Scope { tiers, is_full, skips_basic });
    match tier {
        _ if is_full => {
            let mut steps = run_tiers(&[Tier::Quick, Tier::Slow])?;
            steps.extend(portable::run(&root)?);
            report(&root, "full", &steps, began, None)
        }
        Some(Tier::Slow) => report(&root, "slow", &run_tiers(&[Tier::Slow])?, began, None),
        Some(Tier::Quick) => report(&root, "quick", &run_tiers(&[Tier::Quick])?, began, None),
        None => report(&root, "basic", &basic::run(&root)?, began, Some(basic::NOT_RUN)),
    }
}

/// Runs `cargo xtask portable`.
pub(crate) fn run_portable(arguments: lexopt::Parser) -> Result<ExitCode> {
    crate::no_more(arguments)?;
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let began = Instant::now();
    report(&root, "portable", &portable::run(&root)?, began, None)
}

/// Prints the summary, and keeps the times in a file with this title.
fn report(
    root: &Path,
    title: &str,
    steps: &[Step],
    began: Instant,
    not_run: Option<&str>,
) -> Result<ExitCode> {
    step::say(&summary::text(steps, began.elapsed()));
    if let Some(not_run) = not_run {
        step::say(&format!("\n{not_run}"));
    }
    let file = shared_build::times_file(root, title)?;
    fs::write(&file, summary::times(steps)).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(if steps.iter().all(|step| step.outcome.failures.is_empty()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
