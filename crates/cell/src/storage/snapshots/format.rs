//! The format of a snapshot file: a head, the body in chunks with a checksum each, and an end.
//!
//! `docs/formats.md` shows the bytes. Other replicas receive the same file, so nothing in it identifies a
//! replica.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Meta, SnapshotError};
use crate::storage::disk::DiskFile;
use crate::storage::head::{self, u32_at, u64_at};

pub(super) const HEAD_BYTES: usize = 32;
pub(crate) const CHUNK_HEAD_BYTES: usize = 8;
pub(crate) const END_BYTES: usize = 40;
/// The size of each chunk except the last one.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;
/// The largest chunk that is accepted. Without a limit, a damaged length could request any amount of memory.
pub(crate) const MAX_CHUNK_BYTES: u32 = 4 << 20;
const MAX_META_BYTES: u32 = 1 << 20;
const MAGIC: &[u8; 8] = b"bramsnp\n";
const END_MAGIC: &[u8; 8] = b"bramend\n";
const VERSION: u32 = 1;

/// The head, followed by the meta data.
pub(super) fn encode_head(cell_id: u64, meta: &Meta) -> Result<Vec<u8>, postcard::Error> {
    let meta = postcard::to_stdvec(meta)?;
    let length = (meta.len() as u32).to_le_bytes();
    Ok(head::encode(MAGIC, VERSION, &[&cell_id.to_le_bytes(), &length, &[0; 4], &meta]))
}

pub(crate) fn encode_chunk_head(number: u64, data: &[u8]) -> [u8; CHUNK_HEAD_BYTES] {
    let mut bytes = [0; CHUNK_HEAD_BYTES];
    bytes[..4].copy_from_slice(&(data.len() as u32).to_le_bytes());
    bytes[4..].copy_from_slice(&chunk_checksum(number, data).to_le_bytes());
    bytes
}

fn chunk_checksum(number: u64, data: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), data)
}

/// What the end of a file contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) body_bytes: u64,
    pub(crate) chunks: u64,
    /// The checksum of all bytes before it.
    pub(crate) checksum: u32,
}

/// Encodes the end. `checksum` covers all bytes before it and is continued over the first fields of the end.
pub(crate) fn encode_end(body_bytes: u64, chunks: u64, checksum: u32) -> ([u8; END_BYTES], End) {
    let mut bytes = [0; END_BYTES];
    // An empty chunk ends the body.
    bytes[..CHUNK_HEAD_BYTES].copy_from_slice(&encode_chunk_head(chunks, &[]));
    bytes[8..16].copy_from_slice(&body_bytes.to_le_bytes());
    bytes[16..24].copy_from_slice(&chunks.to_le_bytes());
    let checksum = crc32c::crc32c_append(checksum, &bytes[..24]);
    bytes[24..28].copy_from_slice(&checksum.to_le_bytes());
    bytes[32..].copy_from_slice(END_MAGIC);
    (bytes, End { body_bytes, chunks, checksum })
}

/// Reads a file from the beginning.
pub(super) struct SnapshotReader {
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) length: u64,
    /// Everything before this offset is intact.
    pub(super) offset: u64,
    chunks: u64,
    body_bytes: u64,
    /// The checksum of everything before `offset`.
    checksum: u32,
}

/// Where a reader stands between two chunks.
#[derive(Clone, Copy)]
pub(super) struct Position {
    offset: u64,
    chunks: u64,
    body_bytes: u64,
    checksum: u32,
}

impl SnapshotReader {
    /// Reads the head.
    pub(super) fn begin(
        path: &Path,
        file: Arc<dyn DiskFile>,
        cell_id: u64,
    ) -> Result<(Self, Meta), SnapshotError> {
        let length = file.length().map_err(SnapshotError::io("read", path))?;
        let mut reader =
            Self { path: path.to_owned(), file, length, offset: 0, chunks: 0, body_bytes: 0, checksum: 0 };
        let mut head = vec![0; HEAD_BYTES];
        reader.read(&mut head)?;
        if &head[..8] != MAGIC {
            return Err(reader.damaged("this is not a snapshot"));
        }
        let meta_bytes = u32_at(&head, 24);
        if meta_bytes > MAX_META_BYTES {
            return Err(reader.damaged("the header does not match its checksum"));
        }
        head.resize(HEAD_BYTES + meta_bytes as usize, 0);
        reader.read(&mut head)?;
        let Some(version) = head::checked_version(&head) else {
            return Err(reader.damaged("the header does not match its checksum"));
        };
        if version != VERSION {
            return Err(SnapshotError::Version { path: path.to_owned(), found: version, known: VERSION });
        }
        if u64_at(&head, 16) != cell_id {
            let (path, found) = (path.to_owned(), u64_at(&head, 16));
            return Err(SnapshotError::Foreign { path, found, cell: cell_id });
        }
        let meta = postcard::from_bytes(&head[HEAD_BYTES..])
            .map_err(|error| reader.damaged(format!("the header cannot be read: {error}")))?;
        reader.pass(&head);
        Ok((reader, meta))
    }

    pub(super) fn position(&self) -> Position {
        let Self { offset, chunks, body_bytes, checksum, .. } = *self;
        Position { offset, chunks, body_bytes, checksum }
    }

    /// Continues where an earlier reader of the file stood, unless the file is shorter now.
    pub(super) fn skip_to(&mut self, Position { offset, chunks, body_bytes, checksum }: Position) {
        if offset <= self.length {
            (self.offset, self.chunks, self.body_bytes, self.checksum) =
                (offset, chunks, body_bytes, checksum);
        }
    }

    /// Reads the next chunk into `data`. Returns false if there are no more.
    pub(super) fn chunk(&mut self, data: &mut Vec<u8>) -> Result<bool, SnapshotError> {
        let mut head = [0; CHUNK_HEAD_BYTES];
        self.read(&mut head)?;
        let length = u32_at(&head, 0);
        if length > MAX_CHUNK_BYTES {
            return Err(self.damaged("a chunk does not match its checksum"));
        }
        data.resize(length as usize, 0);
        if length == 0 {
            return Ok(false);
        }
        self.read_at(data, self.offset + CHUNK_HEAD_BYTES as u64)?;
        if u32_at(&head, 4) != chunk_checksum(self.chunks, data) {
            return Err(self.damaged("a chunk does not match its checksum"));
        }
        self.pass(&head);
        self.pass(data);
        self.chunks += 1;
        self.body_bytes += u64::from(length);
        Ok(true)
    }

    /// Reads the end. Call it after `chunk` has returned false.
    pub(super) fn end(&mut self) -> Result<End, SnapshotError> {
        let mut bytes = [0; END_BYTES];
        self.read(&mut bytes)?;
        let (expected, end) = encode_end(self.body_bytes, self.chunks, self.checksum);
        if bytes != expected || self.length != self.offset + END_BYTES as u64 {
            return Err(self.damaged("the trailer does not match the preceding data"));
        }
        Ok(end)
    }

    /// Reads the end without reading what comes before it.
    pub(super) fn peek_end(&self) -> Result<End, SnapshotError> {
        let offset = self.length.saturating_sub(END_BYTES as u64);
        if offset < self.offset {
            return Err(SnapshotError::damaged(&self.path, self.length, "the file ends too early"));
        }
        let mut bytes = [0; END_BYTES];
        self.file.read_exact_at(&mut bytes, offset).map_err(SnapshotError::io("read", &self.path))?;
        if &bytes[32..] != END_MAGIC {
            return Err(SnapshotError::damaged(&self.path, offset, "the end of the file is missing"));
        }
        Ok(End { body_bytes: u64_at(&bytes, 8), chunks: u64_at(&bytes, 16), checksum: u32_at(&bytes, 24) })
    }

    /// Reads at `offset` without moving it.
    fn read(&self, buffer: &mut [u8]) -> Result<(), SnapshotError> {
        self.read_at(buffer, self.offset)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<(), SnapshotError> {
        if offset + buffer.len() as u64 > self.length {
            return Err(self.damaged("the file ends too early"));
        }
        self.file.read_exact_at(buffer, offset).map_err(SnapshotError::io("read", &self.path))
    }

    fn pass(&mut self, bytes: &[u8]) {
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        self.offset += bytes.len() as u64;
    }

    fn damaged(&self, what: impl Into<String>) -> SnapshotError {
        SnapshotError::damaged(&self.path, self.offset, what)
    }
}
