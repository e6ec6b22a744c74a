//! What `cargo xtask test` prints at its end.

use std::time::Duration;

use super::step::{Outcome, Step};

/// The summary names each test that takes more seconds than this.
const SLOW_SECONDS: f64 = 10.0;

/// The last line counts what passed, failed and was left out.
pub(super) fn text(steps: &[Step], took: Duration) -> String {
    let mut lines = vec!["\n==> summary".to_owned()];
    let line = |name: &str, counts: &str, took: Duration| {
        format!("{name:<24} {counts:<36} {:>6.1} s", took.as_secs_f64())
    };
    for Step { name, outcome, took } in steps {
        let Outcome { passed, failures, skipped, .. } = outcome;
        lines.push(line(
            name,
            &format!("{passed} passed, {} failed, {skipped} left out", failures.len()),
            *took,
        ));
    }
    lines.push(line("all steps", "", took));
    let slow = tests_by_time(steps).into_iter().take_while(|(seconds, ..)| *seconds > SLOW_SECONDS);
    let slow = slow.map(|(seconds, step, test)| format!("{seconds:>5.1} s  {step} {test}")).collect();
    let each = |pick: fn(&Outcome) -> &[String]| {
        steps.iter().flat_map(|step| pick(&step.outcome)).cloned().collect()
    };
    let lists: [(&str, Vec<String>); 3] = [
        (&format!("Tests over {SLOW_SECONDS} s"), slow),
        ("Left out", each(|outcome| &outcome.left_out)),
        ("Failed", each(|outcome| &outcome.failures)),
    ];
    for (title, list) in lists.iter().filter(|(_, list)| !list.is_empty()) {
        lines.push(format!("\n{title}:"));
        lines.extend(list.iter().map(|one| format!("  {one}")));
    }
    let sum = |count: fn(&Outcome) -> u64| steps.iter().map(|step| count(&step.outcome)).sum::<u64>();
    let passed = sum(|it| it.passed);
    let failed = sum(|it| it.failures.len() as u64);
    let skipped = sum(|it| it.skipped);
    lines.push(format!("\n{passed} passed, {failed} failed, {skipped} skipped"));
    lines.join("\n")
}

/// A line for each step and for each test, with seconds, step and test between tabs.
pub(super) fn times(steps: &[Step]) -> String {
    let whole = steps.iter().map(|step| (step.took.as_secs_f64(), step.name.as_str(), ""));
    whole
        .chain(tests_by_time(steps))
        .map(|(seconds, step, test)| format!("{seconds:.3}\t{step}\t{test}\n"))
        .collect()
}

/// The slowest test comes first.
fn tests_by_time(steps: &[Step]) -> Vec<(f64, &str, &str)> {
    let mut tests = Vec::new();
    for Step { name, outcome, .. } in steps {
        tests.extend(outcome.times.iter().map(|(test, seconds)| (*seconds, name.as_str(), test.as_str())));
    }
    tests.sort_by(|one, other| other.0.total_cmp(&one.0));
    tests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_has_its_time_and_slow_tests_are_named() {
        let times = [("brisk", 9.9), ("slow", 10.1), ("slowest", 31.0)]
            .map(|(test, seconds)| (test.to_owned(), seconds));
        let outcome = Outcome { passed: 3, times: times.into(), ..Outcome::default() };
        let steps = [Step { name: "cell/it".to_owned(), outcome, took: Duration::from_secs(42) }];
        let summary = text(&steps, Duration::from_secs(50));
        assert!(
            summary.lines().any(|line| line.starts_with("cell/it") && line.ends_with(" 42.0 s")),
            "{summary}"
        );
        let end = "\nTests over 10 s:\n   31.0 s  cell/it slowest\n   10.1 s  cell/it slow\n\n3 passed, 0 failed, 0 skipped";
        assert!(summary.ends_with(end), "{summary}");
        assert!(super::times(&steps).ends_with("9.900\tcell/it\tbrisk\n"));
    }
}
