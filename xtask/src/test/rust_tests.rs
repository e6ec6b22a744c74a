//! Lists and runs the tests of Rust.

use std::num::NonZero;
use std::path::Path;
use std::process::Command;
use std::thread::available_parallelism;

use anyhow::{Context, Result, ensure};

use super::output::TestOutput;
use super::step::{Outcome, stream};
use crate::shared_build::{self, Build, TestProgram, has_component};

/// The tests that inject faults into real processes. Only one of them runs at a time.
pub(super) const REAL_FAULTS: &str = "real::";

/// The names of those tests of a program that these arguments of the test harness select.
pub(super) fn list(program: &TestProgram, selection: &[String]) -> Result<Vec<String>> {
    let output = program.command().args(["--list", "--format=terse"]).args(selection).output();
    let output = output.with_context(|| format!("cannot start {}", program.name))?;
    ensure!(
        output.status.success(),
        "{} cannot list its tests: {}",
        program.name,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    let text = String::from_utf8(output.stdout)?;
    Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Runs the tests with these names. If they were listed with a `selection`, that is passed on in their place.
pub(super) fn run(program: &TestProgram, names: &[String], is_full: bool, selection: &[String]) -> Outcome {
    let mut command = program.command();
    // The test harness reports times only with unstable options. It has been compiled already, so nothing else changes.
    command.env("RUSTC_BOOTSTRAP", "1").args(["-Zunstable-options", "--report-time"]);
    command.envs(is_full.then_some(("BRAMAH_FULL_TESTS", "1")));
    match selection {
        [] => command.arg("--exact").args(names),
        _ => command.args(selection),
    };
    // Otherwise their times would include the wait for each other.
    let is_serial = names.iter().all(|name| name.starts_with(REAL_FAULTS));
    count(&program.name, command, is_serial)
}

/// Runs the tests whose names are wanted, of which there must be some.
pub(super) fn run_those(program: &TestProgram, is_wanted: impl Fn(&str) -> bool) -> Result<Outcome> {
    let mut names = list(program, &[])?;
    names.retain(|name| is_wanted(name));
    ensure!(!names.is_empty(), "{} has none of the tests that this step names", program.name);
    Ok(run(program, &names, false, &[]))
}

/// Runs the doc tests of the selected packages.
pub(super) fn doc_tests(root: &Path, packages: &[&str], arguments: &[String]) -> Result<Outcome> {
    let mut command = shared_build::cargo(root, &[&["test", "--doc", "--no-fail-fast"], packages].concat())?;
    command.arg("--").args(arguments);
    Ok(count("doc tests", command, false))
}

/// Runs tests with `--show-output`, because a test that cannot run prints the reason on its standard output.
fn count(name: &str, mut command: Command, is_serial: bool) -> Outcome {
    // Many tests wait most of the time, for a timeout or for a replica to come back.
    let threads = if is_serial { 1 } else { 2 * available_parallelism().map_or(1, NonZero::get) };
    command.env("RUST_TEST_THREADS", threads.to_string()).arg("--show-output");
    let mut counted = TestOutput::of(name);
    let ran = stream(command, |line| counted.line(line));
    let mut failures = counted.failures();
    match ran {
        Err(error) => failures.push(format!("{name}: {error:#}")),
        Ok(false) if failures.is_empty() => failures.push(format!("{name} failed (see above)")),
        Ok(_) => {}
    }
    Outcome {
        passed: counted.passed(),
        skipped: counted.skipped(),
        failures,
        left_out: counted.left_out().to_vec(),
        times: counted.times().to_vec(),
    }
}

/// The findings of the compiler and of clippy, which the build has printed.
pub(super) fn lints(root: &Path, build: &Build) -> Outcome {
    if build.findings.is_empty() && !has_component(root, "clippy") {
        return Outcome::left_out("clippy", "not installed; `rustup component add clippy` installs it");
    }
    findings(build)
}

/// A build passes if the compiler had nothing to say.
pub(super) fn findings(build: &Build) -> Outcome {
    let headlines = build.findings.iter().map(|text| text.lines().take(2).collect::<Vec<_>>().join(" "));
    Outcome {
        passed: u64::from(build.findings.is_empty()),
        failures: headlines.collect(),
        ..Outcome::default()
    }
}
