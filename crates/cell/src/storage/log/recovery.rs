//! Opens a log: reads its segments in order and distinguishes an interrupted write from damage (guarantee
//! G-4).
//!
//! A crash can only damage data that was written after the last sync, and each record contains how far its
//! segment had been synced when it was written. A damaged record before such an offset therefore means that
//! the disk lost data. So does one in a segment that others follow. A damaged record after all these offsets
//! is the unfinished end of the last write, unless it is complete except for one bit, which an interrupted
//! write doesn't cause.

use std::path::Path;
use std::sync::Arc;

use super::control::{CONTROL_NAME, Control};
use super::record::{Header, Kind};
use super::segment::{self, Found, PAGE_BYTES, Scanner, Segment, segment_name, sequence_of};
use super::spares::Spares;
use super::tail::{Place, Tail};
use super::vote_rules::Votes;
use super::{Identity, LogError, witness};
use crate::storage::disk::{self, Access, Disk};

pub(super) struct Recovered {
    pub(super) tail: Tail,
    pub(super) control: Control,
    /// The newest segment and where it ends. `None` before the first one is created.
    pub(super) active: Option<Active>,
    /// Segments that no longer belong to the log.
    pub(super) retired: Vec<Arc<Segment>>,
    /// The highest value of [`Header::committed`] in any record.
    committed: u64,
}

pub(super) struct Active {
    pub(super) segment: Arc<Segment>,
    pub(super) end: u64,
    pub(super) sealed: bool,
}

/// The part of the log that a start has to read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Needed {
    /// The last entry of the snapshot. It and all later ones are read.
    pub(crate) snapshot_index: u64,
    /// At least this much is read, if the log is that long.
    pub(crate) bytes: u64,
}

impl Needed {
    /// The position of the first segment to read. Each comes with the index of its first entry.
    fn first_of(self, segments: &[(Segment, u64)]) -> usize {
        let mut bytes = 0;
        let is_enough = |(segment, next_index): &(Segment, u64)| {
            bytes += segment.size;
            bytes >= self.bytes && *next_index <= self.snapshot_index
        };
        // The newest segment is always read. It is not counted, because it may be empty.
        segments[..segments.len().saturating_sub(1)].iter().rposition(is_enough).unwrap_or(0)
    }
}

/// Reads the log in `folder`, or the `needed` part of it. With `create`, an empty folder gets an empty log.
pub(super) fn recover(
    disk: &dyn Disk,
    folder: &Path,
    identity: Identity,
    create: bool,
    needed: Option<Needed>,
) -> Result<Recovered, LogError> {
    if create {
        disk::make_folder(disk, folder).map_err(LogError::io("create", folder))?;
    }
    let names = match disk.list(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(LogError::damaged(&folder.join(CONTROL_NAME), 0, "the log folder is missing"));
        }
        names => names.map_err(LogError::io("list", folder))?,
    };
    let mut sequences: Vec<u64> = names.iter().filter_map(|name| sequence_of(name)).collect();
    sequences.sort_unstable();
    if !names.iter().any(|name| name == CONTROL_NAME) {
        if !create || !sequences.is_empty() {
            let what = "the control file, which holds the vote, is missing";
            return Err(LogError::damaged(&folder.join(CONTROL_NAME), 0, what));
        }
        return Control::create(disk, folder, identity).map(Recovered::new);
    }
    let mut log = Recovered::new(Control::open(disk, folder, identity)?);
    let live = live_segments(disk, folder, &mut log.control, &sequences)?;
    let segments = live.iter().map(|sequence| open_segment(disk, folder, identity, *sequence));
    let segments = segments.collect::<Result<Vec<_>, _>>()?;
    let first = needed.map_or(0, |needed| needed.first_of(&segments));
    log.tail.has_unread_segments = first > 0;
    for (at, (segment, next_index)) in segments.into_iter().enumerate() {
        let segment = Arc::new(segment);
        if at >= first {
            log.read_segment(&segment, next_index, at + 1 == live.len())?;
        }
        log.tail.segments.insert(segment.sequence, segment);
    }
    log.retired = retired_segments(disk, folder, identity, &sequences, log.control.data.first_segment);
    // A rename that this process can see may not be on disk yet.
    disk.sync_directory(folder).map_err(LogError::io("sync", folder))?;
    if let Some(purged) = log.control.data.purged {
        log.tail.purge(purged);
    }
    // The committed index is stored with the next record, so it is never higher than the log's last index. It may
    // be lower than the purge point.
    log.tail.committed =
        log.committed.checked_sub(1).and_then(|index| log.tail.log_id(index).or(log.tail.purged));
    Ok(log)
}

/// The sequence numbers of the segments that belong to the log. None of them may be missing.
fn live_segments(
    disk: &dyn Disk,
    folder: &Path,
    control: &mut Control,
    found: &[u64],
) -> Result<Vec<u64>, LogError> {
    let first = control.data.first_segment;
    let last = control.data.last_segment;
    if let Some(missing) = (first..=last).find(|sequence| found.binary_search(sequence).is_err()) {
        let path = folder.join(segment_name(missing));
        return Err(LogError::damaged(&path, 0, "the file is missing"));
    }
    let newest = found.last().copied().unwrap_or(0);
    if newest > last + 1 {
        let what = format!("segment {newest} exists, but the newest known one is {last}");
        return Err(LogError::damaged(&folder.join(segment_name(newest)), 0, what));
    }
    if newest == last + 1 {
        // A crash interrupted the writer after it created the segment and before it recorded it, so the
        // segment is still empty. Its name may not be on disk either, which it must be before the segment is
        // recorded.
        disk.sync_directory(folder).map_err(LogError::io("sync", folder))?;
        control.data.last_segment = newest;
        control.save()?;
    }
    Ok((first..=control.data.last_segment).collect())
}

fn open_segment(
    disk: &dyn Disk,
    folder: &Path,
    identity: Identity,
    sequence: u64,
) -> Result<(Segment, u64), LogError> {
    let path = folder.join(segment_name(sequence));
    let file = disk.open(&path, Access::Write).map_err(LogError::io("open", &path))?;
    segment::open(&path, file, identity, sequence)
}

/// Finds segments that were recorded as unneeded when a crash interrupted the writer before it put their
/// files away.
fn retired_segments(
    disk: &dyn Disk,
    folder: &Path,
    identity: Identity,
    found: &[u64],
    first: u64,
) -> Vec<Arc<Segment>> {
    let mut retired = Vec::new();
    for sequence in found.iter().filter(|sequence| **sequence < first) {
        match open_segment(disk, folder, identity, *sequence) {
            Ok((segment, _)) => retired.push(Arc::new(segment)),
            // The contents are no longer needed.
            Err(_) => Spares::discard(disk, &folder.join(segment_name(*sequence))),
        }
    }
    retired
}

/// What was found in a segment.
struct Records {
    /// Where the last record ends.
    end: u64,
    /// Whether the last record is a seal.
    sealed: bool,
    /// The offset up to which the segment was certainly synced.
    durable: u64,
}

impl Recovered {
    /// A log of which no segment has been read yet.
    fn new(control: Control) -> Self {
        let mut tail = Tail::default();
        tail.votes = Votes { given: control.data.vote, on_disk: control.data.vote };
        Self { tail, control, active: None, retired: Vec::new(), committed: 0 }
    }

    fn read_segment(
        &mut self,
        segment: &Arc<Segment>,
        next_index: u64,
        is_last: bool,
    ) -> Result<(), LogError> {
        if !self.tail.is_empty() && next_index != self.tail.next() {
            let what = format!(
                "the segment begins with entry {next_index}, but entry {} comes next",
                self.tail.next()
            );
            return Err(LogError::damaged(&segment.path, 40, what));
        }
        let Records { end, sealed, durable } = self.read_records(segment, is_last)?;
        if is_last && !sealed {
            clear_end(segment, end)?;
        }
        if is_last {
            // Entries that a killed process had written but not synced count from now on.
            write_again(segment, durable, end)?;
            segment.file.sync_data().map_err(LogError::io("sync", &segment.path))?;
            // Reading has cached the segment in large folios, of which each append would dirty one.
            segment.file.evict(0, segment.size);
            self.active = Some(Active { segment: Arc::clone(segment), end, sealed });
        }
        Ok(())
    }

    /// Reads the records of a segment into memory.
    fn read_records(&mut self, segment: &Arc<Segment>, is_last: bool) -> Result<Records, LogError> {
        let mut scanner = Scanner::new(segment);
        let mut offset = PAGE_BYTES as u64;
        let mut durable = witness::read(&mut scanner)?.map_or(0, |witness| u64::from(witness.durable));
        let what = loop {
            match scanner.at(offset)? {
                Found::Record { header, next } => {
                    durable = durable.max(u64::from(header.durable));
                    self.take_up(segment, offset, &header, next - offset)?;
                    offset = next;
                    if header.kind == Kind::Seal {
                        return Ok(Records { end: offset, sealed: true, durable });
                    }
                }
                _ if offset < durable => break "a record that had been synced does not match its checksum",
                _ if !is_last => break "a record does not match its checksum, and later segments follow",
                Found::Garbage { .. } if scanner.is_one_bit_off(offset)? => {
                    break "one bit of a record differs from what was written";
                }
                _ => return Ok(Records { end: offset, sealed: false, durable }),
            }
        };
        Err(LogError::damaged(&segment.path, offset, what))
    }

    fn take_up(
        &mut self,
        segment: &Arc<Segment>,
        offset: u64,
        header: &Header,
        bytes: u64,
    ) -> Result<(), LogError> {
        self.committed = self.committed.max(header.committed);
        match header.kind {
            Kind::Truncate => self.tail.truncate(header.log_id.index),
            Kind::Purge => self.tail.purge(header.log_id),
            kind if kind.is_entry() => {
                let place = Place { segment: segment.sequence, offset: offset as u32, length: header.length };
                segment.note_entry(header.log_id.index);
                let taken = self.tail.push(header.log_id, bytes, place);
                taken.map_err(|what| LogError::damaged(&segment.path, offset, what))?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Writes data again that can be read but may never have been synced. If syncing it failed, the operating
/// system keeps it in memory and marks it as written, so that no later sync writes it: a power cut would
/// remove it after it was acknowledged (Rebello and others, "Can Applications Recover from fsync Failures?",
/// 2020).
fn write_again(segment: &Segment, durable: u64, end: u64) -> Result<(), LogError> {
    let from = durable / PAGE_BYTES as u64 * PAGE_BYTES as u64;
    let mut bytes = vec![0; end.saturating_sub(from) as usize];
    segment.file.read_exact_at(&mut bytes, from).map_err(LogError::read(&segment.path, from))?;
    segment.file.write_all_at(&bytes, from).map_err(LogError::io("write", &segment.path))
}

/// Examines what follows the last intact record. Synced data there means damage. Data that was never synced
/// is cleared, so that it isn't found when the log has grown that far.
fn clear_end(segment: &Segment, end: u64) -> Result<(), LogError> {
    let mut scanner = Scanner::new(segment);
    let torn = matches!(scanner.at(end)?, Found::Garbage { torn: true });
    let leftovers = scanner.leftovers(end)?;
    if let Some(newer) = leftovers.newer {
        let what = format!(
            "a record that had been synced does not match its checksum: the record at byte {newer} was written after it"
        );
        return Err(LogError::damaged(&segment.path, end, what));
    }
    if torn || leftovers.end > end {
        tracing::warn!(path = %segment.path.display(), offset = end, "the log ended in an incomplete write, which was removed");
    }
    let clear = leftovers.end.next_multiple_of(PAGE_BYTES as u64).min(segment.size);
    if clear > end {
        let zeros = vec![0; (clear - end) as usize];
        segment.file.write_all_at(&zeros, end).map_err(LogError::io("write", &segment.path))?;
    }
    Ok(())
}
