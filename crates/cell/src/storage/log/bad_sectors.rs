//! Reads around the pages of a file that the disk has lost.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::segment::PAGE_BYTES;
use crate::storage::disk::{DiskFile, is_unreadable};

/// What a lost page reads as. Zeros would look like the end of the log.
const GARBAGE: u8 = 0xFF;

/// A file, only for reading, in which lost pages fail their checksums instead of the whole read.
pub(super) struct PatchedFile {
    file: Arc<dyn DiskFile>,
    /// The end of the last lost page that a read has met.
    lost_until: AtomicU64,
}

impl PatchedFile {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, lost_until: AtomicU64::new(0) }
    }

    /// Whether a read has met a lost page at or after this offset.
    pub(super) fn has_loss_from(&self, offset: u64) -> bool {
        self.lost_until.load(Ordering::Relaxed) > offset
    }
}

impl DiskFile for PatchedFile {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match self.file.read_exact_at(buffer, offset) {
            Err(error) if is_unreadable(&error) => {}
            read => return read,
        }
        let mut rest = buffer;
        let mut at = offset;
        while !rest.is_empty() {
            let (page, later) = rest.split_at_mut(rest.len().min(PAGE_BYTES - at as usize % PAGE_BYTES));
            let end = at + page.len() as u64;
            match self.file.read_exact_at(page, at) {
                Err(error) if is_unreadable(&error) => {
                    page.fill(GARBAGE);
                    self.lost_until.fetch_max(end, Ordering::Relaxed);
                }
                read => read?,
            }
            (rest, at) = (later, end);
        }
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn fill_with_zeros(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
