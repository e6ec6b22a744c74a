//! `cargo xtask test`: runs the checks, and prints a summary.

use std::io::{Write, pipe, stdout};
use std::num::NonZero;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Mutex, PoisonError};
use std::thread::{self, available_parallelism};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use lexopt::Arg::Long;

use crate::processes::{self, Process};
use crate::suite::condition::Condition;
use crate::suite::setting::Setting;
use crate::suite::stores::Store;
use crate::suite::tally::Tally;
use crate::test_output::TestOutput;
use crate::test_programs::{self, Build, TestProgram, has_component};
use crate::{
    book, clients, conformance, dashboard, dependent, features, helm, monitoring, openapi, storm, tidy,
    workspace,
};

/// How long a step may print nothing, in case a test hangs.
const LONGEST_SILENCE: Duration = Duration::from_secs(10 * 60);

/// Tests on real time come first, but on a busy machine the other steps still get a sixth as much as such a test.
const BACKGROUND_NICENESS: i32 = 8;

/// How many steps on real time run at once. With more, their replicas would starve each other.
const REAL_TIME_STEPS: usize = 2;

/// The tests that inject faults into real processes. Only one of them runs at a time, for minutes in all.
const REAL_FAULTS: &str = "real::";

/// The test programs that only compute, or the module in them that does. They do not depend on real time.
const COMPUTING: [(&str, &str); 7] = [
    ("cell/it", "storage::crashes::"),
    ("sim/it", ""),
    ("sim/lib", ""),
    ("machine/it", ""),
    ("machine/lib", ""),
    ("balance/it", ""),
    ("balance/lib", ""),
];

/// How many of the checks to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    Quick,
    Usual,
    Full,
}

/// A step that has not started yet.
type Pending<'a> = Box<dyn FnOnce() -> Step + Send + 'a>;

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
    name: String,
    outcome: Outcome,
    took: Duration,
}

pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let mut extent = Extent::Usual;
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("quick") => extent = Extent::Quick,
            Long("full") => extent = Extent::Full,
            other => return Err(other.unexpected().into()),
        }
    }

    processes::end_all_on_signal()?;
    let root = workspace::root()?;
    let mut steps = Vec::new();
    steps.push(step("format", || format(&root)));
    steps.push(step("tidy", || problems("tidy", tidy::problems(&root))));
    steps.push(step("monitoring", || {
        optional("monitoring", monitoring::problems(&root), monitoring::NOT_INSTALLED)
    }));
    steps.push(step("helm", || optional("helm", helm::problems(&root), helm::NOT_INSTALLED)));
    steps.push(step("book", || optional("book", book::problems(&root), book::NOT_INSTALLED)));
    let mut built = None;
    steps.push(step("build", || {
        let found = test_programs::build(&root).map(|build| built = Some(build));
        problems("build", found.map(|()| Vec::new()))
    }));
    if let Some(build) = built {
        steps.push(step("clippy", || lints(&root, &build)));
        let binaries = workspace::target(&root)?.join("debug");
        let (bramah, simulator) = (binaries.join("bramah"), binaries.join("bramah-storm"));
        let real_time = Mutex::new(real_time_steps(&root, &build, &bramah, extent)?.into_iter());
        let computing = Mutex::new(computing_steps(&root, &build, &bramah, &simulator, extent)?.into_iter());
        thread::scope(|scope| {
            let mut workers = Vec::new();
            for _ in 0..REAL_TIME_STEPS {
                workers.push(scope.spawn(|| work_off(&real_time)));
            }
            // Each step is parallel in itself. The second worker fills the cores while the first waits for its last test.
            for _ in 0..2 {
                workers.push(scope.spawn(|| {
                    // On Linux this applies to this thread, and to what it starts.
                    let _ = rustix::process::nice(BACKGROUND_NICENESS);
                    work_off(&computing)
                }));
            }
            steps.extend(workers.into_iter().flat_map(|worker| worker.join().expect("no panic")));
        });
    }
    Ok(summary(&steps))
}

/// Runs steps from a shared queue until it is empty.
fn work_off<'a>(queue: &Mutex<impl Iterator<Item = Pending<'a>>>) -> Vec<Step> {
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    std::iter::from_fn(next).map(|pending| pending()).collect()
}

/// The steps that use real replicas, and so spend much of their time waiting. The longest comes first.
fn real_time_steps<'a>(
    root: &'a Path,
    build: &'a Build,
    bramah: &'a Path,
    extent: Extent,
) -> Result<Vec<Pending<'a>>> {
    let mut steps = vec![tests("faults".to_owned(), build.program("bramah/it")?, vec![REAL_FAULTS], extent)];
    for program in &build.programs {
        let skipped = match COMPUTING.iter().find(|(name, _)| *name == program.name) {
            Some((_, "")) => continue,
            Some((_, module)) => vec!["--skip", module],
            None if program.name == "bramah/it" => vec!["--skip", REAL_FAULTS],
            None => Vec::new(),
        };
        steps.push(tests(program.name.clone(), program, skipped, extent));
    }
    steps.extend([
        slow_step("dashboard", extent, move || the_dashboard(root, bramah)),
        slow_step("openapi", extent, move || tallied("openapi", &openapi::tally(root, bramah))),
        slow_step("etcd3gw", extent, move || tallied("etcd3gw", &conformance::fixed_share(root, bramah))),
    ]);
    if extent == Extent::Full {
        for condition in Condition::ALL {
            let suites = clients::TESTS.iter().chain([&clients::QUIET]);
            steps.extend(suites.map(|suite| client_step(root, bramah, suite, condition, extent)));
        }
    }
    let suites = if extent == Extent::Full { clients::INSTALLS } else { clients::TESTS };
    steps.extend(suites.iter().map(|suite| client_step(root, bramah, suite, Condition::USUAL, extent)));
    Ok(steps)
}

/// The steps that only compute. They use the processor time that the others leave.
fn computing_steps<'a>(
    root: &'a Path,
    build: &'a Build,
    bramah: &'a Path,
    simulator: &'a Path,
    extent: Extent,
) -> Result<Vec<Pending<'a>>> {
    let mut steps = vec![slow_step("storm", extent, move || the_storm(root, simulator, extent))];
    // These come early, because they also compile and install what the clients' tests need.
    steps.extend(
        clients::LINTS.iter().map(|suite| client_step(root, bramah, suite, Condition::USUAL, extent)),
    );
    for (name, module) in COMPUTING {
        let title = format!("{name} {}", module.trim_end_matches(':'));
        steps.push(tests(title.trim_end().to_owned(), build.program(name)?, vec![module], extent));
    }
    steps.extend([
        Box::new(|| step("doc tests", || doc_tests(root))),
        slow_step("licences", extent, || licences(root)),
    ]);
    if extent == Extent::Full {
        steps.push(slow_step("features", extent, || problems("features", features::problems(root))));
        let check = || problems("dependent", dependent::check(root).map(|()| Vec::new()));
        steps.push(slow_step("dependent", extent, check));
    }
    Ok(steps)
}

fn slow_step<'a>(name: &str, extent: Extent, check: impl FnOnce() -> Outcome + Send + 'a) -> Pending<'a> {
    let name = name.to_owned();
    Box::new(move || {
        step(&name, || if extent == Extent::Quick { Outcome::left_out(&name, "--quick") } else { check() })
    })
}

/// The build has printed the findings.
fn lints(root: &Path, build: &Build) -> Outcome {
    if build.findings.is_empty() && !has_component(root, "clippy") {
        return Outcome::left_out("clippy", "not installed; `rustup component add clippy` installs it");
    }
    let headlines = build.findings.iter().map(|text| text.lines().take(2).collect::<Vec<_>>().join(" "));
    Outcome {
        passed: u64::from(build.findings.is_empty()),
        failures: headlines.collect(),
        ..Outcome::default()
    }
}

/// A check that needs a program which may be missing.
fn optional(name: &str, found: Result<Option<Vec<String>>>, not_installed: &str) -> Outcome {
    found.transpose().map_or_else(|| Outcome::left_out(name, not_installed), |found| problems(name, found))
}

fn step(name: &str, check: impl FnOnce() -> Outcome) -> Step {
    say(&format!("==> {name}"));
    let began = Instant::now();
    let outcome = check();
    Step { name: name.to_owned(), outcome, took: began.elapsed() }
}

fn format(root: &Path) -> Outcome {
    cargo_tool(root, &["fmt", "--all", "--check"], "rustup component add rustfmt")
}

/// Checks licences, banned crates and sources against `deny.toml`.
fn licences(root: &Path) -> Outcome {
    let arguments = ["deny", "--locked", "--log-level=error", "check", "licenses", "bans", "sources"];
    cargo_tool(root, &arguments, "cargo install --locked cargo-deny")
}

/// Runs a cargo command that may not be installed.
fn cargo_tool(root: &Path, arguments: &[&str], installer: &str) -> Outcome {
    let name = format!("cargo {}", arguments[0]);
    if !has_component(root, arguments[0]) {
        return Outcome::left_out(&name, &format!("not installed; `{installer}` installs it"));
    }
    let ran = stream(workspace::cargo(root, arguments), |_| true);
    problems(&name, ran.map(|succeeded| Vec::from_iter((!succeeded).then(|| "see above".to_owned()))))
}

/// Runs a check of this program, and prints what it found.
fn problems(name: &str, found: Result<Vec<String>>) -> Outcome {
    let found = found.unwrap_or_else(|error| vec![format!("{error:#}")]);
    for problem in &found {
        say(&format!("{name}: {problem}"));
    }
    Outcome::of_one(name, found.is_empty())
}

fn the_dashboard(root: &Path, bramah: &Path) -> Outcome {
    let in_browser = dashboard::has_browser();
    let found = dashboard::problems(root, bramah, in_browser);
    let mut outcome = optional("dashboard", found, dashboard::NOT_INSTALLED);
    if !in_browser {
        outcome.skipped += 1;
        outcome.left_out.push("dashboard in a browser: `chromium` is not on the PATH".to_owned());
    }
    outcome
}

/// Simulated cells under faults; `cargo xtask storm` runs more of them.
fn the_storm(root: &Path, simulator: &Path, extent: Extent) -> Outcome {
    match storm::fixed_share(root, simulator, extent == Extent::Full) {
        Ok((passed, failures)) => Outcome { passed, failures, ..Outcome::default() },
        Err(error) => {
            say(&format!("storm: {error:#}"));
            Outcome::of_one("storm", false)
        }
    }
}

fn client_step<'a>(
    root: &Path,
    bramah: &Path,
    suite: &'a clients::Suite,
    condition: Condition,
    extent: Extent,
) -> Pending<'a> {
    let setting = Setting { condition, ..Setting::new(root, &Store::Bramah(bramah.to_owned())) };
    let title = suite.title(condition);
    slow_step(&title.clone(), extent, move || tallied(&title, &suite.tally(&setting)))
}

fn tallied(name: &str, tally: &Tally) -> Outcome {
    let named = |all: &[String]| all.iter().map(|one| format!("{name}: {one}")).collect();
    Outcome {
        passed: tally.passed,
        skipped: tally.left_out.len() as u64,
        failures: named(&tally.failures),
        left_out: named(&tally.left_out),
    }
}

/// The selected tests of one program.
fn tests<'a>(name: String, program: &'a TestProgram, selection: Vec<&'a str>, extent: Extent) -> Pending<'a> {
    let mut command = program.command();
    command.args(selection).envs((extent == Extent::Full).then_some(("BRAMAH_FULL_TESTS", "1")));
    Box::new(move || step(&name, || count_tests(&program.name, command)))
}

fn doc_tests(root: &Path) -> Outcome {
    count_tests(
        "doc tests",
        test_programs::cargo(root, &["test", "--workspace", "--doc", "--no-fail-fast", "--"]),
    )
}

/// Runs tests with `--show-output`, because a test that cannot run prints the reason on its standard output.
fn count_tests(name: &str, mut command: Command) -> Outcome {
    // Many tests wait most of the time, for a timeout or for a replica to come back.
    let threads = format!("--test-threads={}", 2 * available_parallelism().map_or(1, NonZero::get));
    command.args(["--show-output", &threads]);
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
    }
}

/// Runs a command, prints those lines of its output that `show` selects, and returns whether it succeeded.
fn stream(mut command: Command, mut show: impl FnMut(&str) -> bool) -> Result<bool> {
    let (reader, writer) = pipe().context("cannot create a pipe")?;
    // Both outputs share a pipe, so that their order is kept.
    command.stdin(Stdio::null()).stderr(writer.try_clone()?).stdout(writer);
    let process = Process::spawn(command)?;

    let lines = processes::lines_of(reader);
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
        say(&format!("{name:<24} {counts:<36} {:>6.1} s", took.as_secs_f64()));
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
