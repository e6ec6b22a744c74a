//! Continuing a log after the snapshot that was loaded at the start.

use std::io;

use bramah_machine::planted::{self, Bug};
use openraft::storage::RaftLogStorage;

use super::Log;
use super::record::LogId;

impl Log {
    /// Lets a log that was just opened continue after the snapshot next to it, whose last entry is `last`. This also
    /// purges the segments that the start did not read.
    ///
    /// Before a received snapshot replaces entries that contradict it, openraft truncates them, and
    /// afterwards it purges what the snapshot covers. It waits for neither. If a crash loses both, the
    /// entries are back: they came from a leader that was replaced and were never committed. If the log kept
    /// them, they could be taken for newer than the committed ones.
    ///
    /// # Errors
    /// If the log can't be written any more.
    pub async fn continue_after_snapshot(&mut self, last: LogId) -> io::Result<()> {
        let (found, purged, next, after_unread) = {
            let mut tail = self.shared.tail.lock();
            let has_unread = std::mem::take(&mut tail.has_unread_segments);
            (tail.log_id(last.index), tail.purged, tail.next(), tail.oldest().filter(|_| has_unread))
        };
        if let Some(oldest) = after_unread.filter(|_| found == Some(last)) {
            return self.purge(oldest).await;
        }
        if planted::is(Bug::EntriesBesideSnapshot)
            || found == Some(last)
            || purged.is_some_and(|purged| purged.index >= last.index)
        {
            return Ok(());
        }
        if let Some(found) = found {
            let dropped = next - last.index;
            tracing::warn!(%found, snapshot = %last, dropped, "dropping log entries that contradict the snapshot: they came from a leader that was replaced, and were never committed");
        }
        let before = last.index.checked_sub(1).map(|index| LogId { index, ..last });
        self.truncate_after(before).await?;
        self.purge(last).await
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::path::Path;
    use std::sync::Arc;

    use openraft::EntryPayload;
    use openraft::storage::{IOFlushed, RaftLogReader};

    use super::super::record::{Entry, leader_id};
    use super::super::segment::{PAGE_BYTES, segment_name};
    use super::super::{Identity, LogError, LogOptions, Needed};
    use super::*;
    use crate::consensus::EncodedBatch;
    use crate::storage::disk::simulated::{Inline, NoFaults, SimulatedDisk};
    use crate::storage::disk::{Access, Disk};

    /// Holds three entries.
    const SEGMENT_BYTES: u64 = 16 << 10;

    fn id(term: u64, index: u64) -> LogId {
        LogId { leader_id: leader_id(term, 1), index }
    }

    fn open(disk: &SimulatedDisk, needed: Option<Needed>) -> Result<Log, LogError> {
        let options = LogOptions { segment_bytes: SEGMENT_BYTES, ..LogOptions::default() };
        let identity = Identity { cell_id: 1, replica: 1 };
        Log::open_part(disk.shared(), Path::new("/log"), identity, options, true, None, needed)
    }

    async fn append(log: &mut Log, term: u64, indexes: Range<u64>) {
        for index in indexes {
            let payload = EntryPayload::Normal(EncodedBatch(vec![7; 3_500].into()));
            log.append([Entry { log_id: id(term, index), payload }], IOFlushed::noop()).await.unwrap();
        }
    }

    /// Entries 0 to 13 of term 1 and 14 to 39 of term 2. The latter replaced others that span several segments.
    async fn written() -> SimulatedDisk {
        let disk = SimulatedDisk::new(Arc::new(NoFaults), Arc::new(Inline::default()));
        let mut log = open(&disk, None).unwrap();
        append(&mut log, 1, 0..25).await;
        log.truncate_after(Some(id(1, 13))).await.unwrap();
        append(&mut log, 2, 14..40).await;
        log.close().await;
        disk
    }

    /// The purge point and the entries.
    async fn contents(mut log: Log) -> (Option<LogId>, Vec<LogId>) {
        let purged = log.get_log_state().await.unwrap().last_purged_log_id;
        let entries = log.try_get_log_entries(..).await.unwrap();
        log.close().await;
        (purged, entries.iter().map(|entry| entry.log_id).collect())
    }

    #[tokio::test]
    async fn a_start_keeps_everything_after_the_snapshot_and_as_much_as_is_needed() {
        let all: Vec<_> = (0..40).map(|index| id(if index < 14 { 1 } else { 2 }, index)).collect();
        for (last, segments) in all.iter().flat_map(|last| [0, 4, 9, 11, 99].map(|count| (*last, count))) {
            let (disk, bytes) = (written().await, segments * SEGMENT_BYTES);
            let mut log = open(&disk, Some(Needed { snapshot_index: last.index, bytes })).unwrap();
            log.continue_after_snapshot(last).await.unwrap();
            let (purged, entries) = contents(log).await;
            let first = 40 - entries.len();
            assert_eq!((purged, &entries[..]), (first.checked_sub(1).map(|at| all[at]), &all[first..]));
            assert!(
                purged <= Some(last) && entries.len() as u64 >= (2 * segments).min(24),
                "{last} {segments}"
            );
            assert_eq!(contents(open(&disk, None).unwrap()).await, (purged, entries));
        }
    }

    #[tokio::test]
    async fn old_segments_are_not_read_and_stay_until_the_snapshot_is_loaded() {
        let (disk, needed) = (written().await, Some(Needed { snapshot_index: 30, bytes: 0 }));
        let oldest = Path::new("/log").join(segment_name(1));
        disk.open(&oldest, Access::Write).unwrap().write_all_at(b"damage", PAGE_BYTES as u64).unwrap();
        open(&disk, needed).unwrap().close().await;
        assert!(open(&disk, None).is_err());
        // The second snapshot contradicts the log.
        for (last, kept) in [(id(2, 30), 9..13), (id(3, 30), 0..1)] {
            let mut log = open(&disk, needed).unwrap();
            log.continue_after_snapshot(last).await.unwrap();
            assert!(kept.contains(&contents(log).await.1.len()));
            assert!(disk.open(&oldest, Access::Read).is_err());
        }
    }
}
