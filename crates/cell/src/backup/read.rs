//! Reads and checks the body of a backup, from a file or a stream.

use std::io::{self, Read};

use super::error::BackupError;
use crate::storage::head::u32_at;
use crate::storage::snapshots::format::{CHUNK_HEAD_BYTES, END_BYTES, MAX_CHUNK_BYTES, Position};

/// The body of a backup. Only one chunk at a time is in memory.
pub(super) struct ChunkReader<R> {
    input: R,
    /// How many bytes of the file were read.
    file_bytes: u64,
    /// How far the file was checked.
    position: Position,
    chunk: Vec<u8>,
    /// How much of the chunk was handed on.
    read: usize,
    ended: bool,
    failure: Option<BackupError>,
}

impl<R: Read> ChunkReader<R> {
    /// For a file of which the head was read.
    pub(super) fn after(head: &[u8], input: R) -> Self {
        let file_bytes = head.len() as u64;
        let position = Position::after(head);
        Self { input, file_bytes, position, chunk: Vec::new(), read: 0, ended: false, failure: None }
    }

    /// Why reading failed, if the file is the reason.
    pub(super) fn failure(&mut self) -> Option<BackupError> {
        self.failure.take()
    }

    /// Checks the rest of the file.
    pub(super) fn skip_to_end(mut self) -> Result<(), BackupError> {
        while self.next_chunk()? {}
        Ok(())
    }

    /// Checks that the body was read to its end, and that the file ends there, too.
    pub(super) fn expect_end(mut self) -> Result<(), BackupError> {
        if self.read < self.chunk.len() || (!self.ended && self.next_chunk()?) {
            return Err(self.damaged("unexpected data follows the state"));
        }
        Ok(())
    }

    /// Reads the next chunk. Returns false after the last one, when the end of the file is checked.
    fn next_chunk(&mut self) -> Result<bool, BackupError> {
        let mut head = [0; CHUNK_HEAD_BYTES];
        self.fill(&mut head)?;
        let length = u32_at(&head, 0);
        self.read = 0;
        self.chunk.clear();
        if length == 0 {
            return self.check_end(head).map(|()| false);
        }
        if length > MAX_CHUNK_BYTES {
            return Err(self.damaged("a chunk does not match its checksum"));
        }
        let mut chunk = std::mem::take(&mut self.chunk);
        chunk.resize(length as usize, 0);
        self.fill(&mut chunk)?;
        if !self.position.accept(head, &chunk) {
            return Err(self.damaged("a chunk does not match its checksum"));
        }
        self.chunk = chunk;
        Ok(true)
    }

    fn check_end(&mut self, head: [u8; CHUNK_HEAD_BYTES]) -> Result<(), BackupError> {
        let mut end = [0; END_BYTES];
        end[..CHUNK_HEAD_BYTES].copy_from_slice(&head);
        self.fill(&mut end[CHUNK_HEAD_BYTES..])?;
        if end != self.position.end() {
            return Err(self.damaged("the trailer does not match the preceding data"));
        }
        self.position.offset = self.file_bytes;
        match self.fill(&mut [0]) {
            Err(BackupError::CutShort { .. }) => Ok(()),
            Ok(()) => Err(self.damaged("unexpected data follows the trailer")),
            Err(error) => Err(error),
        }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), BackupError> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.input.read(&mut buffer[filled..]) {
                Ok(0) => return Err(BackupError::CutShort { bytes: self.file_bytes + filled as u64 }),
                Ok(length) => filled += length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.file_bytes += filled as u64;
        Ok(())
    }

    fn damaged(&self, what: &'static str) -> BackupError {
        BackupError::Damaged { offset: self.position.offset, what }
    }
}

impl<R: Read> Read for ChunkReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.read == self.chunk.len() && !self.ended && !buffer.is_empty() {
            match self.next_chunk() {
                Ok(more) => self.ended = !more,
                Err(error) => {
                    let told = io::Error::new(io::ErrorKind::InvalidData, error.to_string());
                    self.failure = Some(error);
                    return Err(told);
                }
            }
        }
        let length = buffer.len().min(self.chunk.len() - self.read);
        buffer[..length].copy_from_slice(&self.chunk[self.read..self.read + length]);
        self.read += length;
        Ok(length)
    }
}
