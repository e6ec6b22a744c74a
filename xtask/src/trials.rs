//! Builds and starts the program of the crate `trials`, which has the benchmarks and the conformance suites.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::suite::programs;
use crate::suite::tally::Tally;
use crate::{processes, shared_build, workspace};

const PACKAGE: &str = "bramah-trials";

/// Timeout for a suite, including what it installs.
const LIMIT: Duration = Duration::from_secs(45 * 60);

/// A command that starts the program.
fn command(root: &Path) -> Result<Command> {
    shared_build::program(root, PACKAGE, PACKAGE).map(Command::new)
}

/// Replaces this process with the program. Returns only an error.
pub(crate) fn replace_this(arguments: impl IntoIterator<Item = OsString>) -> Result<ExitCode> {
    processes::end_all_on_signal()?;
    Err(command(&workspace::root()?)?.args(arguments).exec()).context("cannot start the trials")
}

/// Runs the short form of a conformance suite with this `bramah`.
pub(crate) fn conformance(root: &Path, suite: &str, bramah: &Path) -> Result<Tally> {
    let mut command = command(root)?;
    let log = workspace::target(root)?.join(format!("{suite}.log"));
    command.args(["conformance", "--quick", "--only", suite, "--program"]).arg(bramah);
    let ended = programs::run(command, &log, LIMIT)?;
    ensure!(ended.succeeded, "{}", ended.text);
    tally_of(&ended.text).with_context(|| format!("{} does not end with a summary", log.display()))
}

/// Reads what `suite::summary` prints if nothing has failed.
fn tally_of(output: &str) -> Option<Tally> {
    let passed = output.lines().next_back()?.split_once(" passed, 0 failed, ")?.0.parse().ok()?;
    let left_out = output.lines().skip_while(|line| *line != "Left out:").skip(1);
    let left_out =
        left_out.map_while(|line| Some(line.strip_prefix("  ")?.split_once(": ")?.1.to_owned())).collect();
    Some(Tally { passed, left_out, ..Tally::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_of_a_suite_is_counted() {
        let tally =
            tally_of("==> summary\n\nLeft out:\n  gw: test_a: why\n\n12 passed, 0 failed, 1 left out\n")
                .unwrap();
        assert_eq!((tally.passed, &*tally.left_out), (12, &["test_a: why".to_owned()][..]));
        assert!(tally_of("12 passed, 1 failed, 0 left out").is_none() && tally_of("").is_none());
    }
}
