//! Finds damage in a log that is in use, before a start or another replica needs the entries (guarantee G-17).

use std::sync::Arc;

use super::control::{self, CONTROL_NAME};
use super::lineage::Run;
use super::record::{Kind, LogId};
use super::segment::{self, Found, PAGE_BYTES, Scanner, Segment, segment_name};
use super::{Log, LogError};
use crate::storage::disk;

/// How far a pass over the log has come.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ScrubPosition {
    segment: u64,
    offset: u64,
    /// The segment at which the pass ends, because the log may grow faster than it is read.
    last_segment: Option<u64>,
}

impl Log {
    /// Checks about this many further bytes, and records any damage. Returns `None` at the end of the pass. Blocks.
    pub(crate) fn scrub(&self, from: ScrubPosition, bytes: u64) -> Option<ScrubPosition> {
        let (segment, durable) = {
            let tail = self.shared.tail.lock();
            (Arc::clone(tail.segments.range(from.segment..).next()?.1), tail.durable)
        };
        let sequence = segment.sequence;
        let last_segment = from.last_segment.or(Some(durable.0));
        if Some(sequence) > last_segment {
            return None;
        }
        let offset = if sequence == from.segment { from.offset } else { 0 };
        let end = if sequence == durable.0 { durable.1 } else { segment.size };
        let checked = self.check(&segment, offset, end.min(offset + bytes));
        if sequence == durable.0 {
            // Reading has cached it in large folios, of which each append would dirty one.
            segment.file.evict(0, segment.size);
        }
        match checked {
            Ok(Some(offset)) if offset < end => {
                Some(ScrubPosition { segment: sequence, offset, last_segment })
            }
            Ok(_) => Some(ScrubPosition { segment: sequence + 1, offset: 0, last_segment }),
            Err(error) => {
                self.shared.note_damage(error.finding());
                None
            }
        }
    }

    /// Returns the offset of the first record from `end` on, or `None` after the seal.
    fn check(&self, segment: &Segment, mut offset: u64, end: u64) -> Result<Option<u64>, LogError> {
        // Otherwise this would check the page cache.
        segment.file.evict(offset, end);
        if offset == 0 {
            segment::open(&segment.path, Arc::clone(&segment.file), self.shared.identity, segment.sequence)?;
            offset = PAGE_BYTES as u64;
        }
        let mut scanner = Scanner::new(segment);
        while offset < end {
            offset = match scanner.at(offset)? {
                Found::Record { header, .. } if header.kind == Kind::Seal => return Ok(None),
                Found::Record { next, .. } => next,
                _ => {
                    return Err(LogError::damaged(
                        &segment.path,
                        offset,
                        "a record does not match its checksum",
                    ));
                }
            };
        }
        Ok(Some(offset))
    }

    /// Records it as damage if a file is missing, or if the control file cannot be read. Blocks.
    pub(crate) fn check_files(&self) {
        let shared = &*self.shared;
        let sequences = || shared.tail.lock().segments.keys().copied().collect::<Vec<u64>>();
        let before = sequences();
        let Ok(names) = disk::names_in(&*shared.disk, &shared.folder) else { return };
        // Others were added or retired meanwhile.
        let segments = sequences().into_iter().filter(|it| before.contains(it)).map(segment_name);
        let missing = [CONTROL_NAME.to_owned()].into_iter().chain(segments).find(|it| !names.contains(it));
        if let Some(name) = missing {
            shared.note_damage(format!("{} is missing", shared.folder.join(name).display()));
        } else if let Ok(false) | Err(LogError::Damaged { .. }) =
            control::is_readable(&*shared.disk, &shared.folder, shared.identity)
        {
            shared.note_damage(format!("{} is damaged", shared.folder.join(CONTROL_NAME).display()));
        }
    }

    /// The damage that is being repaired.
    pub(crate) fn damage(&self) -> Option<String> {
        self.shared.tail.lock().damage.as_ref().map(|damage| damage.what.clone())
    }

    /// The first damage since the last call, even if it is repaired by now.
    pub(crate) fn take_finding(&self) -> Option<String> {
        self.shared.tail.lock().finding.take()
    }

    /// The entry up to which the log has to be purged to be rid of its damage, once the writer has moved on.
    pub(crate) fn damaged_until(&self) -> Option<u64> {
        let tail = self.shared.tail.lock();
        let damaged = tail.damage.as_ref()?.segment;
        tail.segments.range(damaged + 1..).next()?;
        let next = tail.segments.range(..=damaged).map(|(_, segment)| segment.next_index()).max()?;
        next.min(tail.next()).checked_sub(1)
    }

    /// The ids of the entries.
    pub(crate) fn run(&self) -> Run {
        self.shared.tail.lock().run()
    }

    /// The last entry that is known to be committed, if these entries of a leader prove that the leader lacks it.
    pub(crate) fn contradicted_by(&self, ids: impl Iterator<Item = LogId>) -> Option<LogId> {
        let tail = self.shared.tail.lock();
        let committed = tail.committed.max(tail.purged)?;
        let differs = |id: LogId| id > committed || tail.log_id(id.index).is_some_and(|own| own != id);
        ids.take_while(|id| id.index <= committed.index).any(differs).then_some(committed)
    }
}
