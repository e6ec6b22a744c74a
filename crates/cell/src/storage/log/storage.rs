//! Implements openraft's storage interface for the log.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend};

use super::control::Vote;
use super::copies::damage_in;
use super::record::{Entry, LogId, weight};
use super::tail::{Job, Tail};
use super::{Log, Shared};
use crate::consensus::TypeConfig;

impl Shared {
    /// Changes the log in memory and queues what the writer has to do for it. Nothing is queued if `change`
    /// returns `None`.
    pub(super) fn queue(&self, change: impl FnOnce(&mut Tail) -> io::Result<Option<Job>>) -> io::Result<()> {
        let mut tail = self.tail.lock();
        if let Some(why) = &tail.failed {
            return Err(io::Error::other(why.clone()));
        }
        let Some(job) = change(&mut tail)? else { return Ok(()) };
        tail.queue.push(job);
        tail.waiting.queue();
        let must_wake = tail.queue.len() == 1;
        drop(tail);
        if must_wake {
            self.wake_writer();
        }
        Ok(())
    }

    /// Waits for a condition, which is checked whenever entries have been written or purged.
    pub(super) async fn until(&self, condition: impl Fn(&Tail) -> bool) {
        loop {
            let room = self.room.notified();
            if condition(&self.tail.lock()) {
                return;
            }
            room.await;
        }
    }

    async fn read(&self, range: Range<u64>, limit: u64) -> io::Result<Vec<Entry>> {
        let plan = self.tail.lock().plan(range, limit);
        if plan.on_disk.is_empty() {
            return Ok(plan.cached);
        }
        // The box keeps the futures of all readers small.
        let mut entries = Box::pin(self.read_or_copy(plan.on_disk)).await?;
        entries.extend(plan.cached);
        Ok(entries)
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl Log {
    /// The same log, but the entries that it streams to the state machine have empty batches.
    ///
    /// openraft collects thousands of committed entries before it applies the first, however large they are. A replica
    /// that falls behind would run out of memory (guarantee G-16). So the state machine reads the batches itself.
    pub(crate) fn without_batches(&self) -> Log {
        Log { omits_batches: true, ..self.clone() }
    }
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.shared.read(bounds(&range), u64::MAX).await
    }

    /// The result is empty if `start` has been purged, because later entries would be mistaken for those asked for.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let is_committed = || self.shared.tail.lock().committed.is_some_and(|last| start <= last.index);
        let mut entries = match self.shared.read(start..end, self.shared.options.read_bytes).await {
            // An error would end openraft, although the state has what the member lacks.
            Err(error) if self.omits_batches && damage_in(&error).is_some() && is_committed() => {
                self.shared.lost.send_replace(start);
                Vec::new()
            }
            entries => entries?,
        };
        if entries.first().is_some_and(|first| first.log_id.index != start) {
            entries.clear();
        }
        Ok(entries)
    }

    /// Reads the entries in parts, because the range may not fit in memory. Entries that are being applied
    /// don't change.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let shared = Arc::clone(&self.shared);
        let omits_batches = self.omits_batches;
        let begin = (bounds(&range), VecDeque::<Entry>::new());
        futures_util::stream::try_unfold(begin, move |(range, mut piece)| {
            let shared = Arc::clone(&shared);
            async move {
                if piece.is_empty() && !range.is_empty() {
                    piece = shared.read(range.clone(), shared.options.read_bytes).await?.into();
                }
                Ok(piece.pop_front().map(|mut entry| {
                    if omits_batches && let EntryPayload::Normal(batch) = &mut entry.payload {
                        batch.0 = Bytes::new();
                    }
                    let rest = entry.log_id.index + 1..range.end;
                    (entry, (rest, piece))
                }))
            }
        })
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.tail.lock().votes.given)
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let first = range.start().index;
        let last = range.end().index;
        let keys = self.shared.tail.lock().key_log_ids(first, last);
        keys.ok_or_else(|| {
            io::Error::other(format!("the log does not contain all entries from {first} to {last}"))
        })
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let tail = self.shared.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last() })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.give_vote(vote).await
    }

    /// The index reaches the disk with the next record. After a restart it only serves to restore the state
    /// as it was, so an older one does no harm.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut tail = self.shared.tail.lock();
        tail.committed = tail.committed.max(committed);
        let committed = tail.committed.map_or(0, |log_id| log_id.index);
        drop(tail);
        self.shared.reached.send_modify(|reached| reached.committed = committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.tail.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: VecDeque<Entry> = entries.into_iter().collect();
        // This takes as long as the disk needs: a slow disk slows its replica down, and `Log::space` reports a full
        // one long before the queue is full.
        let limit = self.shared.options.queue_bytes;
        self.shared.until(|tail| tail.queued_bytes <= limit || tail.failed.is_some()).await;
        let last = entries.back().map(|entry| entry.log_id.index);
        self.shared.queue(|tail| {
            let bytes: u64 = entries.iter().map(weight).sum();
            let serial =
                tail.append(&entries).map_err(|what| io::Error::new(io::ErrorKind::InvalidInput, what))?;
            tail.queued_bytes += bytes;
            Ok(Some(Job::Append { serial, entries, callback: Some(callback) }))
        })?;
        self.shared.reached.send_modify(|reached| reached.last = last.unwrap_or(reached.last));
        Ok(())
    }

    /// Does not wait for the disk: later appends are written after the record of the truncation, and until
    /// then it does no harm that the entries still exist. For entries that contradict a snapshot, see
    /// [`Log::continue_after_snapshot`].
    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let next = last_log_id.map_or(0, |log_id| log_id.index + 1);
        self.shared.queue(|tail| {
            if next >= tail.next() {
                return Ok(None);
            }
            tail.truncate(next);
            Ok(Some(Job::Truncate { next }))
        })
    }

    /// Does not wait for the disk: if a crash loses the purge, the entries exist a while longer.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.shared.queue(|tail| {
            if tail.purged.is_some_and(|purged| purged.index >= upto.index) {
                return Ok(None);
            }
            tail.purge(upto);
            Ok(Some(Job::Purge { upto }))
        })?;
        self.shared.room.notify_waiters();
        Ok(())
    }
}
