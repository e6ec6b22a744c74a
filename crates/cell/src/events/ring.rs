//! The recent events that this replica has applied, in memory, limited by number and by bytes.
//!
//! An event's *place* is its number among all events that the ring has ever received. Places differ between
//! replicas; clients only see revisions.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bramah_machine::{AclNames, Change, Event};

/// How much is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The number of events.
    pub(crate) events: usize,
    /// The estimated bytes that they take.
    pub(crate) bytes: usize,
    /// How many more events may wait in the queue of one follower.
    pub(crate) inbox: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { events: 65_536, bytes: 32 << 20, inbox: 256 }
    }
}

/// The events of one log entry, in the order of their revisions.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    /// The place of the first event.
    pub(crate) first: u64,
    pub(crate) events: Arc<[Event]>,
    bytes: usize,
}

impl Batch {
    /// The place after the last event.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.events.len() as u64
    }

    /// The newest revision in the batch.
    pub(crate) fn revision(&self) -> u64 {
        self.events.last().map_or(0, |event| event.revision)
    }

    /// The events from a place on, each with its place.
    pub(crate) fn from(&self, place: u64) -> impl Iterator<Item = (u64, &Event)> {
        let skipped = place.saturating_sub(self.first) as usize;
        (self.first..).zip(self.events.iter()).skip(skipped)
    }
}

fn changes_of_acls(batch: &Batch) -> impl Iterator<Item = &Event> {
    batch.events.iter().filter(|event| matches!(event.change, Change::AclChanged { .. }))
}

/// Where the ring ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct End {
    /// The place that the next event will get.
    pub(crate) place: u64,
    /// The newest revision.
    pub(crate) revision: u64,
}

/// The events that are kept. The ring drops whole batches, so either all events of a revision are there or
/// none.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    bounds: Bounds,
    batches: VecDeque<Batch>,
    bytes: usize,
    end: End,
    /// Every event after this revision is in the ring.
    begins_after: u64,
    /// The newest ACL names of each node instance whose names changed in an event that is kept, and the
    /// revision of that event.
    acls: HashMap<u64, (u64, Arc<AclNames>)>,
}

impl Ring {
    /// Starts empty, next to a state of this revision.
    pub(crate) fn new(bounds: Bounds, revision: u64) -> Self {
        Self { bounds, end: End { place: 0, revision }, begins_after: revision, ..Self::default() }
    }

    /// Appends the events of one entry and returns them as a batch. `None` if there are no events.
    pub(crate) fn push(&mut self, events: Vec<Event>) -> Option<Batch> {
        let newest = events.last()?.revision;
        let bytes = events.iter().map(|event| size_of::<Event>() + event.path.as_str().len()).sum();
        let batch = Batch { first: self.end.place, events: events.into(), bytes };
        self.end = End { place: batch.end(), revision: newest };
        self.bytes += bytes;
        for event in changes_of_acls(&batch) {
            self.acls.insert(event.instance, (event.revision, Arc::clone(&event.acl)));
        }
        self.batches.push_back(batch.clone());
        while (self.end.place - self.first() > self.bounds.events as u64 || self.bytes > self.bounds.bytes)
            && let Some(oldest) = self.batches.pop_front()
        {
            self.bytes -= oldest.bytes;
            self.begins_after = oldest.revision();
            for event in changes_of_acls(&oldest) {
                if self.acls.get(&event.instance).is_some_and(|(revision, _)| *revision == event.revision) {
                    self.acls.remove(&event.instance);
                }
            }
        }
        Some(batch)
    }

    /// The state has been replaced by one of this revision, and the events that led to it are unknown.
    pub(crate) fn reset(&mut self, revision: u64) {
        self.batches.clear();
        self.acls.clear();
        (self.bytes, self.begins_after) = (0, revision);
        // Skips one place. A reader who waits for it learns that events are missing.
        self.end = End { place: self.end.place + 1, revision };
    }

    /// The newest ACL names of an event's node, or those that the node had when it was deleted.
    pub(crate) fn newest_acl(&self, event: &Event) -> Arc<AclNames> {
        Arc::clone(self.acls.get(&event.instance).map_or(&event.acl, |(_, acl)| acl))
    }

    pub(crate) fn end(&self) -> End {
        self.end
    }

    /// The place of the oldest event that is kept, or the end if the ring is empty.
    pub(crate) fn first(&self) -> u64 {
        self.batches.front().map_or(self.end.place, |batch| batch.first)
    }

    /// The place of the first event after a revision. `None` if some of those events are no longer kept.
    pub(crate) fn place_after(&self, revision: u64) -> Option<u64> {
        if revision < self.begins_after {
            return None;
        }
        let at = self.batches.partition_point(|batch| batch.revision() <= revision);
        let Some(batch) = self.batches.get(at) else { return Some(self.end.place) };
        Some(batch.first + batch.events.partition_point(|event| event.revision <= revision) as u64)
    }

    /// The batches from a place on, until they contain `most` events from that place on. `None` if some of them are no longer
    /// kept.
    pub(crate) fn from(&self, place: u64, most: usize) -> Option<Vec<Batch>> {
        if place < self.first() {
            return None;
        }
        let at = self.batches.partition_point(|batch| batch.end() <= place);
        let mut events = 0;
        let wanted = self.batches.range(at..).take_while(|batch| {
            let enough = events >= most;
            events += (batch.end() - batch.first.max(place)) as usize;
            !enough
        });
        Some(wanted.cloned().collect())
    }

    /// Events before this place have at most the revision that is returned; those after it have a higher one,
    /// unless they share it with the event at this place. `None` if this is no longer known.
    pub(crate) fn revision_before(&self, place: u64) -> Option<u64> {
        let batch = self.from(place, 1)?.into_iter().next();
        let event = batch.as_ref().and_then(|batch| batch.from(place).next());
        Some(event.map_or(self.end.revision, |(_, event)| event.revision - 1))
    }

    #[cfg(test)]
    pub(crate) fn begins_after(&self) -> u64 {
        self.begins_after
    }

    #[cfg(test)]
    pub(crate) fn kept(&self) -> (usize, usize) {
        ((self.end.place - self.first()) as usize, self.bytes)
    }
}
