//! `cargo xtask clients`: checks the Go, Python and Java clients, and runs the scenarios that all clients must pass.

mod checks;
mod go;
mod python;
mod java;
mod cell;
mod driver;
mod rendezvous;
mod participant;
mod scenarios;
mod services;
mod runner;
mod quiet;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use lexopt::Arg::Long;
use lexopt::ValueExt;

use crate::suite::condition::Condition;
use crate::suite::setting::Setting;
use crate::suite::tally::Tally;
use crate::{processes, shared_build, suite, workspace};

pub(crate) use runner::RUST_DRIVER;

pub(crate) struct Suite {
    pub(crate) name: &'static str,
    checks: suite::Checks,
}

pub(crate) const SCENARIOS: Suite = Suite { name: "scenarios", checks: runner::run };

pub(crate) const LINTS: &[Suite] =
    &[Suite { name: "go-lint", checks: go::lint }, Suite { name: "python-lint", checks: python::lint }];

/// staticcheck and apidiff. They first analyse all dependencies of the client, which takes minutes on a new machine.
pub(crate) const ANALYSIS: Suite = Suite { name: "go-analysis", checks: go::analyse };

/// The tests that each client has in its own language.
pub(crate) const OWN_TESTS: &[Suite] =
    &[Suite { name: "go-tests", checks: go::test }, Suite { name: "python-tests", checks: python::test }];

pub(crate) const JAVA_TESTS: Suite = Suite { name: "java-tests", checks: java::test };
pub(crate) const JAVA_SCENARIOS: Suite = Suite { name: "java-scenarios", checks: runner::run_with_java };

/// This waits for a minute, so it runs only on request.
const QUIET: Suite = Suite { name: "quiet-locks", checks: quiet::run };

/// These download and compile everything again, so they run only on request.
pub(crate) const INSTALLS: &[Suite] = &[
    Suite { name: "install-go", checks: go::install },
    Suite { name: "install-python", checks: python::install },
    Suite { name: "install-java", checks: java::install },
];

/// The suites that can run on a cell in any condition.
pub(crate) fn with_conditions() -> impl Iterator<Item = &'static Suite> {
    OWN_TESTS.iter().chain([&SCENARIOS, &JAVA_SCENARIOS, &QUIET])
}

impl Suite {
    fn has_conditions(&self) -> bool {
        with_conditions().any(|suite| suite.name == self.name)
    }

    /// Its name in a summary, and that of its folder.
    pub(crate) fn title(&self, condition: Condition) -> String {
        if self.has_conditions() { format!("{}-{condition}", self.name) } else { self.name.to_owned() }
    }

    pub(crate) fn tally(&self, setting: &Setting) -> Tally {
        suite::run(setting, &format!("clients/{}", self.title(setting.condition)), self.checks)
    }
}

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut program = None;
    let mut released = None;
    let mut suites = Vec::new();
    let mut conditions = Vec::new();
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("program") => program = Some(PathBuf::from(arguments.value()?)),
            Long("released") => {
                let path = PathBuf::from(arguments.value()?);
                released =
                    Some(path.canonicalize().with_context(|| format!("{} does not exist", path.display()))?);
            }
            Long("only") => suites.extend(starting_with(&arguments.value()?.string()?)?),
            Long("condition") => conditions.extend(Condition::select(&arguments.value()?.string()?)?),
            other => return Err(other.unexpected().into()),
        }
    }
    if suites.is_empty() {
        suites.extend(LINTS.iter().chain([&ANALYSIS]).chain(OWN_TESTS).chain([
            &JAVA_TESTS,
            &SCENARIOS,
            &JAVA_SCENARIOS,
        ]));
    }
    if conditions.is_empty() {
        conditions.push(Condition::USUAL);
    } else {
        suites.retain(|suite| suite.has_conditions());
        ensure!(
            !suites.is_empty(),
            "--condition applies only to the tests, the scenarios and {}",
            QUIET.name
        );
    }
    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let store = suite::bramah(&root, program)?;
    if suites.iter().any(|suite| [SCENARIOS.name, JAVA_SCENARIOS.name, QUIET.name].contains(&suite.name)) {
        shared_build::build(&root, &["build", "--package", "bramah-client", "--example", RUST_DRIVER])?;
    }
    let mut results = Vec::new();
    for condition in conditions {
        let setting = Setting { condition, released: released.clone(), ..Setting::new(&root, &store) };
        for suite in &suites {
            let title = suite.title(condition);
            let began = Instant::now();
            println!("==> {title}");
            results.push((title, suite.tally(&setting), began.elapsed()));
        }
    }
    Ok(suite::summary(&results))
}

fn starting_with(prefix: &str) -> Result<Vec<&'static Suite>> {
    let all = || LINTS.iter().chain([&ANALYSIS, &JAVA_TESTS]).chain(with_conditions()).chain(INSTALLS);
    let found = Vec::from_iter(all().filter(|suite| suite.name.starts_with(prefix)));
    let names = Vec::from_iter(all().map(|suite| suite.name)).join(", ");
    ensure!(!found.is_empty(), "no suite begins with {prefix:?}: use one of {names}");
    Ok(found)
}
