//! The basic tier, which is the README's test command. It needs only cargo and a C compiler, optimises nothing, and reuses
//! what the README's first command has built. A warning does not fail it, because each Rust has new ones.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::rust_tests;
use super::step::{Outcome, Step};
use super::tiers::{Tier, Tiers};
use crate::shared_build::{self, FEATURES, packages, tree};
use crate::workspace;

/// The test programs and the beginnings of the names of the basic tests. Slow tests are never among them.
const TESTS: [(&str, &str); 6] = [
    ("bramah/it", "basic::"),
    ("bramah/it", "real::basic::"),
    ("machine/lib", ""),
    ("machine/it", ""),
    ("balance/lib", ""),
    ("balance/it", ""),
];

/// The crates without I/O. Their own tests are cheap to build, because they need neither tokio nor openraft.
const PURE_CRATES: [&str; 2] = ["bramah-machine", "bramah-balance"];

pub(super) const NOT_RUN: &str = "\
These were the basic tests. They leave out what these commands run, on Linux:
  cargo xtask test --quick   lints, the tests of the other crates, and the scenarios of the Rust, Go and Python clients
  cargo xtask test --slow    slow tests, more real faults, the simulation, a browser, and the tests in Go, Python and Java
  .ci/run                    all three tiers";

pub(super) fn has(slow_tests: &Tiers, program: &str, test: &str) -> bool {
    TESTS.iter().any(|(name, beginning)| *name == program && test.starts_with(beginning))
        && slow_tests.of(program, test) == Tier::Quick
}

pub(super) fn run(root: &Path) -> Result<Vec<Step>> {
    let slow_tests = Tiers::read(root)?;
    let is_basic = |program: &str, test: &str| has(&slow_tests, program, test);
    let mut steps = Vec::new();
    let mut programs = Vec::new();
    for (name, cargo) in
        [("build for the binary", build_for_binary(root)), ("build for the core", build_for_core(root))]
    {
        let step = Step::run(name, || {
            programs.extend(shared_build::run_build(cargo)?.programs);
            Ok(Outcome::default())
        });
        let has_failed = !step.outcome.failures.is_empty();
        steps.push(step);
        if has_failed {
            return Ok(steps);
        }
    }
    steps.extend(programs.iter().map(|program| {
        Step::run(&program.name, || rust_tests::run_those(program, |test| is_basic(&program.name, test)))
    }));
    Ok(steps)
}

/// Builds the binary exactly as the README's first command does, and the tests that run it.
pub(super) fn build_for_binary(root: &Path) -> Command {
    workspace::cargo(root, &["build", "--profile=quick", "--package=bramah", "--test=it"])
}

/// Builds the tests of the pure crates. With assertions, the state machine checks its invariants after each command.
fn build_for_core(root: &Path) -> Command {
    // Selected alone, these crates would ask for fewer features of serde and syn, and so compile them again.
    let mut cargo = workspace::cargo(root, &["build", "--profile=quick", "--tests", "--package", FEATURES]);
    for package in PURE_CRATES {
        cargo.args(["--package", package]);
        for check in ["debug-assertions", "overflow-checks"] {
            cargo.arg(format!("--config=profile.quick.package.{package}.{check}=true"));
        }
    }
    cargo
}

/// The libraries of the binary that its tests would compile again, with all that depends on them.
pub(super) fn unshared(root: &Path) -> Result<Vec<String>> {
    let of_binary = tree(root, &["--package=bramah", "--edges=no-dev"])?;
    let of_tests = tree(root, &["--package=bramah"])?;
    let describe = |package| {
        format!(
            "crates/bramah/Cargo.toml: a dev-dependency adds a feature to {package}: ask for it in [dependencies]"
        )
    };
    Ok(packages(&of_binary).difference(&packages(&of_tests)).copied().map(describe).collect())
}
