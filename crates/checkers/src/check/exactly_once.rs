//! Checks that each acknowledged increment is in its counter exactly once.
//!
//! Linearizability implies this, too. But this check works for histories of any length without a search, and
//! says which increments are missing or doubled, and by how much. That part needs counters whose increments
//! are all positive; for others, only the final total is checked.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Report;
use crate::history::{Answer, Call, History, Operation, Outcome};

/// Checks the counters of a history against their final values, which must be read when no operation is under
/// way any more, not even one with unknown outcome that could still arrive. A counter that was never created
/// has no final value.
///
/// Every counter in the history needs its final value, unless none of its increments was acknowledged.
pub fn check(history: &History, finals: &BTreeMap<Arc<str>, i64>) -> Report {
    let mut report = Report::new("increments exactly once");
    for (key, operations) in history.by_key() {
        let increments = Increments::of(&operations);
        report.checked += increments.count;
        if increments.count == 0 {
            continue;
        }
        let mut findings = Vec::new();
        increments.check_final(finals.get(key).copied(), &mut findings);
        if increments.only_grows {
            increments.check_values(finals.get(key).copied(), &mut findings);
            check_clients(&operations, &mut findings);
        }
        for finding in findings {
            report.anomaly(|| format!("{key}: {finding}"));
        }
    }
    report
}

/// The increments of one counter.
struct Increments<'a> {
    count: u64,
    only_grows: bool,
    /// Acknowledged increments with the values before and after, sorted by the latter.
    acknowledged: Vec<Step<'a>>,
    /// The sums of positive and of negative increments with unknown outcome.
    unknown: (i128, i128),
}

/// An acknowledged increment, which changed the counter from one value to another.
#[derive(Clone, Copy)]
struct Step<'a> {
    before: i128,
    after: i128,
    operation: &'a Operation,
}

impl<'a> Increments<'a> {
    fn of(operations: &[&'a Operation]) -> Self {
        let mut increments = Self { count: 0, only_grows: true, acknowledged: Vec::new(), unknown: (0, 0) };
        for operation in operations {
            if let Call::Add { delta } = operation.call {
                increments.add(operation, delta.into());
            }
        }
        increments.acknowledged.sort_by_key(|step| step.after);
        increments
    }

    fn add(&mut self, operation: &'a Operation, delta: i128) {
        self.count += 1;
        match &operation.outcome {
            Outcome::Answered(Answer::Value { value }) => {
                let after = i128::from(*value);
                self.acknowledged.push(Step { before: after - delta, after, operation });
            }
            Outcome::Unknown { .. } if delta > 0 => self.unknown.0 += delta,
            Outcome::Unknown { .. } => self.unknown.1 += delta,
            Outcome::Answered(_) | Outcome::NotDone { .. } => return,
        }
        self.only_grows &= delta > 0;
    }

    fn check_final(&self, found: Option<i64>, findings: &mut Vec<String>) {
        let sum: i128 = self.acknowledged.iter().map(|step| step.after - step.before).sum();
        let least = sum + self.unknown.1;
        let most = sum + self.unknown.0;
        let unknown = if self.unknown == (0, 0) {
            "nothing else can have been added".to_owned()
        } else {
            format!("what else may have been added is between {} and {}", self.unknown.1, self.unknown.0)
        };
        let Some(found) = found.map(i128::from) else {
            if !self.acknowledged.is_empty() {
                findings.push(format!(
                    "increments of {sum} in total were acknowledged, but it has no final value"
                ));
            }
            return;
        };
        let acknowledged =
            format!("its final value is {found}; increments of {sum} in total were acknowledged, {unknown}");
        if found < least {
            findings.push(format!("{} was lost: {acknowledged}", least - found));
        } else if found > most {
            findings.push(format!("{} was added too often: {acknowledged}", found - most));
        }
    }

    /// Each acknowledged increment covers its own range of values between 0 and the final value. The gaps
    /// between these ranges must come from increments with unknown outcome.
    fn check_values(&self, found: Option<i64>, findings: &mut Vec<String>) {
        let mut left = self.unknown.0;
        let mut last: Option<Step<'_>> = None;
        for step in &self.acknowledged {
            let reached = last.map_or(0, |last| last.after);
            if step.before < reached {
                findings.push(match last {
                    Some(last) => format!(
                        "one of two was lost, because both answers said that they led to {}:\n    {}\n    {}",
                        step.after.min(last.after),
                        last.operation,
                        step.operation
                    ),
                    None => format!("it was below 0 before this:\n    {}", step.operation),
                });
            } else if step.before - reached > left {
                let between = step.before - reached;
                findings.push(format!(
                    "{} was added twice, or without a client: it went from {reached} to {} by {left} at most before this:\n    {}",
                    between - left, step.before, step.operation
                ));
                left = 0;
            } else {
                left -= step.before - reached;
            }
            if found.is_some_and(|found| step.after > found.into()) {
                findings.push(format!(
                    "it was more than its final value {} once:\n    {}",
                    found.unwrap_or_default(),
                    step.operation
                ));
            }
            last = Some(*step);
        }
    }
}

/// The values that one client gets, in calls that follow each other, never decrease.
fn check_clients(operations: &[&Operation], findings: &mut Vec<String>) {
    let mut clients: BTreeMap<u32, Vec<(&Operation, i64)>> = BTreeMap::new();
    for operation in operations {
        if let Outcome::Answered(Answer::Value { value }) = operation.outcome {
            clients.entry(operation.client).or_default().push((operation, value));
        }
    }
    for told in clients.into_values() {
        check_client(told, findings);
    }
}

fn check_client(mut told: Vec<(&Operation, i64)>, findings: &mut Vec<String>) {
    told.sort_by_key(|(operation, _)| operation.invoked);
    let mut by_return = told.clone();
    by_return.sort_by_key(|(operation, _)| operation.returned.unwrap_or(u64::MAX));
    let mut returned = by_return.into_iter().peekable();
    let mut highest: Option<(&Operation, i64)> = None;
    for (operation, value) in told {
        // A client may have several calls under way; only answers before the beginning of this call count.
        while let Some(before) =
            returned.next_if(|(before, _)| before.returned.is_some_and(|end| end < operation.invoked))
        {
            highest = highest.filter(|(_, highest)| *highest >= before.1).or(Some(before));
        }
        if let Some((before, highest)) = highest
            && value < highest + i64::from(!operation.call.only_reads())
        {
            findings.push(format!("a client saw it decrease:\n    {before}\n    {operation}"));
        }
    }
}
