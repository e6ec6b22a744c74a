//! Each answer is that of the model at its revision, revisions follow real time, and each has one cause.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Model, brief};
use super::records::{Call, Change, Outcome, Records, Reply, Revision, Step};
use crate::check::Report;
use crate::history::Seconds;

pub(super) fn check(records: &Records, model: &Model) -> Report {
    let mut report = Report::new("calls of the keyspace are linearizable");
    let mut checker = Checker::new(records, model);
    for call in &records.calls {
        report.checked += 1;
        if let Err(finding) = checker.check_outcome(call) {
            report.anomaly(|| format!("{} {finding}", describe(call)));
        }
    }
    let is_of_recipes =
        |revision: &Revision| revision.changes.iter().all(|change| change.key.starts_with(super::RECIPES));
    for (number, revision) in records
        .revisions
        .iter()
        .filter(|(_, revision)| revision.changes.is_empty() || !is_of_recipes(revision))
    {
        if let Err(finding) = checker.find_cause(*number, revision) {
            report.anomaly(|| format!("revision {number} of the keyspace {finding}"));
        }
    }
    report
}

struct Checker<'a> {
    records: &'a Records,
    model: &'a Model,
    /// The newest revision that any answer had shown by each time.
    shown: BTreeMap<u64, i64>,
    /// The revisions that acknowledged calls have made.
    acknowledged: BTreeSet<i64>,
    /// The places of the calls without an answer that have made a revision.
    spent: BTreeSet<usize>,
}

impl<'a> Checker<'a> {
    fn new(records: &'a Records, model: &'a Model) -> Self {
        let answers = records.calls.iter().filter_map(|call| match &call.outcome {
            Outcome::Answered(reply) => Some((call.returned, reply.revision)),
            _ => None,
        });
        let mut shown = BTreeMap::new();
        let mut newest = 1;
        for (returned, revision) in answers.collect::<BTreeSet<_>>() {
            newest = newest.max(revision);
            shown.insert(returned, newest);
        }
        Self { records, model, shown, acknowledged: BTreeSet::new(), spent: BTreeSet::new() }
    }

    /// The oldest revision at which a call may take place.
    fn floor(&self, call: &Call) -> i64 {
        let before = self.shown.range(..call.invoked).next_back();
        before.filter(|_| !call.request.serializable).map_or(1, |(_, revision)| *revision)
    }

    fn check_outcome(&mut self, call: &Call) -> Result<(), String> {
        let mut past = past_reads(call.request.steps());
        let justified = match &call.outcome {
            Outcome::Answered(reply) => return self.check_reply(call, reply),
            Outcome::Compacted => past.any(|read| read < self.records.compacted_at_most(call.returned)),
            Outcome::FutureRevision => past.any(|read| read > self.floor(call)),
            Outcome::Refused | Outcome::Unknown => true,
        };
        if justified { Ok(()) } else { Err(format!("was refused without a reason: {:?}", call.outcome)) }
    }

    fn check_reply(&mut self, call: &Call, reply: &Reply) -> Result<(), String> {
        let steps = call.request.branch(reply.succeeded);
        let wrote = steps.iter().zip(&reply.found).any(|(step, found)| match step {
            Step::Read(..) => false,
            Step::Put { .. } => true,
            Step::Delete(_) => !found.is_empty(),
        });
        let revision = reply.revision;
        let floor = self.floor(call);
        let before = revision - i64::from(wrote);
        if wrote && !self.acknowledged.insert(revision) {
            return Err(format!("was told that it made revision {revision}, and so was another call"));
        }
        if before < floor {
            return Err(format!(
                "found revision {before} after an answer had shown {floor}: the revision fell"
            ));
        }
        let Some((expected, changes)) = self.model.run(&call.request, before) else {
            return Err(format!("was answered at revision {before}, where it is impossible"));
        };
        if *reply != expected {
            return Err(format!("got {} instead of {}", brief(reply), brief(&expected)));
        }
        let made = self.records.revisions.get(&revision).map(|it| &it.changes);
        if wrote && made != Some(&changes) {
            return Err(format!("was acknowledged, but is lost: revision {revision} has {}", brief(&made)));
        }
        let compacted = self.records.compacted_at_least(call.invoked);
        match past_reads(steps.iter()).find(|read| *read < compacted && !call.request.serializable) {
            Some(read) => Err(format!("read revision {read} after the compaction at {compacted}")),
            None => Ok(()),
        }
    }

    /// Finds what made a revision, if no call was told that it did.
    fn find_cause(&mut self, number: i64, Revision { seen, changes }: &Revision) -> Result<(), String> {
        if !self.model.has(number - 1) {
            return Err("follows a gap".to_owned());
        }
        if self.acknowledged.contains(&number) || self.model.ends_lease(changes, number - 1) {
            return Ok(());
        }
        let fits = |call: &Call| {
            call.invoked <= *seen
                && changes.iter().all(|change| call.request.steps().any(|step| may_make(step, change)))
                && self.model.run(&call.request, number - 1).is_some_and(|(_, made)| made == *changes)
        };
        let mut finding = format!("was made by no call: {}", brief(changes));
        for (place, call) in self.records.calls.iter().enumerate().filter(|(_, call)| fits(call)) {
            let Some(objection) = self.objection(place, call, number) else {
                // Only a value tells which call it was. Several calls may ask for the same deletion.
                let is_identified = |step: &Step| matches!(step, Step::Put { value: Some(_), .. });
                let has_put = changes.iter().any(|change| change.put.is_some());
                self.spent.extend((has_put && call.request.steps().any(is_identified)).then_some(place));
                return Ok(());
            };
            finding = format!("was made by {}, {objection}", describe(call));
        }
        Err(finding)
    }

    /// Why a call must not have made this revision.
    fn objection(&self, place: usize, call: &Call, revision: i64) -> Option<&'static str> {
        match call.outcome {
            _ if revision <= self.floor(call) => Some("which began when that revision existed already"),
            _ if call.invoked < self.records.copied_until => None,
            Outcome::Answered(_) => Some("which was done twice"),
            _ if self.spent.contains(&place) => Some("which was done twice"),
            Outcome::Unknown => None,
            _ if call.invoked < self.records.doubted_until => None,
            _ => Some("which was certainly not done"),
        }
    }
}

/// A quick test that spares most calls a run of the model.
fn may_make(step: &Step, change: &Change) -> bool {
    match (step, &change.put) {
        (Step::Put { key, value, .. }, Some((put, _))) => {
            *key == change.key && value.as_ref().is_none_or(|value| value == put)
        }
        (Step::Delete(range), None) => range.contains(&change.key),
        _ => false,
    }
}

fn past_reads<'a>(steps: impl Iterator<Item = &'a Step>) -> impl Iterator<Item = i64> {
    steps.filter_map(|step| match step {
        Step::Read(_, revision @ 1..) => Some(*revision),
        _ => None,
    })
}

fn describe(call: &Call) -> String {
    format!("the call at {} s of {}", Seconds(call.invoked), brief(&call.request))
}
