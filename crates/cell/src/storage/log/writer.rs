//! The worker that writes the log. It takes everything that is queued, writes it at once, syncs once, and
//! then notifies all callers (guarantees G-1, G-3).
//!
//! Votes, truncations and purges are in the same queue as appends, because a vote must never be on disk
//! before an append that was requested earlier (openraft records the progress of both in one value).

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bramah_machine::internal::only_renews;
use bramah_machine::planted::{self, Bug};
use openraft::storage::IOFlushed;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::control::Control;
use super::record::{
    Entry, HEADER_BYTES, Header, Kind, LogId, MAX_PAYLOAD_BYTES, encode, encode_payload, index_only,
    record_bytes, weight,
};
use super::recovery::Active;
use super::segment::{MAX_SEGMENT_BYTES, PAGE_BYTES, Segment, encode_head, segment_name};
use super::spares::{Spare, Spares};
use super::tail::{Job, Place};
use super::witness::Witness;
use super::{LogError, Shared};
use crate::consensus::TypeConfig;
use crate::storage::disk::{self, Turn, Worker, is_exhausted};

/// A group that has reached this size is written, even if more is queued.
const GROUP_BYTES: usize = 8 << 20;
/// Room for entries that were proposed while there was space but are not in the queue yet. If they filled the
/// segment, a vote would have to wait behind them until the disk has space (guarantee G-8).
const UNDER_WAY_BYTES: u64 = 8 << 20;
/// Written records leave the page cache in steps of this size. The newest entries are in the log's own cache.
const EVICTION_BYTES: u64 = 1 << 20;
/// A log with more segments stays in the page cache, because a restart would take long to read it from the disk.
const EVICTED_SEGMENTS: u64 = 4;
/// Groups of this mean size are bulk writes, such as those of an import or of a replica that catches up.
const BULK_GROUP_BYTES: usize = 128 << 10;
/// Every segment keeps room for its seal.
const SEAL_BYTES: usize = HEADER_BYTES;

/// Why the writer can't continue.
pub(super) enum WriteError {
    /// A spare segment is not ready yet.
    Waiting,
    /// The disk is full, or the process has no file descriptor left.
    NoSpace(io::Error),
    /// The disk failed. It is unknown what is on it, so nothing more can be promised.
    Failed(io::Error),
}

impl From<io::Error> for WriteError {
    fn from(error: io::Error) -> Self {
        if is_exhausted(&error) { WriteError::NoSpace(error) } else { WriteError::Failed(error) }
    }
}

impl From<LogError> for WriteError {
    fn from(error: LogError) -> Self {
        io::Error::from(error).into()
    }
}

/// Records that will be written together.
#[derive(Default)]
struct Group {
    bytes: Vec<u8>,
    placed: Vec<PlacedEntry>,
    callbacks: Vec<IOFlushed<TypeConfig>>,
    weight: u64,
    /// Whether it has more than renewals of leases. A mark would double what these write, and the next one follows soon.
    needs_mark: bool,
}

struct PlacedEntry {
    index: u64,
    serial: u64,
    place: Place,
}

pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) control: Control,
    segment: Arc<Segment>,
    /// The segment has been synced up to this offset. The group will follow there.
    durable: u64,
    sealed: bool,
    /// A spare that is becoming the next segment, and whether it already has its new name.
    activating: Option<(Spare, bool)>,
    jobs: VecDeque<Job>,
    group: Group,
    /// A moving average of the size of groups.
    mean_group_bytes: usize,
    /// The index of the entry after those in the group.
    next_index: u64,
    /// The newest index that is known to be committed, plus one.
    committed: u64,
    /// Whether the log contains a record that its last group is on disk, or needs none.
    marked: bool,
    witness: Witness,
    /// Since when the control file has contained a prepared vote instead of the one that was given.
    pub(super) unsettled: Option<Instant>,
    held: bool,
    /// Dropped last, which signals that the folder is no longer in use.
    _gone: oneshot::Sender<()>,
}

impl Worker for Writer {
    fn turn(&mut self, rested: bool) -> Turn {
        match self.work(rested) {
            Ok(turn) => turn,
            Err(WriteError::Waiting) => Turn::WaitAtMost(self.shared.options.retry_interval),
            // While the log is being closed, there may never be space again, and somebody waits for the end.
            Err(WriteError::NoSpace(error)) if !self.shared.tail.lock().closing => {
                self.hold(&error);
                Turn::WaitAtMost(self.shared.options.retry_interval)
            }
            // Only names can be missing, so everything that was written is still known.
            Err(WriteError::Failed(error))
                if error.kind() == io::ErrorKind::NotFound && !self.shared.tail.lock().closing =>
            {
                self.shared.tail.lock().note_damage(format!("a file of the log is missing: {error}"));
                Turn::WaitAtMost(self.shared.options.retry_interval)
            }
            Err(WriteError::NoSpace(error) | WriteError::Failed(error)) => {
                self.fail(&error);
                Turn::Done
            }
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // This also happens after a panic in a turn: those who wait must be told.
        self.fail(&io::Error::other("the log was closed"));
        self.shared.wake_maker();
    }
}

impl Writer {
    pub(super) fn new(
        shared: Arc<Shared>,
        control: Control,
        active: Active,
        gone: oneshot::Sender<()>,
    ) -> Self {
        let next_index = shared.tail.lock().next();
        shared.tail.lock().durable = (active.segment.sequence, active.end);
        let writer = Self {
            shared,
            control,
            segment: active.segment,
            durable: active.end,
            sealed: active.sealed,
            activating: None,
            jobs: VecDeque::new(),
            group: Group::default(),
            mean_group_bytes: 0,
            next_index,
            committed: 0,
            marked: false,
            witness: Witness::default(),
            unsettled: None,
            held: false,
            _gone: gone,
        };
        writer.note_room();
        writer
    }

    fn work(&mut self, rested: bool) -> Result<Turn, WriteError> {
        loop {
            let closing = self.take();
            self.leave_damage()?;
            if self.jobs.is_empty() && self.group.bytes.is_empty() {
                return self.rest(rested, closing);
            }
            while let Some(mut job) = self.jobs.pop_front() {
                if let Err(halt) = self.process_job(&mut job) {
                    self.jobs.push_front(job);
                    return Err(halt);
                }
            }
            self.flush()?;
            if self.settles_in().is_some_and(|time| time.is_zero()) {
                // Under load, the queue may never be empty.
                self.settle_vote()?;
                return Ok(Turn::Again);
            }
        }
    }

    /// Restores the folder and the control file, and begins a new segment, so that the damaged ones can be purged. A full
    /// disk only postpones this.
    fn leave_damage(&mut self) -> Result<(), WriteError> {
        let damage = self.shared.tail.lock().damage.as_ref().map(|it| (it.segment, it.is_restored));
        let Some((damaged, is_restored)) = damage else { return Ok(()) };
        if !is_restored {
            match self.restore_folder() {
                Err(WriteError::NoSpace(_)) => return Ok(()),
                restored => restored?,
            }
        }
        if self.segment.sequence <= damaged {
            if self.shared.spares.lock().is_empty() && self.activating.is_none() {
                if self.want_spare() {
                    self.shared.wake_maker();
                }
                return Ok(());
            }
            self.next_segment(0)?;
            // Their entries may all be purged already.
            let purged = self.shared.tail.lock().purged.filter(|_| self.jobs.is_empty());
            purged.map_or(Ok(()), |purged| self.retire_segments(purged))?;
        }
        Ok(())
    }

    fn restore_folder(&mut self) -> Result<(), WriteError> {
        let Shared { disk, folder, identity, spares, tail, .. } = &*self.shared;
        disk::make_folder(&**disk, folder)?;
        let names = disk.list(folder)?;
        spares.lock().retain(&names);
        self.activating = None;
        self.control = Control::create_with(&**disk, folder, *identity, self.control.data.clone())?;
        tail.lock().damage.iter_mut().for_each(|damage| damage.is_restored = true);
        Ok(())
    }

    /// Takes what is queued. Returns whether the log is being closed.
    fn take(&mut self) -> bool {
        let mut tail = self.shared.tail.lock();
        tail.waiting.take(self.jobs.is_empty() && self.group.bytes.is_empty());
        self.jobs.extend(tail.queue.drain(..));
        self.committed = tail.committed.map_or(0, |log_id| log_id.index + 1);
        tail.closing
    }

    /// May be called again for a job that could not be finished.
    fn process_job(&mut self, job: &mut Job) -> Result<(), WriteError> {
        match job {
            Job::Append { serial, entries, callback } => {
                while let Some(entry) = entries.front() {
                    self.add_entry(entry, *serial)?;
                    *serial += weight(entry);
                    entries.pop_front();
                    if self.group.bytes.len() >= GROUP_BYTES {
                        self.flush()?;
                    }
                }
                self.group.callbacks.extend(callback.take());
            }
            Job::Truncate { next } => {
                self.add(Kind::Truncate, index_only(*next), &[])?;
                self.next_index = self.next_index.min(*next);
            }
            Job::Purge { upto } => {
                self.add(Kind::Purge, *upto, &[])?;
                self.flush()?;
                self.retire_segments(*upto)?;
                self.next_index = self.next_index.max(upto.index + 1);
            }
            Job::Vote { vote, is_given, done } => {
                self.flush()?;
                self.prepare(vote)?;
                if *is_given {
                    self.shared.tail.lock().votes.given = Some(*vote);
                }
                if let Some(done) = done.take() {
                    let _ = done.send(Ok(()));
                }
            }
        }
        Ok(())
    }

    fn add_entry(&mut self, entry: &Entry, serial: u64) -> Result<(), WriteError> {
        let (kind, payload) =
            encode_payload(entry).map_err(|error| WriteError::Failed(io::Error::other(error)))?;
        let index = entry.log_id.index;
        self.add(kind, entry.log_id, &payload)?;
        let end = self.durable + self.group.bytes.len() as u64;
        let offset = (end - record_bytes(payload.len()) as u64) as u32;
        let place = Place { segment: self.segment.sequence, offset, length: payload.len() as u32 };
        self.group.placed.push(PlacedEntry { index, serial, place });
        self.group.weight += weight(entry);
        self.segment.note_entry(index);
        self.next_index = index + 1;
        Ok(())
    }

    /// Adds a record to the group. If it does not fit, a new segment is begun first.
    fn add(&mut self, kind: Kind, log_id: LogId, payload: &[u8]) -> Result<(), WriteError> {
        let size = record_bytes(payload.len());
        if payload.len() > MAX_PAYLOAD_BYTES {
            let message = format!("entry {log_id} has {} bytes, more than a log record holds", payload.len());
            return Err(WriteError::Failed(io::Error::new(io::ErrorKind::InvalidInput, message)));
        }
        if self.sealed || size + SEAL_BYTES > self.room() {
            self.next_segment(size)?;
        }
        self.push(kind, log_id, payload);
        Ok(())
    }

    fn push(&mut self, kind: Kind, log_id: LogId, payload: &[u8]) {
        let length = payload.len() as u32;
        let durable = self.durable as u32;
        let header = Header { length, kind, log_id, committed: self.committed, durable };
        encode(&mut self.group.bytes, self.segment.seed, header, payload);
        let is_renewal = || kind == Kind::Normal && payload.len() < PAGE_BYTES && only_renews(payload);
        self.group.needs_mark |= !self.marked || !is_renewal();
    }

    fn room(&self) -> usize {
        (self.segment.size - self.durable) as usize - self.group.bytes.len()
    }

    /// Writes the group, syncs, and notifies everybody who has entries in it.
    fn flush(&mut self) -> Result<(), WriteError> {
        if self.group.bytes.is_empty() {
            self.complete_callbacks();
            return Ok(());
        }
        let witness = self.witness.write(&self.segment, self.durable, self.shared.options.mark_delay);
        let witness = witness.map_err(|error| self.explain(error))?;
        let length = self.group.bytes.len();
        // Writing whole pages saves the kernel from reading the old contents of a recycled file, and puts
        // zeros after the last record.
        let end = self.durable + length as u64;
        let padded = end.next_multiple_of(PAGE_BYTES as u64).min(self.segment.size) - self.durable;
        self.group.bytes.resize(padded as usize, 0);
        let began = self.shared.entry_syncs.begin();
        self.shared.sync_time.lock().begin();
        let written = self.segment.file.write_all_at(&self.group.bytes, self.durable);
        self.group.bytes.truncate(length);
        let synced = written.and_then(|()| match planted::is(Bug::AcknowledgeBeforeSync) {
            true => Ok(()),
            false => self.segment.file.sync_data(),
        });
        let took = self.shared.sync_time.lock().end(disk::simulated_delay());
        self.shared.sync_times.record(took);
        synced.map_err(|error| self.explain(error))?;
        let placed = &self.group.placed;
        if let (Some(began), Some(first), Some(last)) = (began, placed.first(), placed.last()) {
            self.shared.entry_syncs.end(first.index..=last.index, began);
        }
        let begin = std::mem::replace(&mut self.durable, end);
        (self.marked, self.witness) = (!std::mem::take(&mut self.group.needs_mark), witness);
        self.mean_group_bytes = (self.mean_group_bytes * 7 + length) / 8;
        self.shared.syncs.fetch_add(1, Ordering::Relaxed);
        self.shared.written_bytes.fetch_add(length as u64, Ordering::Relaxed);
        self.settle();
        self.note_room();
        self.complete_callbacks();
        if self.segment.sequence < self.control.data.first_segment + EVICTED_SEGMENTS {
            self.segment.file.evict(begin - begin % EVICTION_BYTES, end - end % EVICTION_BYTES);
        }
        Ok(())
    }

    /// The group is on disk, so its entries may leave the cache.
    fn settle(&mut self) {
        let group = &mut self.group;
        let mut tail = self.shared.tail.lock();
        for placed in group.placed.drain(..) {
            tail.place(placed.index, placed.serial, placed.place);
        }
        tail.durable = (self.segment.sequence, self.durable);
        tail.shrink(self.shared.options.cache_bytes);
        tail.queued_bytes = tail.queued_bytes.saturating_sub(group.weight);
        drop(tail);
        (group.weight, self.held) = (0, false);
        group.bytes.clear();
        group.bytes.shrink_to(GROUP_BYTES);
        self.shared.room.notify_waiters();
    }

    fn complete_callbacks(&mut self) {
        for callback in self.group.callbacks.drain(..) {
            callback.io_completed(Ok(()));
        }
    }

    /// Seals the segment and continues in the next one, which has room for a record of at least `size` bytes.
    fn next_segment(&mut self, size: usize) -> Result<(), WriteError> {
        if !self.sealed {
            self.push(Kind::Seal, index_only(0), &[]);
            self.sealed = true;
        }
        self.flush()?;
        let needed = (PAGE_BYTES + size + SEAL_BYTES).next_multiple_of(PAGE_BYTES) as u64;
        if needed > MAX_SEGMENT_BYTES {
            return Err(WriteError::Failed(io::ErrorKind::FileTooLarge.into()));
        }
        let (spare, mut renamed) = match self.activating.take() {
            Some(interrupted) => interrupted,
            None => (self.take_spare(needed.max(self.next_size()), needed)?, false),
        };
        let activated = self.activate(&spare, &mut renamed);
        let segment = Arc::new(activated.inspect_err(|_| self.activating = Some((spare, renamed)))?);
        self.shared.tail.lock().segments.insert(segment.sequence, Arc::clone(&segment));
        (self.segment, self.durable, self.sealed) = (segment, PAGE_BYTES as u64, false);
        self.note_room();
        Ok(())
    }

    /// The segments of a new log double in size until they reach the full size, because filling them takes
    /// time on the disk.
    fn next_size(&self) -> u64 {
        self.shared.options.segment_bytes.min(self.segment.size * 2)
    }

    fn take_spare(&mut self, wanted: u64, needed: u64) -> Result<Spare, WriteError> {
        if let Some(spare) = self.shared.spares.lock().take(needed) {
            return Ok(spare);
        }
        if self.shared.spares.lock().want(wanted, true) {
            self.shared.wake_maker();
        }
        let mut spares = self.shared.spares.lock();
        match (spares.take(needed), spares.shortage) {
            (Some(spare), _) => Ok(spare),
            (None, None) => Err(WriteError::Waiting),
            (None, Some(_)) => Err(WriteError::NoSpace(io::ErrorKind::StorageFull.into())),
        }
    }

    /// Turns a spare into the newest segment. The file gets its name after its first page is written, and the
    /// control file records it after that, so that the log can be opened after a crash between any two steps.
    fn activate(&mut self, spare: &Spare, renamed: &mut bool) -> Result<Segment, WriteError> {
        let sequence = self.segment.sequence + 1;
        let path = self.shared.folder.join(segment_name(sequence));
        if !*renamed {
            // The old records of a reused file may be cached in large folios, of which each append would dirty one.
            spare.file.evict(0, spare.size);
            spare
                .file
                .write_all_at(&encode_head(self.shared.identity, sequence, self.next_index, spare.size), 0)?;
            spare.file.sync_data()?;
            self.shared.disk.rename(&spare.path, &path)?;
            *renamed = true;
        }
        self.shared.disk.sync_directory(&self.shared.folder)?;
        self.control.data.last_segment = sequence;
        self.control.save()?;
        Ok(Segment::new(self.shared.identity, sequence, spare.size, path, Arc::clone(&spare.file)))
    }

    /// Puts away segments whose entries have all been purged, after the control file says that they don't
    /// count.
    fn retire_segments(&mut self, upto: LogId) -> Result<(), WriteError> {
        let first = {
            let tail = self.shared.tail.lock();
            let kept = tail.segments.values().find(|segment| {
                segment.sequence == self.segment.sequence || segment.next_index() > upto.index + 1
            });
            kept.map_or(self.segment.sequence, |segment| segment.sequence)
        };
        if first <= self.control.data.first_segment {
            return Ok(());
        }
        let before = self.control.data.clone();
        (self.control.data.first_segment, self.control.data.purged) = (first, Some(upto));
        if let Err(error) = self.control.save() {
            self.control.data = before;
            return Err(error.into());
        }
        let (retired, was_damaged) = {
            let mut tail = self.shared.tail.lock();
            let kept = tail.segments.split_off(&first);
            let was_damaged = tail.damage.is_some();
            tail.damage.take_if(|damage| damage.is_restored && damage.segment < first);
            (std::mem::replace(&mut tail.segments, kept), was_damaged)
        };
        let mut spares = self.shared.spares.lock();
        for segment in retired.into_values() {
            if was_damaged {
                Spares::discard(&*self.shared.disk, &segment.path);
                continue;
            }
            spares.retire(
                &*self.shared.disk,
                &self.shared.folder,
                segment,
                self.shared.options.segment_bytes,
            );
        }
        Ok(())
    }

    /// The queue is empty. If it stays empty, the log records that everything is on disk, so that a damaged
    /// last record can be distinguished from an interrupted write.
    fn rest(&mut self, rested: bool, closing: bool) -> Result<Turn, WriteError> {
        let was_marked = rested && self.marked;
        if self.settles_in().is_some_and(|time| closing || was_marked || time.is_zero()) {
            self.settle_vote()?;
            // Only one sync at a time, because somebody may be waiting by then.
            return Ok(Turn::Again);
        }
        if !self.marked && !rested && !closing {
            return Ok(Turn::WaitAtMost(self.shared.options.mark_delay));
        }
        if (!self.marked || (closing && !self.witness.names_end()))
            && !self.sealed
            && self.room() >= HEADER_BYTES + SEAL_BYTES
        {
            // If the last entry is damaged later, this still says which one it was.
            let tail = self.shared.tail.lock();
            let last = tail.last().filter(|_| tail.queue.is_empty());
            drop(tail);
            let last = *self.witness.end.insert(last.unwrap_or(index_only(0)));
            self.push(Kind::Mark, last, &[]);
            self.flush()?;
        }
        self.marked = true;
        if self.control.took < self.shared.options.mark_delay {
            // On a fast disk, this delays no election.
            self.control.complete()?;
        }
        Ok(match self.settles_in() {
            _ if closing => Turn::Done,
            Some(time) => Turn::WaitAtMost(time),
            None => Turn::Wait,
        })
    }

    /// Publishes how much room the segment has, and requests a spare in time.
    fn note_room(&self) {
        let room = if self.sealed { 0 } else { self.segment.size - self.durable };
        self.shared.room_bytes.store(room, Ordering::Relaxed);
        let reserve = (self.segment.size / 4).max(UNDER_WAY_BYTES).min(self.segment.size / 2);
        self.shared.reserve_bytes.store(reserve, Ordering::Relaxed);
        if room < self.segment.size / 2 && self.want_spare() {
            self.shared.wake_maker();
        }
    }

    /// Returns whether the maker has to be woken.
    fn want_spare(&self) -> bool {
        let mut spares = self.shared.spares.lock();
        spares.is_bulk = self.mean_group_bytes >= BULK_GROUP_BYTES;
        spares.want(self.next_size(), false)
    }

    /// The disk is full: everything stays in the queue, and nothing is reported (guarantee G-8).
    fn hold(&mut self, error: &io::Error) {
        if !self.held {
            self.held = true;
            tracing::warn!(folder = %self.shared.folder.display(), %error, "the log cannot grow, and its reserved space is used up: writes wait until that changes");
        }
    }

    fn explain(&self, error: io::Error) -> WriteError {
        WriteError::from(io::Error::new(
            error.kind(),
            format!("cannot write {}: {error}", self.segment.path.display()),
        ))
    }

    /// Nothing more can be promised. Notifies all who wait, and all who come later.
    fn fail(&mut self, error: &io::Error) {
        let queued = {
            let mut tail = self.shared.tail.lock();
            if tail.failed.is_none() {
                tail.failed = Some(error.to_string());
                if !tail.closing {
                    self.shared.broken.send_replace(Some(error.to_string()));
                    tracing::error!(folder = %self.shared.folder.display(), %error, "the log can no longer be written; this replica must be stopped");
                }
            }
            std::mem::take(&mut tail.queue)
        };
        let again = || io::Error::new(error.kind(), error.to_string());
        for callback in self.group.callbacks.drain(..) {
            callback.io_completed(Err(again()));
        }
        for job in self.jobs.drain(..).chain(queued) {
            match job {
                Job::Append { callback: Some(callback), .. } => callback.io_completed(Err(again())),
                Job::Vote { done: Some(done), .. } => drop(done.send(Err(again()))),
                _ => {}
            }
        }
        self.shared.room.notify_waiters();
    }
}
