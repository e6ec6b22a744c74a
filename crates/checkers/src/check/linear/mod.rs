//! Checks linearizability: whether there is one order of all operations, each at some time between its call
//! and its answer, in which a file or counter without replicas would have given these answers (Herlihy and
//! Wing, 1990).
//!
//! A history is linearizable if and only if the part for each key is (Herlihy and Wing, §3.2), so each key is
//! checked separately. The search is that of Wing and Gong (1993), and remembers unsuccessful positions as
//! Lowe proposed ("Testing for linearizability", 2017); see [`search`]. The result is exact: a violation is
//! only reported if every order was excluded. If the allowed steps are not sufficient, the result is
//! *undecided*.
//!
//! The outcome of an operation decides whether it is in the order:
//!
//! | outcome | the order |
//! |---|---|
//! | answered | has it, between its call and its return, with just this answer |
//! | not done | doesn't have it |
//! | unknown | may have it, at any time after its call |

mod search;
mod models;
mod explain;

use std::collections::HashSet;

use super::Report;
use crate::history::{Answer, Call, Contents, History, Operation, Outcome};

pub use models::{Counter, File};
pub use search::{Interval, Model, OutOfSteps, Search};

/// Steps for one key that are sufficient for a minute of a storm. At worst, they take some seconds, and some
/// hundred megabytes.
pub const STEPS: u64 = 5_000_000;

/// The result for one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is an order: this one, as indexes of the given operations. Operations with unknown outcome are
    /// left out unless it needs them.
    Linearizable(Vec<usize>),
    /// There is no order. [`explain_key`] says where it fails.
    Violation,
    /// The allowed steps were not sufficient for a result.
    Undecided,
}

/// Checks every key of a history, with at most `steps` for each.
pub fn check(history: &History, steps: u64) -> Report {
    let mut report = Report::new("linearizability of each key");
    for (key, operations) in history.by_key() {
        report.checked += operations.len() as u64;
        match check_key(&operations, steps) {
            Verdict::Linearizable(_) => {}
            Verdict::Violation => {
                report.anomaly(|| format!("{key} is not linearizable: {}", explain_key(&operations, steps)))
            }
            Verdict::Undecided => report.undecided.push(format!(
                "{key}: {steps} steps were not sufficient to find out whether its {} operations have an order; shorten the run, or use more keys",
                operations.len()
            )),
        }
    }
    report
}

/// Checks the operations on one key, with at most `steps`.
#[must_use]
pub fn check_key(operations: &[&Operation], steps: u64) -> Verdict {
    let intervals = intervals(operations);
    let found = match kind(operations) {
        Kind::File => Search::new(&File::of(&intervals), &intervals).run(steps),
        Kind::Counter => Search::new(&Counter::of(&intervals), &intervals).run(steps),
        Kind::Both => Ok(None),
    };
    match found {
        Ok(Some(order)) => Verdict::Linearizable(order),
        Ok(None) => Verdict::Violation,
        Err(OutOfSteps) => Verdict::Undecided,
    }
}

/// Explains in several lines where the operations on one key, which are not linearizable, stop having an
/// order. The number of searches, each with at most `steps`, is about the number of binary digits in the
/// number of operations.
#[must_use]
pub fn explain_key(operations: &[&Operation], steps: u64) -> String {
    let intervals = intervals(operations);
    match kind(operations) {
        Kind::File => explain::violation(&File::of(&intervals), operations, &intervals, steps),
        Kind::Counter => explain::violation(&Counter::of(&intervals), operations, &intervals, steps),
        Kind::Both => {
            "the history contains it as a file and as a counter; the workload must not do that".to_owned()
        }
    }
}

enum Kind {
    File,
    Counter,
    Both,
}

fn kind(operations: &[&Operation]) -> Kind {
    match operations.iter().filter(|operation| operation.call.of_counter()).count() {
        0 => Kind::File,
        counters if counters == operations.len() => Kind::Counter,
        _ => Kind::Both,
    }
}

/// The operations that can be in an order, numbered as given.
fn intervals(operations: &[&Operation]) -> Vec<Interval> {
    let read = contents_read(operations);
    let numbered = operations.iter().enumerate();
    numbered.filter_map(|(number, operation)| interval(number, operation, &read)).collect()
}

fn interval(number: usize, operation: &Operation, read: &HashSet<&Contents>) -> Option<Interval> {
    let (returned, answer) = match &operation.outcome {
        Outcome::Answered(answer) => (Some(operation.returned.unwrap_or(u64::MAX)), Some(answer.clone())),
        Outcome::Unknown { .. } if !operation.call.only_reads() => (None, None),
        Outcome::Unknown { .. } | Outcome::NotDone { .. } => return None,
    };
    let call = match &operation.call {
        // Contents that were never read cannot be distinguished. Treating them as equal reduces the number of
        // positions very much.
        Call::Set { contents, if_generation } if !read.contains(contents) => {
            Call::Set { contents: Contents::never_read(), if_generation: *if_generation }
        }
        call => call.clone(),
    };
    Some(Interval { invoked: operation.invoked, returned, call, answer, number })
}

fn contents_read<'a>(operations: &[&'a Operation]) -> HashSet<&'a Contents> {
    let read = operations.iter().filter_map(|operation| match &operation.outcome {
        Outcome::Answered(Answer::Contents { contents, .. }) => Some(contents),
        _ => None,
    });
    read.collect()
}
