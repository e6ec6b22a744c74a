//! The format of a snapshot file: a head, the body in chunks with a checksum each, and an end.
//!
//! `docs/formats.md` shows the bytes. Other replicas receive the same file, so nothing in it identifies a
//! replica. Backups and segments of the archive have their own head, and the same chunks and end.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Meta, SnapshotError};
use crate::storage::disk::DiskFile;
use crate::storage::head::{self, u32_at, u64_at};

pub(super) const HEAD_BYTES: usize = 32;
pub(crate) const CHUNK_HEAD_BYTES: usize = 8;
pub(crate) const END_BYTES: usize = 40;
/// The size of each chunk except the last one.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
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
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), data);
    let mut bytes = [0; CHUNK_HEAD_BYTES];
    bytes[..4].copy_from_slice(&(data.len() as u32).to_le_bytes());
    bytes[4..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// Encodes the end. `checksum` covers all bytes before it and is continued over the first fields of the end.
pub(crate) fn encode_end(body_bytes: u64, chunks: u64, checksum: u32) -> [u8; END_BYTES] {
    let mut bytes = [0; END_BYTES];
    // An empty chunk ends the body.
    bytes[..CHUNK_HEAD_BYTES].copy_from_slice(&encode_chunk_head(chunks, &[]));
    bytes[8..16].copy_from_slice(&body_bytes.to_le_bytes());
    bytes[16..24].copy_from_slice(&chunks.to_le_bytes());
    let checksum = crc32c::crc32c_append(checksum, &bytes[..24]);
    bytes[24..28].copy_from_slice(&checksum.to_le_bytes());
    bytes[32..].copy_from_slice(END_MAGIC);
    bytes
}

/// Where a reader or a writer stands between two chunks.
#[derive(Clone, Copy, Default)]
pub(crate) struct Position {
    /// Everything before this offset is intact.
    pub(crate) offset: u64,
    chunks: u64,
    body_bytes: u64,
    /// The checksum of everything before `offset`.
    checksum: u32,
}

impl Position {
    /// Before the first chunk of a file with this head.
    pub(crate) fn after(head: &[u8]) -> Self {
        Self { offset: head.len() as u64, checksum: crc32c::crc32c(head), ..Self::default() }
    }

    /// Moves past a chunk that was read, if it matches its head.
    pub(crate) fn accept(&mut self, head: [u8; CHUNK_HEAD_BYTES], data: &[u8]) -> bool {
        let is_intact = head == encode_chunk_head(self.chunks, data);
        if is_intact {
            self.pass(&head, data);
        }
        is_intact
    }

    fn pass(&mut self, head: &[u8], data: &[u8]) {
        self.checksum = crc32c::crc32c_append(crc32c::crc32c_append(self.checksum, head), data);
        self.offset += (head.len() + data.len()) as u64;
        self.chunks += 1;
        self.body_bytes += data.len() as u64;
    }

    /// The end of a file that has no more chunks.
    pub(crate) fn end(&self) -> [u8; END_BYTES] {
        encode_end(self.body_bytes, self.chunks, self.checksum)
    }
}

/// Writes a file in this format, and turns what is written to it into the chunks.
pub(crate) struct ChunkWriter<W> {
    pub(super) output: W,
    chunk: Vec<u8>,
    position: Position,
}

impl<W: Write> ChunkWriter<W> {
    /// Writes the head.
    pub(crate) fn begin(head: &[u8], mut output: W) -> io::Result<Self> {
        output.write_all(head)?;
        Ok(Self { output, chunk: Vec::with_capacity(CHUNK_BYTES), position: Position::after(head) })
    }

    fn end_chunk(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let head = encode_chunk_head(self.position.chunks, &self.chunk);
        self.output.write_all(&head)?;
        self.output.write_all(&self.chunk)?;
        self.position.pass(&head, &self.chunk);
        self.chunk.clear();
        Ok(())
    }

    /// Writes the last chunk and the end of the file, and flushes the output.
    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.end_chunk()?;
        self.output.write_all(&self.position.end())?;
        self.output.flush()?;
        Ok(self.output)
    }
}

impl<W: Write> Write for ChunkWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..length]);
        if self.chunk.len() == CHUNK_BYTES {
            self.end_chunk()?;
        }
        Ok(length)
    }

    /// Does nothing, because chunks are written when they are full.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a file from the beginning.
pub(super) struct SnapshotReader {
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) length: u64,
    pub(super) position: Position,
}

impl SnapshotReader {
    /// Reads the head.
    pub(super) fn begin(
        path: &Path,
        file: Arc<dyn DiskFile>,
        cell_id: u64,
    ) -> Result<(Self, Meta), SnapshotError> {
        let length = file.length().map_err(SnapshotError::io("read", path))?;
        let mut reader = Self { path: path.to_owned(), file, length, position: Position::default() };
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
            let path = path.to_owned();
            let found = u64_at(&head, 16);
            return Err(SnapshotError::Foreign { path, found, cell: cell_id });
        }
        let meta = postcard::from_bytes(&head[HEAD_BYTES..])
            .map_err(|error| reader.damaged(format!("the header cannot be read: {error}")))?;
        reader.position = Position::after(&head);
        Ok((reader, meta))
    }

    /// Reads the next chunk into `data`. Returns false after the last one, when the end of the file is checked.
    pub(super) fn chunk(&mut self, data: &mut Vec<u8>) -> Result<bool, SnapshotError> {
        let mut head = [0; CHUNK_HEAD_BYTES];
        self.read(&mut head)?;
        let length = u32_at(&head, 0);
        if length > MAX_CHUNK_BYTES {
            return Err(self.damaged("a chunk does not match its checksum"));
        }
        data.resize(length as usize, 0);
        if length == 0 {
            return self.check_end().map(|()| false);
        }
        self.read_at(data, self.position.offset + CHUNK_HEAD_BYTES as u64)?;
        if !self.position.accept(head, data) {
            return Err(self.damaged("a chunk does not match its checksum"));
        }
        Ok(true)
    }

    /// Checks the rest of the file.
    pub(super) fn skip_to_end(&mut self) -> Result<(), SnapshotError> {
        let mut chunk = Vec::new();
        while self.chunk(&mut chunk)? {}
        Ok(())
    }

    fn check_end(&self) -> Result<(), SnapshotError> {
        let mut bytes = [0; END_BYTES];
        self.read(&mut bytes)?;
        if bytes != self.position.end() || self.length != self.position.offset + END_BYTES as u64 {
            return Err(self.damaged("the trailer does not match the preceding data"));
        }
        Ok(())
    }

    /// Reads the end without reading what comes before it. Returns the length of the body, and the file's checksum.
    pub(super) fn peek_end(&self) -> Result<(u64, u32), SnapshotError> {
        let offset = self.length.saturating_sub(END_BYTES as u64);
        if offset < self.position.offset {
            return Err(SnapshotError::damaged(&self.path, self.length, "the file ends too early"));
        }
        let mut bytes = [0; END_BYTES];
        self.file.read_exact_at(&mut bytes, offset).map_err(SnapshotError::read(&self.path, offset))?;
        if &bytes[32..] != END_MAGIC {
            return Err(SnapshotError::damaged(&self.path, offset, "the end of the file is missing"));
        }
        Ok((u64_at(&bytes, 8), u32_at(&bytes, 24)))
    }

    /// Reads at the position without moving it.
    fn read(&self, buffer: &mut [u8]) -> Result<(), SnapshotError> {
        self.read_at(buffer, self.position.offset)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<(), SnapshotError> {
        if offset + buffer.len() as u64 > self.length {
            return Err(self.damaged("the file ends too early"));
        }
        self.file.read_exact_at(buffer, offset).map_err(SnapshotError::read(&self.path, offset))
    }

    fn damaged(&self, what: impl Into<String>) -> SnapshotError {
        SnapshotError::damaged(&self.path, self.position.offset, what)
    }
}
