//! Explains where a history stops being linearizable, with as few operations as possible.
//!
//! Operations that returned after a time T count as optional, with their answers. If there is an order for
//! some T, there is one for every earlier T: the same, up to the last operation that returned by then. So
//! there is a first return that no order explains, and bisection finds it. The text shows that operation, the
//! end of an order that explains everything before it, and the operations that were under way.

use std::fmt::Write;

use super::search::{Interval, Model, OutOfSteps, Search};
use crate::history::{Answer, Call, Operation, Outcome};

/// How many steps of the order are shown before the first operation that was under way: they explain the
/// state.
const STEPS_BEFORE: usize = 3;

/// Maximum number of operations of each kind in the text.
const MOST_SHOWN: usize = 24;

/// Describes the first answer that no order explains, in several lines. There must be such an answer.
pub(super) fn violation<M: Model>(
    model: &M,
    operations: &[&Operation],
    intervals: &[Interval],
    steps: u64,
) -> String {
    let mut returns: Vec<u64> = intervals.iter().filter_map(|interval| interval.returned).collect();
    returns.sort_unstable();
    returns.dedup();
    let unexplained = first_unexplained(model, intervals, &returns, steps);
    let until = returns[unexplained];
    let before = unexplained.checked_sub(1).map(|place| returns[place]);
    let culprits: Vec<usize> = intervals
        .iter()
        .filter(|interval| interval.returned == Some(until))
        .map(|interval| interval.number)
        .collect();
    let explained = Search::new(model, &until_only(intervals, before)).run(steps);
    Window { model, operations, intervals, culprits, until, order: explained.ok().flatten() }.text()
}

/// The index of the first return up to which there is no order. If the steps are not sufficient, a later one
/// is found.
fn first_unexplained<M: Model>(model: &M, intervals: &[Interval], returns: &[u64], steps: u64) -> usize {
    let mut explained = 0;
    let mut unexplained = returns.len() - 1;
    while explained < unexplained {
        let middle = usize::midpoint(explained, unexplained);
        match Search::new(model, &until_only(intervals, Some(returns[middle]))).run(steps) {
            Ok(None) => unexplained = middle,
            Ok(Some(_)) | Err(OutOfSteps) => explained = middle + 1,
        }
    }
    unexplained
}

/// The operations that were called until a time; those that returned later are optional. `None`: before all
/// operations.
fn until_only(intervals: &[Interval], until: Option<u64>) -> Vec<Interval> {
    let until_then = intervals.iter().filter(|interval| until.is_some_and(|until| interval.invoked <= until));
    let mut kept: Vec<Interval> = until_then.cloned().collect();
    for interval in &mut kept {
        interval.returned = interval.returned.filter(|returned| Some(*returned) <= until);
    }
    kept
}

struct Window<'a, M> {
    model: &'a M,
    operations: &'a [&'a Operation],
    /// The operations, by number.
    intervals: &'a [Interval],
    /// The operations that returned at that time; nearly always one.
    culprits: Vec<usize>,
    until: u64,
    /// An order of everything before, if one was found.
    order: Option<Vec<usize>>,
}

impl<M: Model> Window<'_, M> {
    fn text(&self) -> String {
        let culprit = self.operations[self.culprits[0]];
        let mut text = format!("no order explains the answer to client {}:", culprit.client);
        for number in &self.culprits {
            let _ = write!(text, "\n    {}", self.operations[*number]);
            text.extend(origin(self.operations, self.operations[*number]));
        }
        let opened = culprit.invoked;
        match &self.order {
            Some(order) => self.tell_order(&mut text, order, opened),
            None => text.push_str("\n  finding an order for the state before it took too many steps"),
        }
        let shown = self.order.as_deref().unwrap_or_default();
        let beside = |number: &usize| !shown.contains(number) && !self.culprits.contains(number);
        let of = |interval: &&Interval| interval.invoked <= self.until && beside(&interval.number);
        let (unknown, under_way): (Vec<_>, Vec<_>) =
            self.intervals.iter().filter(of).partition(|interval| interval.answer.is_none());
        let under_way: Vec<_> =
            under_way.into_iter().filter(|interval| interval.returned >= Some(opened)).collect();
        self.tell(
            &mut text,
            "and these, which were under way then, do not help in any position:",
            &under_way,
        );
        self.tell(&mut text, "nor do these, whose outcome is unknown:", &unknown);
        text
    }

    fn tell_order(&self, text: &mut String, order: &[usize], opened: u64) {
        let overlaps = |number: &usize| self.operations[*number].returned.is_some_and(|end| end >= opened);
        let opens = order.iter().position(overlaps).unwrap_or(order.len());
        // One slow operation may have begun long before; the end matters.
        let first = opens.saturating_sub(STEPS_BEFORE).max(order.len().saturating_sub(MOST_SHOWN));
        text.push_str("\n  this order explains the earlier answers, with the state after each:");
        if first > 0 {
            let _ = write!(text, "\n    … {first} earlier");
        }
        let mut state = self.model.initial();
        for (place, number) in order.iter().enumerate() {
            let interval = self.intervals.binary_search_by_key(number, |interval| interval.number).ok();
            let after = interval.and_then(|interval| {
                let Interval { call, answer, .. } = &self.intervals[interval];
                self.model.step(&state, call, answer.as_ref())
            });
            state = after.unwrap_or(state);
            if place >= first {
                let _ =
                    write!(text, "\n    {}   ⇒ {}", self.operations[*number], self.model.describe(&state));
            }
        }
        if order.is_empty() {
            let _ = write!(text, "\n    nothing yet   ⇒ {}", self.model.describe(&state));
        }
    }

    fn tell(&self, text: &mut String, what: &str, intervals: &[&Interval]) {
        if intervals.is_empty() {
            return;
        }
        let _ = write!(text, "\n  {what}");
        for interval in intervals.iter().take(MOST_SHOWN) {
            let _ = write!(text, "\n    {}", self.operations[interval.number]);
        }
        if intervals.len() > MOST_SHOWN {
            let _ = write!(text, "\n    … {} more", intervals.len() - MOST_SHOWN);
        }
    }
}

/// Where the contents in an answer come from.
fn origin(operations: &[&Operation], told: &Operation) -> Option<String> {
    let Outcome::Answered(Answer::Contents { contents, .. }) = &told.outcome else {
        return None;
    };
    let wrote = |operation: &&&Operation| matches!(&operation.call, Call::Set { contents: set, .. } if set == contents);
    Some(match operations.iter().find(wrote) {
        Some(write) => format!("\n      (which was written by: {write})"),
        None => "\n      (which no client ever wrote)".to_owned(),
    })
}
