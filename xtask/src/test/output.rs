//! Parses the output of test programs, and counts the results.

use std::collections::BTreeSet;

/// A test prints this if it cannot run, followed by the reason.
pub(crate) const LEFT_OUT: &str = "LEFT OUT:";

/// How many lines of the panic of a failed test the summary repeats, because a long log may be cut.
const LINES_OF_FAILURE: usize = 12;

/// The counts of a test program, or of all that one `cargo test --doc` runs. It needs `--show-output`.
#[derive(Debug, Default)]
pub(crate) struct TestOutput {
    passed: u64,
    ignored: u64,
    started: u64,
    /// The test program whose result has not come yet.
    running: Option<String>,
    failures: Vec<String>,
    left_out: Vec<String>,
    left_out_tests: BTreeSet<(u64, String)>,
    section: Section,
    times: Vec<(String, f64)>,
    /// The test that was named last.
    newest: String,
    /// The name of the test program.
    binary: String,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Section {
    #[default]
    Progress,
    /// Between `successes:` and the result: the output of tests that passed, which is not shown.
    Successes { test: Option<String> },
    /// The output of a test that failed, with its place among the failures.
    Failure { place: usize, lines: usize },
}

impl TestOutput {
    pub(crate) fn of(program: &str) -> Self {
        Self { binary: program.to_owned(), ..Self::default() }
    }

    /// Processes a line, and returns whether to show it.
    pub(crate) fn line(&mut self, line: &str) -> bool {
        if let Some(verdict) = line.strip_prefix("test result: ") {
            self.section = Section::Progress;
            self.verdict(verdict);
            return true;
        }
        if line == "successes:" {
            self.section = Section::Successes { test: None };
            return false;
        }
        if line == "failures:" {
            self.section = Section::Progress;
            return true;
        }
        let heading = line.strip_prefix("---- ").and_then(|rest| rest.strip_suffix(" stdout ----"));
        if let (Section::Successes { test }, Some(name)) = (&mut self.section, heading) {
            *test = Some(name.to_owned());
        }
        if let Some(reason) = line.trim_start().strip_prefix(LEFT_OUT) {
            self.note_left_out(reason.trim());
            return false;
        }
        if let Section::Successes { .. } = self.section {
            return false;
        }
        let failed =
            heading.and_then(|name| self.failures.iter().rposition(|one| *one == self.full_name(name)));
        match (failed, &mut self.section) {
            (Some(place), _) => self.section = Section::Failure { place, lines: 0 },
            (None, Section::Failure { place, lines }) => {
                if (*lines > 0 || line.contains("panicked at"))
                    && *lines < LINES_OF_FAILURE
                    && !line.is_empty()
                {
                    *lines += 1;
                    self.failures[*place].extend("\n    ".chars().chain(line.chars().take(300)));
                }
            }
            (None, _) => self.progress(line),
        }
        true
    }

    fn progress(&mut self, line: &str) {
        let joined = self.joined(line);
        let line = self.without_time(joined.as_deref().unwrap_or(line));
        let Some(rest) = line.strip_prefix("running ") else {
            if let Some(name) = line.strip_prefix("test ").and_then(|rest| rest.strip_suffix(" ... FAILED")) {
                self.failures.push(self.full_name(name));
            } else if let Some((name, reason)) =
                line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... ignored"))
            {
                let reason = reason.trim_start_matches([',', ' ']);
                let reason = if reason.is_empty() { "ignored" } else { reason };
                self.left_out.push(format!("{}: {reason}", self.full_name(name)));
            } else if let Some(binary) = line.trim_start().strip_prefix("Doc-tests ") {
                self.binary = binary.to_owned();
            }
            return;
        };
        if rest.ends_with(" test") || rest.ends_with(" tests") {
            self.started += 1;
            self.note_crash();
            self.running = Some(self.binary.clone());
        }
    }

    /// With one thread, the name of a test comes when it begins. What it prints then separates that from its result.
    fn joined(&mut self, line: &str) -> Option<String> {
        if let Some((name, _)) = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... ")) {
            self.newest = name.to_owned();
        }
        (line.starts_with("ok <") || line.starts_with("FAILED <"))
            .then(|| format!("test {} ... {line}", self.newest))
    }

    /// Records the time at the end of `test a ... ok <1.5s>`.
    fn without_time<'a>(&mut self, line: &'a str) -> &'a str {
        let timed = || {
            let (result, seconds) = line.strip_suffix("s>")?.rsplit_once(" <")?;
            Some((result, result.strip_prefix("test ")?.split_once(" ... ")?.0, seconds.parse().ok()?))
        };
        let Some((result, test, seconds)) = timed() else { return line };
        self.times.push((test.to_owned(), seconds));
        result
    }

    /// How many seconds each test took.
    pub(crate) fn times(&self) -> &[(String, f64)] {
        &self.times
    }

    fn note_left_out(&mut self, reason: &str) {
        match &self.section {
            Section::Successes { test: Some(test) } => {
                self.left_out.push(format!("{}: {reason}", self.full_name(test)));
                self.left_out_tests.insert((self.started, test.clone()));
            }
            _ => self.left_out.push(reason.to_owned()),
        }
    }

    /// Parses `ok. 3 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s`.
    fn verdict(&mut self, verdict: &str) {
        self.running = None;
        let counts = verdict.split_once(". ").map_or("", |(_, counts)| counts);
        for count in counts.split("; ") {
            match count.split_once(' ') {
                Some((number, "passed")) => self.passed += number.parse().unwrap_or(0),
                Some((number, "ignored")) => self.ignored += number.parse().unwrap_or(0),
                _ => {}
            }
        }
    }

    fn full_name(&self, test: &str) -> String {
        if self.binary.is_empty() { test.to_owned() } else { format!("{} {test}", self.binary) }
    }

    /// The number of tests that passed, without those that could not run.
    pub(crate) fn passed(&self) -> u64 {
        self.passed.saturating_sub(self.left_out_tests.len() as u64)
    }

    /// The number of tests that did not run, or only in part.
    pub(crate) fn skipped(&self) -> u64 {
        self.ignored + self.left_out_tests.len() as u64
    }

    /// What was left out, with the reasons.
    pub(crate) fn left_out(&self) -> &[String] {
        &self.left_out
    }

    /// Records a test program that ended without a result.
    fn note_crash(&mut self) {
        if let Some(binary) = self.running.take() {
            self.failures.push(format!("{binary} ended without a result (see above)"));
        }
    }

    /// The names of failures, after the last line: tests, and test programs that ended without a result.
    pub(crate) fn failures(&mut self) -> Vec<String> {
        self.note_crash();
        std::mem::take(&mut self.failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(output: &str) -> (TestOutput, String) {
        let mut counted = TestOutput::of("one");
        let mut shown = String::new();
        for line in output.lines() {
            if counted.line(line) {
                shown.push_str(line);
                shown.push('\n');
            }
        }
        (counted, shown)
    }

    const TWO_BINARIES: &str = "\
running 3 tests
test a ... ok
test b ... ok <12.500s>
test c ... ignored, slow

successes:

---- a stdout ----
chatter
LEFT OUT: no tmpfs here
LEFT OUT: and no root


successes:
    a
    b

test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s

   Doc-tests two

running 2 tests
test a ... ok
test x::broken ... FAILED <0.001s>

successes:

successes:
    a

failures:

---- x::broken stdout ----
noise
thread 'x::broken' panicked at x.rs:1:1:
assertion failed

failures:
    x::broken

test result: FAILED. 1 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s
";

    #[test]
    fn counts_are_summed_and_a_test_that_left_itself_out_is_not_passed() {
        let (mut counted, _) = read(TWO_BINARIES);
        assert_eq!(counted.passed(), 2, "b of the first binary, a of the second");
        assert_eq!(counted.skipped(), 2, "a of the first binary and the ignored one");
        let failure = "two x::broken\n    thread 'x::broken' panicked at x.rs:1:1:\n    assertion failed";
        assert_eq!(counted.failures(), [failure]);
        assert_eq!(counted.left_out(), ["one c: slow", "one a: no tmpfs here", "one a: and no root"]);
    }

    #[test]
    fn the_time_of_each_test_is_kept() {
        assert_eq!(read(TWO_BINARIES).0.times(), [("b".to_owned(), 12.5), ("x::broken".to_owned(), 0.001)]);
    }

    #[test]
    fn a_result_may_come_lines_after_its_name() {
        let (mut counted, _) = read("test a ... noise\nmore\nok <2.0s>\ntest b ... noise\nFAILED <3.0s>\n");
        assert_eq!(counted.times(), [("a".to_owned(), 2.0), ("b".to_owned(), 3.0)]);
        assert_eq!(counted.failures(), ["one b"]);
    }

    #[test]
    fn chatter_of_passing_tests_is_hidden_and_that_of_failing_ones_is_shown() {
        let (_, shown) = read(TWO_BINARIES);
        assert!(!shown.contains("chatter"), "{shown}");
        assert!(!shown.contains("successes:"), "{shown}");
        assert!(shown.contains("assertion failed"), "{shown}");
        assert!(shown.contains("test b ... ok"), "{shown}");
    }

    #[test]
    fn a_binary_without_a_verdict_is_a_failure() {
        let output = "   Doc-tests one\nrunning 2 tests\ntest a ... ok\n   Doc-tests two\nrunning 1 test\n";
        let (mut counted, _) = read(output);
        let why = "ended without a result (see above)";
        assert_eq!(counted.failures(), [format!("one {why}"), format!("two {why}")]);
        assert_eq!(counted.passed(), 0);
    }
}
