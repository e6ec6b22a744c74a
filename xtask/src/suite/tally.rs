//! What a suite found.

use std::fmt::{self, Display};
use std::time::Instant;

use anyhow::Result;

/// Tests that are not run, each with the reason.
pub type LeftOut = &'static [(&'static str, &'static str)];

#[derive(Debug, Default)]
pub struct Tally {
    pub passed: u64,
    pub failures: Vec<String>,
    pub left_out: Vec<String>,
    /// Figures that are worth reading.
    pub notes: Vec<String>,
    /// How many seconds each test took, where that is known.
    pub times: Vec<(String, f64)>,
}

impl Tally {
    /// Counts a check on which no later one depends.
    pub fn check(&mut self, name: &str, result: Result<()>) {
        match result {
            Ok(()) => self.passed += 1,
            Err(error) => self.failures.push(format!("{name}: {error:#}")),
        }
    }

    /// Runs a step of a story, which cannot go on if it fails.
    pub fn step<T>(&mut self, name: &str, step: impl FnOnce() -> Result<T>) -> Result<T> {
        let began = Instant::now();
        let result = step().map_err(|error| error.context(name.to_owned()))?;
        println!("{:>6.1} s  {name}", began.elapsed().as_secs_f64());
        self.passed += 1;
        Ok(result)
    }

    pub fn leave_out(&mut self, tests: LeftOut) {
        self.left_out.extend(tests.iter().map(|(test, reason)| format!("{test}: {reason}")));
    }

    /// Counts the lines that begin with PASS, FAIL, SKIP, NOTE or TIME, as the programs in `tests/conformance` print them.
    pub fn read(&mut self, prefix: &str, output: &str) {
        for (word, rest) in output.lines().filter_map(|line| line.split_once(' ')) {
            match word {
                "PASS" => self.passed += 1,
                "FAIL" => self.failures.push(format!("{prefix}{rest}")),
                "SKIP" => self.left_out.push(format!("{prefix}{rest}")),
                "NOTE" => self.notes.push(format!("{prefix}{rest}")),
                "TIME" => self.times.extend(
                    rest.split_once(' ')
                        .and_then(|(seconds, test)| Some((test.to_owned(), seconds.parse().ok()?))),
                ),
                _ => {}
            }
        }
    }
}

/// The error of a suite that this machine cannot run. It is left out, and does not fail.
#[derive(Debug)]
pub struct Missing(pub String);

impl Display for Missing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Missing {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_with_a_verdict_count() {
        let mut tally = Tally::default();
        tally.read(
            "seed 1: ",
            "PASS a\nPASSED b\n  FAIL c\nFAIL d: why\nSKIP e: why\nNOTE 3 calls\nTIME 1.5 a b\n",
        );
        assert_eq!((tally.passed, &*tally.failures), (1, &["seed 1: d: why".to_owned()][..]));
        assert_eq!((tally.left_out.len(), tally.notes.len()), (1, 1));
        assert_eq!(tally.times, [("a b".to_owned(), 1.5)]);
    }
}
