//! A segment of the archive: consecutive committed log entries, without their secrets.

use std::io::{self, Read, Write};

use bramah_machine::{Batch, State, batch_without_secrets};
use bytes::{Buf, Bytes};
use openraft::EntryPayload;

use super::error::BackupError;
use super::head::Head;
use super::read::ChunkReader;
use crate::storage::log;
use crate::storage::snapshots::format::ChunkWriter;

const MAGIC: &[u8; 8] = b"bramarc\n";

/// A segment ends once it has this many bytes.
const FULL_BYTES: usize = 8 << 20;

/// The bytes of an entry's term and length.
const FRAME_BYTES: usize = 12;

/// Consecutive committed log entries of one history. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    pub(super) history: u64,
    first: u64,
    pub(super) entries: Vec<Entry>,
    /// The revisions of the tree and of the keyspace after the last entry, if the replica had that state.
    pub(super) revisions: Option<(u64, i64)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) term: u64,
    /// Empty for an entry that does not concern the state, such as a change of the members.
    pub(super) batch: Bytes,
}

impl Segment {
    /// Reads the entries from `first` on, at most up to `applied`, after which the state is `state`. `read` returns the first
    /// entries from an index on.
    pub(crate) async fn read<F: Future<Output = io::Result<Vec<log::Entry>>>>(
        read: impl Fn(u64) -> F,
        first: u64,
        applied: u64,
        state: &State,
    ) -> io::Result<Self> {
        let mut segment = Self { history: state.history().id, first, entries: Vec::new(), revisions: None };
        let mut bytes = 0;
        while bytes < FULL_BYTES && segment.next() <= applied {
            let next = segment.next();
            let read = read(next).await?;
            if read.is_empty() || !read.iter().zip(next..).all(|(entry, index)| entry.log_id.index == index) {
                let text = format!("the log no longer has entry {next}");
                return Err(io::Error::new(io::ErrorKind::NotFound, text));
            }
            for entry in read {
                let batch = match entry.payload {
                    EntryPayload::Normal(batch) => {
                        batch_without_secrets(batch.0).map_err(io::Error::other)?
                    }
                    EntryPayload::Blank | EntryPayload::Membership(_) => Bytes::new(),
                };
                bytes += FRAME_BYTES + batch.len();
                segment.entries.push(Entry { term: entry.log_id.leader_id.term, batch });
            }
        }
        segment.revisions = (segment.last() == applied).then(|| revisions(state));
        Ok(segment)
    }

    /// The id of its history.
    pub fn history(&self) -> u64 {
        self.history
    }

    /// The index of its first entry.
    pub fn first(&self) -> u64 {
        self.first
    }

    /// The index of its last entry.
    pub fn last(&self) -> u64 {
        self.next() - 1
    }

    fn next(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// Whether it has half the size at which a segment ends.
    pub fn is_large(&self) -> bool {
        self.entries.iter().map(|entry| FRAME_BYTES + entry.batch.len()).sum::<usize>() >= FULL_BYTES / 2
    }

    /// Adds the later entries of a segment that continues this one. Returns whether it does.
    pub fn append(&mut self, later: Segment) -> bool {
        let continues = later.history == self.history && (later.first..=later.last()).contains(&self.next());
        if continues {
            let known = (self.next() - later.first) as usize;
            self.entries.extend(later.entries.into_iter().skip(known));
            self.revisions = later.revisions;
        }
        continues
    }

    /// Whether both have the same entries wherever they overlap.
    pub fn agrees_with(&self, other: &Segment) -> bool {
        let first = self.first.max(other.first);
        let [ours, theirs] = [self, other].map(|one| one.entries.iter().skip((first - one.first) as usize));
        ours.zip(theirs).all(|(ours, theirs)| ours == theirs)
    }

    /// Whether it ends with the newest entry that the replica had applied.
    pub fn is_up_to_date(&self) -> bool {
        self.revisions.is_some()
    }

    /// The wall-clock time of its last entry that has one, in milliseconds since 1970.
    pub fn time_ms(&self) -> Option<u64> {
        self.entries.iter().rev().find_map(|entry| Batch::wall_time_ms(&entry.batch))
    }

    /// Encodes the segment as a complete file.
    ///
    /// # Errors
    /// None are expected.
    pub fn encode(&self) -> io::Result<Bytes> {
        let history = format!("{:016x}", self.history);
        let last = self.last();
        let mut lines: Vec<(&str, &dyn std::fmt::Display)> =
            vec![("history", &history), ("first", &self.first), ("last", &last)];
        if let Some((tree, keyspace)) = &self.revisions {
            lines.push(("revision", tree));
            lines.push(("keyspace revision", keyspace));
        }
        let head = Head::encode(MAGIC, &lines)?;
        let length: usize = self.entries.iter().map(|entry| FRAME_BYTES + entry.batch.len()).sum();
        let mut body = ChunkWriter::begin(&head, Vec::with_capacity(length + length / 1_000 + 1_000))?;
        for Entry { term, batch } in &self.entries {
            body.write_all(&term.to_le_bytes())?;
            body.write_all(&(batch.len() as u32).to_le_bytes())?;
            body.write_all(batch)?;
        }
        Ok(body.finish()?.into())
    }

    /// Checks and decodes a whole file.
    ///
    /// # Errors
    /// If it is not a complete segment.
    pub fn decode(mut bytes: &[u8]) -> Result<Self, BackupError> {
        let mut body = Vec::with_capacity(bytes.len());
        let head = Head::read(MAGIC, &mut bytes)?;
        let mut chunks = ChunkReader::after(&head.bytes, bytes);
        chunks.read_to_end(&mut body).map_err(|error| chunks.failure().unwrap_or(error.into()))?;
        let lines = || Some((head.hex("history")?, head.get::<u64>("first")?, head.get::<u64>("last")?));
        let (history, first, last) = lines().ok_or(Head::LACKS_A_LINE)?;
        let count = last.checked_add(1).and_then(|next| next.checked_sub(first)).filter(|count| *count > 0);
        let entries = entries_in(body.into()).filter(|entries| Some(entries.len() as u64) == count);
        let what = "its entries do not match its header";
        let entries = entries.ok_or(BackupError::Damaged { offset: head.bytes.len() as u64, what })?;
        Ok(Self {
            history,
            first,
            entries,
            revisions: head.get("revision").zip(head.get("keyspace revision")),
        })
    }
}

fn entries_in(mut body: Bytes) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    while !body.is_empty() {
        let term = body.try_get_u64_le().ok()?;
        let length = body.try_get_u32_le().ok()? as usize;
        entries.push(Entry { term, batch: (length <= body.len()).then(|| body.split_to(length))? });
    }
    Some(entries)
}

/// The revisions of the tree and of the keyspace.
pub(super) fn revisions(state: &State) -> (u64, i64) {
    (state.revision(), state.keyspace().store().revision())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cut_and_flipped_bit_is_found() {
        let entries = vec![Entry { term: 2, batch: Bytes::new() }, Entry { term: 3, batch: "batch".into() }];
        let segment = Segment { history: 7, first: 9, entries, revisions: Some((4, 5)) };
        let mut bytes = segment.encode().unwrap().to_vec();
        assert!(bytes == include_bytes!("../../__fuzz__/segment/corpus/plain"), "the format has changed");
        assert_eq!(Segment::decode(&bytes).unwrap(), segment);
        for place in 0..bytes.len() {
            assert!(Segment::decode(&bytes[..place]).is_err(), "cut at {place}");
            bytes[place] ^= 1 << (place % 8);
            assert!(Segment::decode(&bytes).is_err(), "byte {place}");
            bytes[place] ^= 1 << (place % 8);
        }
    }
}
