//! `cargo xtask test`: runs every check, and prints a summary.

use std::io::{BufRead, BufReader, Read, Write, pipe, stdout};
use std::num::NonZero;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::{self, available_parallelism};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use lexopt::Arg::Long;

use crate::processes::{self, Process};
use crate::test_output::TestOutput;
use crate::{conformance, dashboard, features, helm, licences, monitoring, openapi, storm, tidy, workspace};

/// How long cargo may print nothing, in case a test hangs.
const LONGEST_SILENCE: Duration = Duration::from_secs(10 * 60);

/// Timeout for the build, formatting or clippy, including all dependencies.
const LONGEST_BUILD: Duration = Duration::from_secs(60 * 60);

/// The tests come first, but on a busy machine the other steps still get a sixth as much as a test.
const BACKGROUND_NICENESS: i32 = 8;

/// The tests that inject faults into real processes. Only one of them runs at a time, for minutes in all.
const REAL_FAULTS: &str = "real::";

/// The result of a check.
#[derive(Debug, Default)]
struct Outcome {
    passed: u64,
    skipped: u64,
    failures: Vec<String>,
    left_out: Vec<String>,
}

impl Outcome {
    /// A check that counts as one test.
    fn of_one(name: &str, ok: bool) -> Self {
        let failures = if ok { Vec::new() } else { vec![name.to_owned()] };
        Outcome { passed: u64::from(ok), failures, ..Outcome::default() }
    }

    fn left_out(name: &str, why: &str) -> Self {
        Outcome { skipped: 1, left_out: vec![format!("{name}: {why}")], ..Outcome::default() }
    }
}

struct Step {
    name: &'static str,
    outcome: Outcome,
    took: Duration,
}

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut quick = false;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("quick") => quick = true,
            other => return Err(other.unexpected().into()),
        }
    }

    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let mut steps = Vec::new();
    steps.push(step("format", || rustup_component(&root, "fmt", "rustfmt", &["--all", "--check"])));
    steps.push(step("tidy", || problems("tidy", tidy::problems(&root))));
    steps.push(step("monitoring", || {
        optional("monitoring", monitoring::problems(&root), monitoring::NOT_INSTALLED)
    }));
    steps.push(step("helm", || optional("helm", helm::problems(&root), helm::NOT_INSTALLED)));
    let build = step("build", || build(&root));
    let is_built = build.outcome.failures.is_empty();
    steps.push(build);
    if is_built {
        let programs = workspace::target(&root)?.join("debug");
        thread::scope(|scope| {
            let computing = scope.spawn(|| computing_steps(&root, &programs.join("bramah-storm"), quick));
            let waiting = scope.spawn(|| waiting_steps(&root, &programs.join("bramah"), quick));
            steps.push(step("tests", || tests(&root, &["--", "--skip", REAL_FAULTS])));
            steps.extend(waiting.join().expect("no panic"));
            steps.extend(computing.join().expect("no panic"));
        });
    }
    Ok(summary(&steps))
}

/// The steps that use real replicas, and so spend much of their time waiting.
fn waiting_steps(root: &Path, program: &Path, quick: bool) -> Vec<Step> {
    vec![
        // With fewer targets than `--tests`, cargo would build many dependencies again.
        step("faults", || tests(root, &["--tests", "--", REAL_FAULTS])),
        slow_step("browser", quick, || {
            optional("browser", dashboard::browser_problems(root, program), dashboard::NOT_INSTALLED)
        }),
        slow_step("dashboard", quick, || {
            optional("dashboard", dashboard::problems(root, program), dashboard::NOT_INSTALLED)
        }),
        slow_step("openapi", quick, || {
            optional("openapi", openapi::problems(root, program), openapi::NOT_INSTALLED)
        }),
        slow_step("etcd3gw", quick, || etcd_client(root, program)),
    ]
}

/// The steps that only compute. They use the processor time that the others leave.
fn computing_steps(root: &Path, simulator: &Path, quick: bool) -> Vec<Step> {
    // On Linux this applies to this thread, and to what it starts.
    let _ = rustix::process::nice(BACKGROUND_NICENESS);
    let lints = ["--workspace", "--all-targets", "--", "-D", "warnings"];
    vec![
        // First, because the others lock the target folder, which would keep the tests from starting.
        slow_step("storm", quick, || the_storm(root, simulator)),
        slow_step("licences", quick, || problems("licences", licences::problems(root))),
        slow_step("clippy", quick, || rustup_component(root, "clippy", "clippy", &lints)),
        slow_step("features", quick, || problems("features", features::problems(root))),
    ]
}

fn slow_step(name: &'static str, quick: bool, check: impl FnOnce() -> Outcome) -> Step {
    step(name, || if quick { Outcome::left_out(name, "--quick") } else { check() })
}

/// Builds the tests, and with them the program and the simulator. Few seeds take less time on that simulator than
/// building a faster one.
fn build(root: &Path) -> Outcome {
    let mut cargo = workspace::cargo(root, &["test", "--workspace", "--no-run"]);
    cargo.stdin(Stdio::null());
    let built = Process::spawn(cargo).and_then(|process| process.wait(LONGEST_BUILD));
    problems("build", built.map(|built| Vec::from_iter((!built).then(|| "see above".to_owned()))))
}

/// A check that needs a program which may be missing.
fn optional(name: &str, found: Result<Option<Vec<String>>>, not_installed: &str) -> Outcome {
    found.transpose().map_or_else(|| Outcome::left_out(name, not_installed), |found| problems(name, found))
}

fn step(name: &'static str, check: impl FnOnce() -> Outcome) -> Step {
    say(&format!("==> {name}"));
    let began = Instant::now();
    let outcome = check();
    Step { name, outcome, took: began.elapsed() }
}

/// Runs `cargo COMMAND`, which may be missing in a minimal toolchain.
fn rustup_component(root: &Path, command: &str, component: &str, arguments: &[&str]) -> Outcome {
    let there = workspace::cargo(root, &[command, "--version"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success());
    if !there {
        return Outcome::left_out(
            command,
            &format!("not installed; `rustup component add {component}` installs it"),
        );
    }
    let mut cargo = workspace::cargo(root, &[command]);
    cargo.args(arguments).stdin(Stdio::null());
    let ran = Process::spawn(cargo).and_then(|process| process.wait(LONGEST_BUILD));
    if let Err(error) = &ran {
        say(&format!("{command}: {error:#}"));
    }
    Outcome::of_one(command, ran.unwrap_or(false))
}

/// Runs a check of this program, and prints what it found.
fn problems(name: &str, found: Result<Vec<String>>) -> Outcome {
    let found = found.unwrap_or_else(|error| vec![format!("{error:#}")]);
    for problem in &found {
        say(&format!("{name}: {problem}"));
    }
    Outcome::of_one(name, found.is_empty())
}

/// Simulated cells under faults; `cargo xtask storm` runs more of them.
fn the_storm(root: &Path, simulator: &Path) -> Outcome {
    match storm::fixed_share(root, simulator) {
        Ok((passed, failures)) => Outcome { passed, failures, ..Outcome::default() },
        Err(error) => {
            say(&format!("storm: {error:#}"));
            Outcome::of_one("storm", false)
        }
    }
}

/// The test suite of one client of etcd; `cargo xtask conformance` runs the others.
fn etcd_client(root: &Path, program: &Path) -> Outcome {
    let tally = conformance::fixed_share(root, program);
    let named = |all: &[String]| all.iter().map(|one| format!("etcd3gw: {one}")).collect();
    Outcome {
        passed: tally.passed,
        skipped: tally.left_out.len() as u64,
        failures: named(&tally.failures),
        left_out: named(&tally.left_out),
    }
}

/// Tests of all crates, with `--show-output`, because a test that cannot run prints the reason on its
/// standard output.
fn tests(root: &Path, selection: &[&str]) -> Outcome {
    // Many tests wait most of the time, for a time limit to pass or for a replica to come back.
    let threads = format!("--test-threads={}", 2 * available_parallelism().map_or(1, NonZero::get));
    let arguments =
        [&["test", "--workspace", "--no-fail-fast"], selection, &["--show-output", &threads]].concat();
    let mut counted = TestOutput::default();
    let ran = stream(workspace::cargo(root, &arguments), |line| counted.line(line));
    let mut failures = counted.failures();
    match ran {
        Err(error) => failures.push(format!("cargo test: {error:#}")),
        // It did not compile, or cargo itself failed.
        Ok(false) if failures.is_empty() => failures.push("cargo test (see above)".to_owned()),
        Ok(_) => {}
    }
    Outcome {
        passed: counted.passed(),
        skipped: counted.skipped(),
        failures,
        left_out: counted.left_out().to_vec(),
    }
}

/// Runs a command, prints those lines of its output that `show` selects, and returns whether it succeeded.
fn stream(mut command: Command, mut show: impl FnMut(&str) -> bool) -> Result<bool> {
    let (reader, writer) = pipe().context("cannot create a pipe")?;
    // Both outputs share a pipe, so that their order is kept.
    command.stdin(Stdio::null()).stderr(writer.try_clone()?).stdout(writer);
    let process = Process::spawn(command)?;

    let lines = lines_of(reader);
    let mut quiet_since = Instant::now();
    loop {
        match lines.recv_timeout(Duration::from_secs(1)) {
            Ok(line) => {
                quiet_since = Instant::now();
                if show(&line) {
                    say(&line);
                }
            }
            Err(RecvTimeoutError::Disconnected) => return process.wait(LONGEST_SILENCE),
            Err(RecvTimeoutError::Timeout) => {
                if let Some(succeeded) = process.succeeded()? {
                    say("a process that a test started is still running; ending it now");
                    return Ok(succeeded);
                }
                if quiet_since.elapsed() > LONGEST_SILENCE {
                    bail!("no output for {} minutes: stopped", LONGEST_SILENCE.as_secs() / 60);
                }
            }
        }
    }
}

/// Reads lines in a separate thread, so that the caller can do other things meanwhile.
fn lines_of(reader: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = sync_channel(1_000);
    thread::spawn(move || {
        let mut reader = BufReader::new(reader);
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
            let text = String::from_utf8_lossy(&line).trim_end_matches(['\n', '\r']).to_owned();
            if sender.send(text).is_err() {
                return;
            }
            line.clear();
        }
    });
    receiver
}

fn summary(steps: &[Step]) -> ExitCode {
    let passed: u64 = steps.iter().map(|step| step.outcome.passed).sum();
    let skipped: u64 = steps.iter().map(|step| step.outcome.skipped).sum();
    let failed: usize = steps.iter().map(|step| step.outcome.failures.len()).sum();

    say("\n==> summary");
    for Step { name, outcome, took } in steps {
        let counts = format!(
            "{} passed, {} failed, {} left out",
            outcome.passed,
            outcome.failures.len(),
            outcome.skipped
        );
        say(&format!("{name:<10} {counts:<44} {:>6.1} s", took.as_secs_f64()));
    }
    name_each("Left out", steps, |outcome| &outcome.left_out);
    name_each("Failed", steps, |outcome| &outcome.failures);
    say(&format!("\n{passed} passed, {failed} failed, {skipped} skipped"));
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn name_each(title: &str, steps: &[Step], pick: impl Fn(&Outcome) -> &Vec<String>) {
    let all: Vec<&String> = steps.iter().flat_map(|step| pick(&step.outcome)).collect();
    if all.is_empty() {
        return;
    }
    say(&format!("\n{title}:"));
    for one in all {
        say(&format!("  {one}"));
    }
}

/// Prints a line. The tests continue even if the reader is gone, as after `| head`.
fn say(line: &str) {
    let _ = writeln!(stdout(), "{line}");
}
