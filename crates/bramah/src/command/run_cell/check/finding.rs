//! What a check has found, and how it is shown.

use std::time::Duration;

use serde_json::{Value, json};

/// Whether a finding needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Pass,
    /// The replica works, but something may go wrong later, or could not be found out.
    Warn,
    /// The replica does not start or cannot do its part in the cell.
    Fail,
}

impl Verdict {
    fn name(self) -> &'static str {
        match self {
            Verdict::Pass => "PASS",
            Verdict::Warn => "WARN",
            Verdict::Fail => "FAIL",
        }
    }
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    /// The name of the check, which is the same on every machine.
    pub(super) check: &'static str,
    pub(super) verdict: Verdict,
    pub(super) found: String,
    /// What to do about it; empty: nothing.
    pub(super) advice: String,
}

impl Finding {
    pub(super) fn pass(check: &'static str, found: impl Into<String>) -> Self {
        Self { check, verdict: Verdict::Pass, found: found.into(), advice: String::new() }
    }

    pub(super) fn warn(check: &'static str, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { check, verdict: Verdict::Warn, found: found.into(), advice: advice.into() }
    }

    pub(super) fn fail(check: &'static str, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { check, verdict: Verdict::Fail, found: found.into(), advice: advice.into() }
    }
}

/// A line for each finding, one below it for the advice, and a last one that counts them.
pub(super) fn text(findings: &[Finding]) -> String {
    let mut lines = Vec::new();
    for finding in findings {
        lines.push(format!("{}  {}: {}", finding.verdict.name(), finding.check, finding.found));
        lines.extend(finding.advice.lines().map(|line| format!("      {line}")));
    }
    let [passed, warnings, failed] = counts(findings);
    lines.push(format!("{passed} passed, {warnings} with a warning, {failed} failed"));
    lines.join("\n")
}

pub(super) fn as_json(findings: &[Finding]) -> Value {
    let [passed, warnings, failed] = counts(findings);
    let findings: Vec<Value> = findings
        .iter()
        .map(|finding| {
            json!({
                "check": finding.check,
                "verdict": finding.verdict.name(),
                "found": finding.found,
                "advice": (!finding.advice.is_empty()).then_some(&finding.advice),
            })
        })
        .collect();
    json!({ "passed": passed, "warnings": warnings, "failed": failed, "findings": findings })
}

fn counts(findings: &[Finding]) -> [usize; 3] {
    [Verdict::Pass, Verdict::Warn, Verdict::Fail]
        .map(|verdict| findings.iter().filter(|finding| finding.verdict == verdict).count())
}

/// A short time in readable form.
pub(super) fn time(time: Duration) -> String {
    let milliseconds = time.as_secs_f64() * 1e3;
    match time.as_secs() {
        0 if milliseconds < 10.0 => format!("{milliseconds:.2} ms"),
        0 => format!("{milliseconds:.0} ms"),
        _ => format!("{:.1} s", time.as_secs_f64()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_finding_has_a_line_and_its_advice_another() {
        let findings =
            [Finding::pass("disk", "fast"), Finding::fail("ports", "in use", "stop the other program")];
        assert_eq!(
            text(&findings),
            "PASS  disk: fast\nFAIL  ports: in use\n      stop the other program\n1 passed, 0 with a warning, 1 failed"
        );
        let json = as_json(&findings);
        assert_eq!((&json["failed"], &json["findings"][0]["advice"]), (&json!(1), &Value::Null));
        assert_eq!(json["findings"][1]["verdict"], "FAIL");
    }

    #[test]
    fn times_have_a_fitting_unit() {
        let times = [250, 12_400, 12_000_000].map(|microseconds| time(Duration::from_micros(microseconds)));
        assert_eq!(times, ["0.25 ms", "12 ms", "12.0 s"]);
    }
}
