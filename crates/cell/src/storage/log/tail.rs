//! The log in memory: where each entry is stored, the newest entries themselves, and the writer's queue.
//!
//! Entries are here as soon as `append` returns, so that they can be read and sent immediately. An entry
//! leaves the cache only when it is on disk.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use openraft::storage::IOFlushed;
use openraft::type_config::alias::CommittedLeaderIdOf;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::control::Vote;
use super::lineage::{Run, Span};
use super::record::{Entry, LogId, weight};
use super::segment::Segment;
use super::vote_rules::Votes;
use crate::consensus::TypeConfig;

/// A follower that lacks more entries than this is seconds behind, and gets them from the disk.
const CACHED_ENTRIES: usize = 1_024;
/// While the log saves memory, its cache has one part in this many of its size.
const SMALL_CACHE_PART: u64 = 4;
/// The same for its queue.
const SMALL_QUEUE_PART: u64 = 32;

/// Where an entry's record is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The segment's sequence number, or 0 while the record is not on disk.
    pub(super) segment: u64,
    pub(super) offset: u32,
    /// The length of the payload.
    pub(super) length: u32,
}

impl Place {
    pub(super) const NOWHERE: Place = Place { segment: 0, offset: 0, length: 0 };
}

/// What is kept in memory for each entry: 40 bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    leader_id: CommittedLeaderIdOf<TypeConfig>,
    /// How many bytes were appended before this entry. The number only grows, so it also distinguishes the
    /// entry from one that had the same index before a truncation.
    pub(super) serial: u64,
    pub(super) place: Place,
}

/// What the writer has to do, in order.
pub(super) enum Job {
    Append { serial: u64, entries: VecDeque<Entry>, callback: Option<IOFlushed<TypeConfig>> },
    Truncate { next: u64 },
    Purge { upto: LogId },
    Vote { vote: Vote, is_given: bool, done: Option<oneshot::Sender<io::Result<()>>> },
}

/// An entry that has to be read from disk.
#[derive(Clone)]
pub(super) struct OnDisk {
    pub(super) log_id: LogId,
    pub(super) place: Place,
    pub(super) segment: Arc<Segment>,
}

/// How to read a range of entries: first those on disk, then those in the cache.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) on_disk: Vec<OnDisk>,
    pub(super) cached: Vec<Entry>,
}

/// How long data has been waiting for the disk. The writer takes everything that is queued at once, and takes
/// more only when that is done, so two moments are enough.
#[derive(Default)]
pub(super) struct Waiting {
    taken: Option<Instant>,
    queued: Option<Instant>,
}

impl Waiting {
    pub(super) fn since(&self) -> Option<Instant> {
        self.taken.or(self.queued)
    }

    /// Something is added to the queue.
    pub(super) fn queue(&mut self) {
        self.queued.get_or_insert_with(Instant::now);
    }

    /// The writer takes what is queued. `done` means that everything it took before is on disk.
    pub(super) fn take(&mut self, done: bool) {
        if done {
            self.taken = None;
        }
        let queued = self.queued.take();
        self.taken = self.taken.or(queued);
    }
}

/// Damage that was found while the log is in use. It is gone once the segments up to this one are purged.
pub(super) struct Damage {
    pub(super) what: String,
    pub(super) segment: u64,
    /// Whether the writer has restored the folder and the control file since.
    pub(super) is_restored: bool,
}

#[derive(Default)]
pub(super) struct Tail {
    /// The index of `slots[0]`, or of the next entry.
    first: u64,
    slots: VecDeque<Slot>,
    /// The newest entries, as many as the cache holds.
    recent: VecDeque<Entry>,
    recent_bytes: u64,
    appended_bytes: u64,
    pub(super) purged: Option<LogId>,
    pub(super) committed: Option<LogId>,
    pub(super) votes: Votes,
    pub(super) segments: BTreeMap<u64, Arc<Segment>>,
    /// Whether the start left out the oldest segments, whose entries are not purged yet.
    pub(super) has_unread_segments: bool,
    pub(super) queue: Vec<Job>,
    pub(super) queued_bytes: u64,
    pub(super) waiting: Waiting,
    /// Why nothing can be written any more.
    pub(super) failed: Option<String>,
    pub(super) closing: bool,
    /// Whether the cache and the queue are smaller than their settings.
    pub(super) saves_memory: bool,
    /// The segment that was last written, and the offset up to which it is on disk.
    pub(super) durable: (u64, u64),
    pub(super) damage: Option<Damage>,
    /// The first damage that nobody has reported yet. It may be repaired already.
    pub(super) finding: Option<String>,
}

impl Tail {
    /// One more than the index of the last entry.
    pub(super) fn next(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn oldest(&self) -> Option<LogId> {
        self.log_id(self.first)
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.log_id(self.next().wrapping_sub(1)).or(self.purged)
    }

    pub(super) fn log_id(&self, index: u64) -> Option<LogId> {
        let slot = self.slots.get(usize::try_from(index.checked_sub(self.first)?).ok()?)?;
        Some(LogId { leader_id: slot.leader_id, index })
    }

    /// Whether the entry with this index is on disk, or has been purged.
    pub(super) fn is_stored(&self, index: u64) -> bool {
        let slot = index.checked_sub(self.first).and_then(|at| self.slots.get(usize::try_from(at).ok()?));
        slot.is_some_and(|slot| slot.place != Place::NOWHERE)
            || self.purged.is_some_and(|purged| index <= purged.index)
    }

    /// The size of the entries from `index` on.
    pub(super) fn bytes_since(&self, index: u64) -> u64 {
        let at = usize::try_from(index.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.slots.get(at).map_or(0, |slot| self.appended_bytes - slot.serial)
    }

    /// Checks that an entry with `index` may follow. An empty log may begin anywhere after the purge point.
    fn admit(&self, index: u64) -> Result<(), String> {
        let purged = self.purged.map_or(0, |purged| purged.index + 1);
        let fits = if self.slots.is_empty() { index >= purged } else { index == self.next() };
        if fits { Ok(()) } else { Err(format!("entry {index} does not follow entry {:?}", self.last())) }
    }

    /// Adds new entries and returns the serial of the first.
    pub(super) fn append(&mut self, entries: &VecDeque<Entry>) -> Result<u64, String> {
        let serial = self.appended_bytes;
        for entry in entries {
            let log_id = entry.log_id;
            let bytes = weight(entry);
            self.push(log_id, bytes, Place::NOWHERE)?;
            self.recent.push_back(entry.clone());
            self.recent_bytes += bytes;
        }
        Ok(serial)
    }

    /// Adds an entry that was found on disk.
    pub(super) fn push(&mut self, log_id: LogId, bytes: u64, place: Place) -> Result<(), String> {
        self.admit(log_id.index)?;
        if self.slots.is_empty() {
            self.first = log_id.index;
        }
        self.slots.push_back(Slot { leader_id: log_id.leader_id, serial: self.appended_bytes, place });
        self.appended_bytes += bytes;
        Ok(())
    }

    /// Removes the entries from `next` on.
    pub(super) fn truncate(&mut self, next: u64) {
        if next >= self.next() {
            return;
        }
        let keep = usize::try_from(next.saturating_sub(self.first)).unwrap_or(usize::MAX);
        let dropped = self.slots.len() - keep;
        self.slots.truncate(keep);
        for _ in 0..dropped {
            let Some(entry) = self.recent.pop_back() else {
                break;
            };
            self.recent_bytes -= weight(&entry);
        }
        self.first = self.first.min(next);
    }

    /// Removes the entries up to `upto`.
    pub(super) fn purge(&mut self, upto: LogId) {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return;
        }
        self.purged = Some(upto);
        let drop = usize::try_from((upto.index + 1).saturating_sub(self.first)).unwrap_or(usize::MAX);
        let drop = drop.min(self.slots.len());
        self.slots.drain(..drop);
        self.first = if self.slots.is_empty() { upto.index + 1 } else { self.first + drop as u64 };
        while self.recent.len() > self.slots.len() {
            self.drop_oldest_cached();
        }
    }

    /// Records where an entry is now stored, unless it has been removed meanwhile.
    pub(super) fn place(&mut self, index: u64, serial: u64, place: Place) {
        let Some(at) = index.checked_sub(self.first).and_then(|at| usize::try_from(at).ok()) else {
            return;
        };
        if let Some(slot) = self.slots.get_mut(at)
            && slot.serial == serial
        {
            slot.place = place;
        }
    }

    /// Shrinks the cache to about `limit` bytes. Entries that are not on disk stay.
    pub(super) fn shrink(&mut self, limit: u64) {
        let limit = if self.saves_memory { limit / SMALL_CACHE_PART } else { limit };
        while self.recent_bytes > limit || self.recent.len() > CACHED_ENTRIES {
            let oldest = self.slots.len() - self.recent.len();
            if self.slots[oldest].place.segment == 0 {
                return;
            }
            self.drop_oldest_cached();
        }
    }

    /// Whether the log saves memory, and the queue exceeds its small part of `limit` bytes.
    pub(super) fn is_congested(&self, limit: u64) -> bool {
        self.saves_memory && self.queued_bytes > limit / SMALL_QUEUE_PART
    }

    fn drop_oldest_cached(&mut self) {
        if let Some(entry) = self.recent.pop_front() {
            self.recent_bytes -= weight(&entry);
        }
    }

    /// How to read the entries of `range` that the log has: at most `limit` bytes, but at least one entry.
    pub(super) fn plan(&self, range: Range<u64>, limit: u64) -> Plan {
        let mut plan = Plan::default();
        let start = range.start.max(self.first);
        let end = range.end.min(self.next());
        let cached_from = self.next() - self.recent.len() as u64;
        let mut bytes = 0;
        for index in start..end {
            let at = (index - self.first) as usize;
            let slot = &self.slots[at];
            let following = self.slots.get(at + 1).map_or(self.appended_bytes, |slot| slot.serial);
            bytes += following - slot.serial;
            if bytes > limit && index > start {
                break;
            }
            if index >= cached_from {
                plan.cached.push(self.recent[(index - cached_from) as usize].clone());
            } else if let Some(segment) = self.segments.get(&slot.place.segment) {
                let log_id = LogId { leader_id: slot.leader_id, index };
                plan.on_disk.push(OnDisk { log_id, place: slot.place, segment: Arc::clone(segment) });
            }
        }
        plan
    }

    pub(super) fn note_damage(&mut self, what: String) {
        let segment = self.segments.last_key_value().map_or(0, |(sequence, _)| *sequence);
        self.finding.get_or_insert_with(|| what.clone());
        self.damage = Some(Damage { what, segment, is_restored: false });
    }

    /// The ids of all entries, after that of the last purged one.
    pub(super) fn run(&self) -> Run {
        let mut run: Run = self.purged.into_iter().map(Span::of).collect();
        let mut at = 0;
        while let Some(Slot { leader_id, .. }) = self.slots.get(at) {
            let end = self.slots.partition_point(|slot| slot.leader_id <= *leader_id).max(at + 1);
            run.push(Span {
                leader: *leader_id,
                first: self.first + at as u64,
                last: self.first + end as u64 - 1,
            });
            at = end;
        }
        run
    }

    /// The last log id of each leader in `first..=last`, which is what openraft calls key log ids.
    pub(super) fn key_log_ids(&self, first: u64, last: u64) -> Option<Vec<LogId>> {
        let mut keys: Vec<LogId> = Vec::new();
        for index in first..=last {
            let log_id = self.log_id(index)?;
            if keys.last().is_some_and(|key| key.leader_id == log_id.leader_id) {
                keys.pop();
            }
            keys.push(log_id);
        }
        Some(keys)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn small_entries_do_not_fill_the_cache() {
        let mut tail = Tail::default();
        for index in 0..2 * CACHED_ENTRIES as u64 {
            let entry = Entry {
                log_id: super::super::record::index_only(index),
                payload: openraft::EntryPayload::Blank,
            };
            let serial = tail.append(&[entry].into()).unwrap();
            tail.place(index, serial, Place { segment: 1, ..Place::NOWHERE });
        }
        tail.shrink(u64::MAX);
        assert_eq!(tail.recent.len(), CACHED_ENTRIES);
    }

    /// Guarantee G-8: what counts is how long the oldest data has waited, even if the writer is delayed and
    /// takes more.
    #[tokio::test(start_paused = true)]
    async fn the_oldest_waits_longest() {
        let (mut waiting, began) = (Waiting::default(), Instant::now());
        let second = Duration::from_secs(1);
        assert_eq!(waiting.since(), None);
        waiting.queue();
        tokio::time::advance(second).await;
        waiting.queue();
        assert_eq!(waiting.since(), Some(began));
        waiting.take(true);
        tokio::time::advance(second).await;
        waiting.queue();
        waiting.take(false);
        assert_eq!(waiting.since(), Some(began), "what was taken first is not on the disk");
        waiting.queue();
        waiting.take(true);
        assert_eq!(waiting.since(), Some(began + second * 2));
        waiting.take(true);
        assert_eq!(waiting.since(), None);
    }
}
