//! `cargo xtask helm`: checks the Helm chart without a cluster. The conformance suite `helm` installs it into one.

mod program;
mod manifest;
mod values;

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use lexopt::Arg::Long;

pub use self::manifest::MANIFEST;
use self::program::Helm;
pub use self::program::{CHART, NOT_INSTALLED};
pub use self::values::examples;
use crate::{processes, workspace};

pub fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut write = false;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("write") => write = true,
            other => return Err(other.unexpected().into()),
        }
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    if write {
        let text = manifest::generate(&Helm::find(&root)?.context(NOT_INSTALLED)?)?;
        fs::write(root.join(MANIFEST), text).with_context(|| format!("cannot write {MANIFEST}"))?;
    }
    let Some(problems) = problems(&root)? else {
        println!("helm: left out: {NOT_INSTALLED}");
        return Ok(ExitCode::SUCCESS);
    };
    for problem in &problems {
        println!("{problem}");
    }
    println!("helm: {} problems", problems.len());
    Ok(if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// What is wrong with the chart or the manifest; `None` without `helm`.
pub fn problems(root: &Path) -> Result<Option<Vec<String>>> {
    let Some(helm) = Helm::find(root)? else { return Ok(None) };
    let mut checks = values::checks(root, &helm);
    checks.push(manifest::generate(&helm).and_then(|generated| {
        let stored = fs::read_to_string(root.join(MANIFEST))?;
        ensure!(stored == generated, "{MANIFEST} differs from the chart: run `cargo xtask helm --write`");
        Ok(())
    }));
    Ok(Some(checks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect()))
}
