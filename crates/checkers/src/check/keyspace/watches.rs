//! A watch gets exactly the events of the model from its start on, in whole revisions, and no progress ahead of them.

use std::ops::RangeInclusive;

use bramah_etcd::pb::Event;
use bramah_etcd::pb::event::EventType;

use super::model::{Model, brief};
use super::records::{Message, Records, WatchOptions};
use crate::check::Report;
use crate::history::Seconds;

pub(super) fn check(records: &Records, model: &Model) -> Report {
    let mut report = Report::new("watches of the keyspace are complete");
    for watch in &records.watches {
        let WatchOptions { range, start, .. } = &watch.options;
        let mut checker = Checker { records, model, options: &watch.options, next: *start };
        for (at, message) in &watch.messages {
            report.checked += 1;
            if let Err(finding) = checker.take(*at, message) {
                let replica = &watch.replica;
                let at = Seconds(*at);
                report.anomaly(|| {
                    format!("at {at} s, a watch of {range:?} from {start} at {replica} {finding}")
                });
                break;
            }
        }
    }
    report
}

struct Checker<'a> {
    records: &'a Records,
    model: &'a Model,
    options: &'a WatchOptions,
    /// The first revision of which the watch has not been told.
    next: i64,
}

impl Checker<'_> {
    fn take(&mut self, at: u64, message: &Message) -> Result<(), String> {
        let compacted = self.records.compacted_at_most(at);
        match *message {
            Message::Events(ref events) => self.take_events(events, compacted),
            Message::Progress(revision) => self.take_progress(revision),
            Message::Compacted(revision) if self.next < revision && revision <= compacted => Ok(()),
            Message::Compacted(revision) => {
                Err(format!("was ended at {} by a compaction at {revision}, without need", self.next))
            }
        }
    }

    fn take_events(&mut self, events: &[Event], compacted: i64) -> Result<(), String> {
        let last = events.iter().map(revision_of).max().unwrap_or(self.next - 1);
        if let Some(old) = events.iter().find(|event| revision_of(event) < self.next) {
            return Err(format!("went back from revision {} to {}", self.next, brief(old)));
        }
        let due = self.due(self.next..=last);
        for place in 0..due.len().max(events.len()) {
            match (events.get(place), due.get(place)) {
                (Some(event), Some(due)) if self.agrees(event, due, compacted) => {}
                (event, Some(due)) if !events.iter().any(|told| told.kv == due.kv) => {
                    return Err(format!("missed {}, and got {}", brief(due), brief(&event)));
                }
                (event, due) => return Err(format!("got {} instead of {}", brief(&event), brief(&due))),
            }
        }
        self.next = last + 1;
        Ok(())
    }

    fn take_progress(&mut self, revision: i64) -> Result<(), String> {
        if revision + 1 < self.next || !self.model.has(revision) {
            return Err(format!(
                "was told of progress to revision {revision} while it awaited {}",
                self.next
            ));
        }
        if let Some(due) = self.due(self.next..=revision).first() {
            return Err(format!("was told of progress to revision {revision} ahead of {}", brief(due)));
        }
        self.next = revision + 1;
        Ok(())
    }

    /// The events of these revisions that the watch wants.
    fn due(&self, revisions: RangeInclusive<i64>) -> Vec<&Event> {
        let is_wanted = |event: &&Event| {
            event.kv.as_ref().is_some_and(|kv| self.options.range.contains(&kv.key))
                && !(self.options.without_puts && event.r#type() == EventType::Put)
        };
        self.model.events(revisions).filter(is_wanted).collect()
    }

    /// The version before an event may be missing once the history is compacted up to that event, as in etcd.
    fn agrees(&self, event: &Event, due: &Event, compacted: i64) -> bool {
        let previous = due.prev_kv.as_ref().filter(|_| self.options.with_previous);
        let is_forgotten = event.prev_kv.is_none() && revision_of(due) <= compacted;
        (event.r#type, &event.kv) == (due.r#type, &due.kv)
            && (event.prev_kv.as_ref() == previous || is_forgotten)
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
