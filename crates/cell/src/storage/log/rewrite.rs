//! Writes a log again, in place of a damaged one.
//!
//! The new segments are numbered after a hole, so they count for nothing until one write of the control file makes them the
//! log. A start that finds them before that sees damage, and begins the repair again.

use std::io;
use std::sync::Arc;

use super::control::{Control, ControlData};
use super::record::{Entry, Header, Kind, LogId, Seed, encode, encode_payload, index_only, weight};
use super::salvage::Salvage;
use super::segment::{PAGE_BYTES, encode_head, segment_name, sequence_of};
use super::spares::Spares;
use crate::storage::disk::Access;

/// A segment ends once it has this size.
const SEGMENT_BYTES: usize = 8 << 20;

/// A log that is being written. All its methods block.
pub(crate) struct Rewrite {
    old: Arc<Salvage>,
    control: ControlData,
    last: Option<LogId>,
    /// The entries of the next segment, and their size.
    entries: Vec<Entry>,
    bytes: usize,
}

impl Salvage {
    /// Begins a log with the same vote, whose entries follow `purged`.
    pub(crate) fn rewrite(self: Arc<Self>, purged: Option<LogId>) -> io::Result<Rewrite> {
        let old = self.control.clone().ok_or_else(|| io::Error::other("the vote is lost"))?;
        // A start would take the very next number for a segment that the writer was about to use.
        let last_segment = old.last_segment + 2;
        self.remove_segments(|sequence| sequence >= last_segment)?;
        // A full disk needs their room.
        Spares::discard_all(&*self.disk, &self.folder)?;
        let control = ControlData { purged, first_segment: last_segment + 1, last_segment, ..old };
        Ok(Rewrite { old: self, control, last: purged, entries: Vec::new(), bytes: 0 })
    }

    fn remove_segments(&self, is_removed: impl Fn(u64) -> bool) -> io::Result<()> {
        let names =
            self.disk.list(&self.folder)?.into_iter().filter(|it| sequence_of(it).is_some_and(&is_removed));
        names.for_each(|name| Spares::discard(&*self.disk, &self.folder.join(name)));
        self.disk.sync_directory(&self.folder)
    }
}

impl Rewrite {
    pub(crate) fn append(&mut self, entries: Vec<Entry>) -> io::Result<()> {
        for entry in entries {
            if self.bytes >= SEGMENT_BYTES {
                self.write_segment()?;
            }
            self.bytes += weight(&entry) as usize;
            self.entries.push(entry);
        }
        Ok(())
    }

    /// Makes this the log, and removes the old one.
    pub(crate) fn commit(mut self) -> io::Result<()> {
        self.write_segment()?;
        let Salvage { disk, folder, identity, .. } = &*self.old;
        disk.sync_directory(folder)?;
        let first = self.control.first_segment;
        Control::create_with(&**disk, folder, *identity, self.control)?;
        self.old.remove_segments(|sequence| sequence < first)
    }

    fn write_segment(&mut self) -> io::Result<()> {
        let Salvage { disk, folder, identity, committed, .. } = &*self.old;
        self.control.last_segment += 1;
        let sequence = self.control.last_segment;
        let next_index = self.last.map_or(0, |last| last.index + 1);
        let seed = Seed::new(*identity, sequence);
        let mut bytes = vec![0; PAGE_BYTES];
        let mut push = |kind, log_id: LogId, payload: &[u8]| {
            // The whole file is on disk before it counts.
            let length = payload.len() as u32;
            let durable = bytes.len() as u32;
            let committed = (*committed).min(log_id.index + 1);
            encode(&mut bytes, seed, Header { length, kind, log_id, committed, durable }, payload);
        };
        for entry in self.entries.drain(..) {
            let (kind, payload) = encode_payload(&entry).map_err(io::Error::other)?;
            push(kind, entry.log_id, &payload);
            self.last = Some(entry.log_id);
        }
        push(Kind::Seal, self.last.unwrap_or(index_only(0)), &[]);
        bytes.resize(bytes.len().next_multiple_of(PAGE_BYTES), 0);
        let head = encode_head(*identity, sequence, next_index, bytes.len() as u64);
        bytes[..PAGE_BYTES].copy_from_slice(&head);
        let file = disk.open(&folder.join(segment_name(sequence)), Access::Create)?;
        self.bytes = 0;
        file.write_all_at(&bytes, 0)?;
        file.sync_data()
    }
}
