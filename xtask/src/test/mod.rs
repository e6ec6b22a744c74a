//! `cargo xtask test`: runs the checks of a tier or the tests of a crate, and prints a summary.

mod output;
mod step;
mod summary;
mod rust_tests;
mod tiers;
mod one_crate;
mod checks;

use std::fs;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use lexopt::Arg::{Long, Short, Value};
use lexopt::ValueExt;

use self::one_crate::Selection;
use self::tiers::Tier;
use crate::{processes, shared_build, workspace};

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut own = Vec::from_iter(arguments.raw_args()?);
    let passed_on =
        own.iter().position(|word| word == "--").map(|place| own.split_off(place)).unwrap_or_default();
    let passed_on = passed_on.into_iter().skip(1).map(ValueExt::string).collect::<Result<Vec<_>, _>>()?;
    let (mut arguments, mut tier, mut is_full, mut words) =
        (lexopt::Parser::from_args(own), None, false, Vec::new());
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("quick") => tier = Some(Tier::Quick),
            Long("slow") => tier = Some(Tier::Slow),
            Long("full") => is_full = true,
            Long("help") | Short('h') => return crate::help(),
            Value(word) if words.len() < 2 => words.push(word.string()?),
            other => return Err(other.unexpected().into()),
        }
    }

    processes::end_all_on_signal()?;
    let (root, began, mut words) = (workspace::root()?, Instant::now(), words.into_iter());
    let (title, steps) = match (words.next(), tier) {
        (Some(_), Some(_)) => bail!("the tests of a crate have no tiers: select some with a filter"),
        (Some(name), None) => {
            let selection =
                Selection { name, filter: words.next().unwrap_or_default(), is_full, arguments: passed_on };
            ("crate", one_crate::run(&root, selection)?)
        }
        (None, tier) => {
            ensure!(passed_on.is_empty(), "arguments for the test programs need the name of a crate");
            let (title, tiers): (_, &[Tier]) = match tier {
                _ if is_full => ("full", &[Tier::Quick, Tier::Slow]),
                Some(Tier::Slow) => ("slow", &[Tier::Slow]),
                Some(Tier::Quick) | None => ("quick", &[Tier::Quick]),
            };
            (title, checks::run(&root, tiers, is_full)?)
        }
    };
    step::say(&summary::text(&steps, began.elapsed()));
    let file = shared_build::times_file(&root, title)?;
    fs::write(&file, summary::times(&steps)).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(if steps.iter().all(|step| step.outcome.failures.is_empty()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
