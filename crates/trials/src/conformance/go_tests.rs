//! Builds and runs the tests that a Go package has for itself.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use xtask::go_programs;
use xtask::suite::programs;
use xtask::suite::setting::Setting;
use xtask::suite::tally::Tally;

const LIMIT: Duration = Duration::from_secs(60 * 60);

/// Returns the program that runs the tests of a package. Go links them again only if something changed.
pub(super) fn build(module: &Path, package: &str) -> Result<PathBuf> {
    eprintln!("xtask: building the tests of {package}");
    let program = format!("{}.test", package.rsplit('/').next().unwrap_or(package));
    // Without symbols, linking takes less time.
    go_programs::go(module, &["test", "-c", "-mod=mod", "-vet=off", "-ldflags=-s", "-o", &program, package])?;
    Ok(module.join(program))
}

/// Returns how many subtests passed.
pub(super) fn run_tests(
    mut test: Command,
    setting: &Setting,
    name: &str,
    tests: &[&str],
    tally: &mut Tally,
) -> Result<usize> {
    test.args(["-test.v", &format!("-test.run=^({})$", tests.join("|"))]);
    let log = setting.folder.join(format!("{name}.log"));
    let ended = programs::run(test, &log, LIMIT)?;
    let (mut subtests, passed, failures) = (0, tally.passed, tally.failures.len());
    for (verdict, test) in ended.text.lines().filter_map(verdict) {
        match verdict {
            "PASS" if test.contains('/') => subtests += 1,
            "PASS" => tally.passed += 1,
            "SKIP" => tally.left_out.push(format!("{name}: {test}: the suite skips it")),
            _ => tally.failures.push(format!("{name}: {test}")),
        }
    }
    if tally.failures.len() == failures && (!ended.succeeded || tally.passed == passed) {
        tally.failures.push(format!("{name}: it ended without a verdict"));
    }
    Ok(subtests)
}

/// Parses a line such as `--- PASS: TestGet (0.1s)`.
fn verdict(line: &str) -> Option<(&str, &str)> {
    let (verdict, rest) = line.trim_start().strip_prefix("--- ")?.split_once(": ")?;
    ["PASS", "FAIL", "SKIP"].contains(&verdict).then_some((verdict, rest.split(' ').next()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_are_read() {
        assert_eq!(verdict("    --- FAIL: TestWatch/a_b (0.10s)"), Some(("FAIL", "TestWatch/a_b")));
        assert_eq!(verdict("--- Expected: a"), None);
        assert_eq!(verdict("=== RUN   TestWatch"), None);
    }
}
