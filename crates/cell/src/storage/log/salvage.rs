//! Reads what is left of a damaged log, without changing its entries (guarantee G-4).
//!
//! A stretch that cannot be read is a *gap*. It may hide a truncation, so the entries before it need not be part of the log any
//! more. They only count as copies, and [`trace`](super::trace) decides which of them belong to the log.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::bad_sectors::PatchedFile;
use super::control::{CONTROL_NAME, Control, ControlData};
use super::lineage::{Run, Span};
use super::record::{ALIGNMENT, Entry, HEADER_BYTES, Header, Kind, LogId, index_only};
use super::segment::{self, Found, PAGE_BYTES, Scanner, Segment, segment_name, sequence_of};
use super::tail::{OnDisk, Place};
use super::{Identity, LogError, reader, witness};
use crate::storage::disk::{self, Access, Disk, DiskFile};

/// A read returns at most this many bytes of entries, but at least one entry.
const READ_BYTES: u64 = 1 << 20;
/// The size of a gap whose ends are not both known.
const UNKNOWN_BYTES: u64 = u64::MAX;

/// The intact parts of a log.
pub(crate) struct Salvage {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) folder: PathBuf,
    pub(super) identity: Identity,
    /// `None` if the vote is lost.
    pub(super) control: Option<ControlData>,
    /// The highest index that a record calls committed, plus one.
    pub(super) committed: u64,
    segments: BTreeMap<u64, Arc<Segment>>,
    copies: BTreeMap<LogId, Place>,
    /// What is known before each gap, and after the last one.
    runs: Vec<Run>,
    /// The index that follows the last run, if that is known.
    next: Option<u64>,
    /// The size of the gap after the last run.
    gap: Option<u64>,
    /// No snapshot of this replica has had a later index.
    snapshot_index: u64,
}

impl Salvage {
    /// Reads all segments. Blocks.
    pub(crate) fn read(
        disk: Arc<dyn Disk>,
        folder: &Path,
        identity: Identity,
        snapshot_index: u64,
    ) -> Result<Salvage, LogError> {
        let names = disk::names_in(&*disk, folder).map_err(LogError::io("list", folder))?;
        let has_control = names.iter().any(|name| name == CONTROL_NAME);
        let control = match has_control.then(|| Control::open(&*disk, folder, identity)) {
            None | Some(Err(LogError::Damaged { .. })) => None,
            Some(control) => Some(control?.data),
        };
        let mut found: Vec<u64> = names.iter().filter_map(|name| sequence_of(name)).collect();
        found.sort_unstable();
        let live = control.as_ref().map(|it| it.first_segment..=it.last_segment);
        found.retain(|sequence| live.as_ref().is_none_or(|live| live.contains(sequence)));
        let (mut expected, newest) = live.map_or((0, 0), std::ops::RangeInclusive::into_inner);
        let folder = folder.to_owned();
        let segments = BTreeMap::new();
        let copies = BTreeMap::new();
        let runs = vec![Run::new()];
        let committed = 0;
        let next = None;
        let gap = None;
        let mut salvage = Salvage {
            disk,
            folder,
            identity,
            control,
            committed,
            segments,
            copies,
            runs,
            next,
            gap,
            snapshot_index,
        };
        for sequence in found {
            if std::mem::replace(&mut expected, sequence + 1) != sequence {
                salvage.skip(UNKNOWN_BYTES);
            }
            salvage.read_segment(sequence, sequence == newest)?;
        }
        if expected <= newest {
            salvage.skip(UNKNOWN_BYTES);
        }
        Ok(salvage)
    }

    /// The id of the last entry that the log had. `None` if that or the vote is lost, so that the replica cannot know what it
    /// has promised.
    pub(crate) fn last(&self) -> Option<LogId> {
        let next = self.next.filter(|_| self.gap.is_none() && self.control.is_some())?;
        self.run_end().filter(|last| last.index + 1 == next)
    }

    /// What is known of the ids of the entries.
    pub(crate) fn runs(&self) -> Vec<Run> {
        self.runs.clone()
    }

    /// The first entries of a span, as far as they have an intact copy here. Blocks.
    pub(crate) fn entries(&self, span: Span) -> io::Result<Vec<Entry>> {
        let mut bytes = 0;
        let wanted = (span.first..=span.last).map_while(|index| {
            let log_id = span.id_at(index)?;
            let place = *self.copies.get(&log_id)?;
            bytes += u64::from(place.length) + HEADER_BYTES as u64;
            let segment = Arc::clone(self.segments.get(&place.segment)?);
            (bytes <= READ_BYTES || index == span.first).then_some(OnDisk { log_id, place, segment })
        });
        reader::read(&wanted.collect::<Vec<_>>())
    }

    /// The first index of a span that has no intact copy here.
    pub(crate) fn first_lost(&self, span: Span) -> Option<u64> {
        (span.first..=span.last)
            .find(|index| span.id_at(*index).is_none_or(|id| !self.copies.contains_key(&id)))
    }

    fn read_segment(&mut self, sequence: u64, is_newest: bool) -> Result<(), LogError> {
        let path = self.folder.join(segment_name(sequence));
        let file = self.disk.open(&path, Access::Read).map_err(LogError::io("open", &path))?;
        let patched = Arc::new(PatchedFile::new(file));
        let file: Arc<dyn DiskFile> = patched.clone();
        let length = file.length().map_err(LogError::io("read", &path))?;
        let next_index = match segment::open(&path, Arc::clone(&file), self.identity, sequence) {
            Err(LogError::Damaged { .. }) => None,
            opened => Some(opened?.1),
        };
        if self.segments.is_empty() && self.gap.is_none() {
            self.next = next_index;
            self.control.as_ref().and_then(|it| it.purged).into_iter().for_each(|purged| self.purge(purged));
        }
        let segment = Arc::new(Segment::new(self.identity, sequence, length, path, file));
        self.segments.insert(sequence, Arc::clone(&segment));
        let mut scanner = Scanner::new(&segment);
        let mut offset = PAGE_BYTES as u64;
        let witness = witness::read(&mut scanner)?.filter(|_| is_newest);
        loop {
            let found = scanner.at(offset)?;
            if let Found::Record { header, next } = found {
                self.take_up(
                    &header,
                    Place { segment: sequence, offset: offset as u32, length: header.length },
                );
                offset = next;
                match header.kind {
                    Kind::Seal => return Ok(()),
                    _ => continue,
                }
            }
            let witness = witness.filter(|witness| offset < u64::from(witness.durable));
            if is_newest && witness.is_none() && scanner.leftovers(offset)?.newer.is_none() {
                // This is the end, unless the file was cut off, or the last record is complete or cannot be read.
                let is_end = match found {
                    Found::Nothing => next_index.is_some() || offset + HEADER_BYTES as u64 <= length,
                    _ => {
                        next_index.is_some()
                            && !patched.has_loss_from(offset)
                            && !scanner.is_one_bit_off(offset)?
                    }
                };
                self.gap = if is_end { self.gap } else { Some(UNKNOWN_BYTES) };
                return Ok(());
            }
            let Some(resumed) = next_record(&mut scanner, offset)? else {
                self.skip(UNKNOWN_BYTES);
                witness.iter().for_each(|witness| self.take_up(witness, Place::NOWHERE));
                return Ok(());
            };
            self.skip(resumed - std::mem::replace(&mut offset, resumed));
        }
    }

    fn skip(&mut self, bytes: u64) {
        self.gap = Some(self.gap.unwrap_or(0).saturating_add(bytes));
    }

    fn take_up(&mut self, header: &Header, place: Place) {
        let id = header.log_id;
        self.committed = self.committed.max(header.committed);
        match header.kind {
            Kind::Blank | Kind::Normal | Kind::Membership => {
                self.copies.insert(id, place);
                self.continue_with(id);
            }
            Kind::Mark | Kind::Seal if id == index_only(0) => {}
            Kind::Mark | Kind::Seal if Some(id) == self.run_end() => {
                (self.next, self.gap) = (Some(id.index + 1), None)
            }
            Kind::Mark | Kind::Seal => self.begin_run(id),
            Kind::Truncate => self.truncate(id.index),
            Kind::Purge if self.gap.is_none() => self.purge(id),
            Kind::Purge => {}
        }
    }

    fn run_end(&self) -> Option<LogId> {
        self.runs.last()?.last().map(Span::last_id)
    }

    fn begin_run(&mut self, id: LogId) {
        self.runs.push(vec![Span::of(id)]);
        (self.next, self.gap) = (Some(id.index + 1), None);
    }

    fn continue_with(&mut self, id: LogId) {
        let follows = self.run_end().is_some_and(|end| match self.gap {
            None => end.index + 1 == id.index,
            // One record cannot both remove an entry and replace it. But it can be the purge that follows a snapshot.
            Some(bytes) => {
                bytes < 2 * HEADER_BYTES as u64
                    && (1..=2).contains(&id.index.wrapping_sub(end.index))
                    && end.index >= self.snapshot_index
            }
        });
        let Some(run) = self.runs.last_mut().filter(|_| follows) else { return self.begin_run(id) };
        match run.last_mut().filter(|span| span.leader == id.leader_id) {
            Some(span) => span.last = id.index,
            None => run.push(Span::of(id)),
        }
        (self.next, self.gap) = (Some(id.index + 1), None);
    }

    fn truncate(&mut self, next: u64) {
        let mut run = self.runs.last().filter(|_| self.gap.is_none()).cloned().unwrap_or_default();
        run.retain(|span| span.first < next);
        run.iter_mut().for_each(|span| span.last = span.last.min(next - 1));
        self.runs.push(run);
        (self.next, self.gap) = (Some(next), None);
    }

    fn purge(&mut self, upto: LogId) {
        if self.next.is_some_and(|next| upto.index + 1 >= next) && self.run_end() != Some(upto) {
            self.begin_run(upto);
        }
    }
}

/// The offset of the first intact record after the one at `offset`.
fn next_record(scanner: &mut Scanner<'_>, mut offset: u64) -> Result<Option<u64>, LogError> {
    while let Some(at) = scanner.candidate(offset + ALIGNMENT as u64)? {
        if matches!(scanner.at(at)?, Found::Record { .. }) {
            return Ok(Some(at));
        }
        offset = at;
    }
    Ok(None)
}
