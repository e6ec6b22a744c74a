//! A step of the checks, and its result.

use std::io::{Write, pipe, stdout};
use std::process::{Command, Stdio};
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::processes::{self, Process};
use crate::suite::tally::Tally;

/// How long a step may print nothing, in case a test hangs.
const LONGEST_SILENCE: Duration = Duration::from_secs(10 * 60);

/// The result of a check.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) passed: u64,
    pub(super) skipped: u64,
    pub(super) failures: Vec<String>,
    pub(super) left_out: Vec<String>,
    /// How many seconds each test took, where that is known.
    pub(super) times: Vec<(String, f64)>,
}

impl Outcome {
    /// A check that counts as one test. Prints what it found.
    pub(super) fn of_problems(name: &str, found: Result<Vec<String>>) -> Self {
        let found = found.unwrap_or_else(|error| vec![format!("{error:#}")]);
        for problem in &found {
            say(&format!("{name}: {problem}"));
        }
        let failures = Vec::from_iter((!found.is_empty()).then(|| name.to_owned()));
        Outcome { passed: u64::from(found.is_empty()), failures, ..Outcome::default() }
    }

    /// The same for a check that needs a program which may be missing.
    pub(super) fn of_optional(name: &str, found: Result<Option<Vec<String>>>, not_installed: &str) -> Self {
        found
            .transpose()
            .map_or_else(|| Self::left_out(name, not_installed), |found| Self::of_problems(name, found))
    }

    pub(super) fn of_tally(name: &str, tally: Tally) -> Self {
        let named = |all: &[String]| all.iter().map(|one| format!("{name}: {one}")).collect();
        Outcome {
            passed: tally.passed,
            skipped: tally.left_out.len() as u64,
            failures: named(&tally.failures),
            left_out: named(&tally.left_out),
            times: tally.times,
        }
    }

    pub(super) fn add(&mut self, other: Outcome) {
        self.passed += other.passed;
        self.skipped += other.skipped;
        self.failures.extend(other.failures);
        self.left_out.extend(other.left_out);
        self.times.extend(other.times);
    }

    pub(super) fn left_out(name: &str, why: &str) -> Self {
        Outcome { skipped: 1, left_out: vec![format!("{name}: {why}")], ..Outcome::default() }
    }
}

/// A step that has ended.
pub(super) struct Step {
    pub(super) name: String,
    pub(super) outcome: Outcome,
    pub(super) took: Duration,
}

impl Step {
    /// An error fails the step.
    pub(super) fn run(name: &str, check: impl FnOnce() -> Result<Outcome>) -> Step {
        say(&format!("==> {name}"));
        let began = Instant::now();
        let outcome = check().unwrap_or_else(|error| Outcome::of_problems(name, Err(error)));
        Step { name: name.to_owned(), outcome, took: began.elapsed() }
    }
}

/// Runs a command, prints those lines of its output that `show` selects, and returns whether it succeeded.
pub(super) fn stream(mut command: Command, mut show: impl FnMut(&str) -> bool) -> Result<bool> {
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

/// Prints a line. The tests continue even if the reader is gone, as after `| head`.
pub(super) fn say(line: &str) {
    let _ = writeln!(stdout(), "{line}");
}
