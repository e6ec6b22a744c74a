//! A complete snapshot file, and its body as a stream.

use std::fmt;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use super::format::SnapshotReader;
use super::{Meta, SnapshotError};
use crate::storage::disk::DiskFile;

/// A body leaves the page cache in steps of this size as it is read, so that the decoded state can reuse that memory.
const EVICTION_BYTES: u64 = 8 << 20;

/// A complete snapshot. Clones refer to the same file, which can still be read after a newer snapshot has
/// replaced it.
#[derive(Clone)]
pub struct SnapshotFile {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) path: std::path::PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) cell_id: u64,
    pub(super) meta: Meta,
    pub(super) length: u64,
    pub(super) body_bytes: u64,
    pub(super) checksum: u32,
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.inner.path.display())
    }
}

impl SnapshotFile {
    /// Opens a file and checks its beginning and end. The body is checked when it is read.
    pub(super) fn open(path: &Path, file: Arc<dyn DiskFile>, cell_id: u64) -> Result<Self, SnapshotError> {
        let (reader, meta) = SnapshotReader::begin(path, file, cell_id)?;
        let (body_bytes, checksum) = reader.peek_end()?;
        let SnapshotReader { path, file, length, .. } = reader;
        Ok(Self { inner: Arc::new(Inner { path, file, cell_id, meta, length, body_bytes, checksum }) })
    }

    /// The snapshot's last log id and membership.
    pub fn meta(&self) -> &Meta {
        &self.inner.meta
    }

    /// The name of the file when it was opened.
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// The file's length in bytes, which is what other replicas receive.
    pub fn length(&self) -> u64 {
        self.inner.length
    }

    /// The body's length in bytes.
    pub fn body_bytes(&self) -> u64 {
        self.inner.body_bytes
    }

    /// The checksum of the whole file. Together with the metadata and the length, it identifies this exact
    /// file.
    pub fn checksum(&self) -> u32 {
        self.inner.checksum
    }

    /// Whether both are copies of the same file.
    pub(super) fn is_same(&self, other: &SnapshotFile) -> bool {
        let key = |file: &SnapshotFile| (file.length(), file.checksum());
        key(self) == key(other) && self.meta() == other.meta()
    }

    /// At most `limit` bytes of the file from `offset` on, and none at its end. Blocks.
    pub fn read_at(&self, offset: u64, limit: usize) -> io::Result<Vec<u8>> {
        let length = self.inner.length.saturating_sub(offset).min(limit as u64);
        let mut bytes = vec![0; length as usize];
        self.inner
            .file
            .read_exact_at(&mut bytes, offset)
            .map_err(SnapshotError::read(self.path(), offset))?;
        Ok(bytes)
    }

    /// The body from the beginning. It is checked while it is read. Reading blocks.
    pub fn body(&self) -> io::Result<SnapshotBody> {
        Ok(SnapshotBody::new(self.reader()?))
    }

    /// Reads the whole file and verifies all checksums. Blocks.
    pub fn verify(&self) -> Result<(), SnapshotError> {
        self.reader()?.skip_to_end()
    }

    pub(super) fn reader(&self) -> Result<SnapshotReader, SnapshotError> {
        Ok(SnapshotReader::begin(self.path(), Arc::clone(&self.inner.file), self.inner.cell_id)?.0)
    }
}

/// The body of a snapshot. Only one chunk at a time is in memory.
pub struct SnapshotBody {
    reader: SnapshotReader,
    chunk: Vec<u8>,
    read: usize,
    ended: bool,
}

impl SnapshotBody {
    pub(super) fn new(reader: SnapshotReader) -> Self {
        Self { reader, chunk: Vec::new(), read: 0, ended: false }
    }

    /// Whether the whole file has been read and checked.
    pub(super) fn has_ended(&self) -> bool {
        self.ended
    }

    fn advance(&mut self) -> io::Result<()> {
        self.read = 0;
        let begin = self.reader.position.offset;
        // A caller that reads on after an error must not get the damaged bytes.
        self.ended = !self.reader.chunk(&mut self.chunk).inspect_err(|_| self.chunk.clear())?;
        let [from, to] = [begin, self.reader.position.offset].map(|offset| offset - offset % EVICTION_BYTES);
        self.reader.file.evict(from, to);
        Ok(())
    }

    /// The next chunk, or `None` after the last one.
    pub(super) fn take_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.advance()?;
        Ok((!self.ended).then(|| std::mem::take(&mut self.chunk)))
    }
}

impl Read for SnapshotBody {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.read == self.chunk.len() && !self.ended && !buffer.is_empty() {
            self.advance()?;
        }
        let length = buffer.len().min(self.chunk.len() - self.read);
        buffer[..length].copy_from_slice(&self.chunk[self.read..self.read + length]);
        self.read += length;
        Ok(length)
    }
}
