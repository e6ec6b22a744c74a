//! `cargo xtask clients`: checks the Go and Python clients, and runs the scenarios that all three clients must pass.

mod checks;
mod go;
mod python;
mod relay;
mod cell;
mod driver;
mod rendezvous;
mod participant;
mod scenarios;
mod runner;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;

use crate::suite::stores::Store;
use crate::suite::tally::Tally;
use crate::{processes, suite, workspace};

pub(crate) struct Suite {
    pub(crate) name: &'static str,
    checks: suite::Checks,
}

const SCENARIOS: Suite = Suite { name: "scenarios", checks: runner::run };

pub(crate) const LINTS: &[Suite] =
    &[Suite { name: "go-lint", checks: go::lint }, Suite { name: "python-lint", checks: python::lint }];

pub(crate) const TESTS: &[Suite] = &[
    Suite { name: "go-tests", checks: go::test },
    Suite { name: "python-tests", checks: python::test },
    SCENARIOS,
];

/// These download and compile everything again, so they run only on request.
pub(crate) const INSTALLS: &[Suite] = &[
    Suite { name: "install-go", checks: go::install },
    Suite { name: "install-python", checks: python::install },
];

impl Suite {
    pub(crate) fn tally(&self, root: &Path, store: &Store) -> Tally {
        suite::run(root, &format!("clients/{}", self.name), store, false, self.checks)
    }
}

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let (mut program, mut suites) = (None, Vec::new());
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("program") => program = Some(PathBuf::from(arguments.value()?)),
            Long("only") => suites.extend(starting_with(&arguments.value()?.string()?)?),
            other => return Err(other.unexpected().into()),
        }
    }
    if suites.is_empty() {
        suites.extend(LINTS.iter().chain(TESTS));
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let store = suite::bramah(&root, program)?;
    if suites.iter().any(|suite| suite.name == SCENARIOS.name) {
        suite::build(&root, &["--package", "bramah-client", "--example", runner::RUST_DRIVER])?;
    }
    let results = suites.iter().map(|suite| {
        println!("==> {}", suite.name);
        let began = Instant::now();
        (suite.name, suite.tally(&root, &store), began.elapsed())
    });
    Ok(suite::summary(&Vec::from_iter(results)))
}

fn starting_with(prefix: &str) -> Result<Vec<&'static Suite>> {
    let all = || LINTS.iter().chain(TESTS).chain(INSTALLS);
    let found = Vec::from_iter(all().filter(|suite| suite.name.starts_with(prefix)));
    let names = Vec::from_iter(all().map(|suite| suite.name)).join(", ");
    ensure!(!found.is_empty(), "no suite begins with {prefix:?}: use one of {names}");
    Ok(found)
}
