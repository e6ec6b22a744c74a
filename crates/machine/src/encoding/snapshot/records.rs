//! Records, of which a snapshot consists. Each is its length (u32 LE) and that many bytes of postcard.

use std::hash::Hasher;
use std::io::{self, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;
use twox_hash::XxHash3_64;

use super::SnapshotError;
use crate::command::MAX_CONTENTS_BYTES;

/// Before the keyspace, the largest record is a file with its path.
pub(crate) const MAX_RECORD_BYTES: usize = MAX_CONTENTS_BYTES + 16 * 1024;

pub(crate) fn check_order(what: &'static str, index: u64, in_order: bool) -> Result<(), SnapshotError> {
    check(what, index, in_order, || "is out of order".to_owned())
}

pub(crate) fn check(
    what: &'static str,
    index: u64,
    holds: bool,
    why: impl FnOnce() -> String,
) -> Result<(), SnapshotError> {
    if holds { Ok(()) } else { Err(SnapshotError::BadRecord { what, index, why: why() }) }
}

/// Writes records, and computes the digest of all bytes.
pub(crate) struct RecordWriter<'a, W> {
    output: &'a mut W,
    hasher: XxHash3_64,
    scratch: Vec<u8>,
    /// Maximum length of a record.
    longest: usize,
}

impl<'a, W: Write> RecordWriter<'a, W> {
    /// Refuses records of more than `longest` bytes.
    pub(crate) fn to(output: &'a mut W, longest: usize) -> RecordWriter<'a, W> {
        RecordWriter { output, hasher: XxHash3_64::new(), scratch: Vec::new(), longest }
    }

    /// Allows the following records to have this length.
    pub(crate) fn allow(&mut self, longest: usize) {
        self.longest = self.longest.max(longest);
    }

    pub(crate) fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.write(bytes);
        self.output.write_all(bytes)
    }

    pub(crate) fn record(&mut self, record: &impl Serialize) -> io::Result<()> {
        let mut scratch = std::mem::take(&mut self.scratch);
        scratch.clear();
        scratch.extend_from_slice(&[0; 4]);
        postcard::to_io(record, &mut scratch).map_err(io::Error::other)?;
        let length = scratch.len() - 4;
        if length > self.longest {
            // A snapshot that cannot be read again is worse than none.
            let why = format!("a record has {length} bytes, but only {} can be read again", self.longest);
            return Err(io::Error::other(why));
        }
        let length = length as u32;
        scratch[..4].copy_from_slice(&length.to_le_bytes());
        self.raw(&scratch)?;
        self.scratch = scratch;
        Ok(())
    }

    pub(crate) fn finish(self) -> io::Result<u64> {
        let digest = self.hasher.finish();
        self.output.write_all(&digest.to_le_bytes())?;
        Ok(digest)
    }
}

/// Reads records, and computes the digest of all bytes.
pub(crate) struct RecordReader<'a, R> {
    input: &'a mut R,
    hasher: XxHash3_64,
    scratch: Vec<u8>,
    /// Maximum length of a record.
    longest: usize,
}

impl<'a, R: Read> RecordReader<'a, R> {
    pub(crate) fn of(input: &'a mut R) -> RecordReader<'a, R> {
        RecordReader { input, hasher: XxHash3_64::new(), scratch: Vec::new(), longest: MAX_RECORD_BYTES }
    }

    /// Allows the following records to have this length.
    pub(crate) fn allow(&mut self, longest: usize) {
        self.longest = self.longest.max(longest);
    }

    pub(crate) fn raw<const LENGTH: usize>(&mut self) -> io::Result<[u8; LENGTH]> {
        let mut bytes = [0; LENGTH];
        self.input.read_exact(&mut bytes)?;
        self.hasher.write(&bytes);
        Ok(bytes)
    }

    pub(crate) fn record<T: DeserializeOwned>(
        &mut self,
        what: &'static str,
        index: u64,
    ) -> Result<T, SnapshotError> {
        self.read(what, index)?;
        self.decode(what, index)
    }

    /// Reads the next record.
    pub(crate) fn read(&mut self, what: &'static str, index: u64) -> Result<(), SnapshotError> {
        let bad = |why: String| SnapshotError::BadRecord { what, index, why };
        let length = u32::from_le_bytes(self.raw()?) as usize;
        if length > self.longest {
            return Err(bad(format!("claims to have {length} bytes, but the maximum is {}", self.longest)));
        }
        // The buffer grows with the bytes that arrive, because a damaged length can claim megabytes.
        self.scratch.clear();
        if self.input.by_ref().take(length as u64).read_to_end(&mut self.scratch)? < length {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("it ends within {what} {index}"),
            )
            .into());
        }
        self.hasher.write(&self.scratch);
        Ok(())
    }

    /// Decodes the beginning of the last record.
    pub(crate) fn decode_start<T: DeserializeOwned>(
        &self,
        what: &'static str,
        index: u64,
    ) -> Result<T, SnapshotError> {
        let decoded = postcard::take_from_bytes(&self.scratch);
        decoded.map(|(start, _)| start).map_err(|error| undecodable(what, index, &error))
    }

    /// Decodes the last record.
    pub(crate) fn decode<T: DeserializeOwned>(
        &self,
        what: &'static str,
        index: u64,
    ) -> Result<T, SnapshotError> {
        let bad = |why: String| SnapshotError::BadRecord { what, index, why };
        match postcard::take_from_bytes(&self.scratch) {
            Ok((record, [])) => Ok(record),
            Ok((_, rest)) => Err(bad(format!("is {} bytes too long", rest.len()))),
            Err(error) => Err(undecodable(what, index, &error)),
        }
    }

    pub(crate) fn check_digest(&mut self) -> Result<(), SnapshotError> {
        let found = self.hasher.finish();
        let expected = u64::from_le_bytes(self.raw()?);
        if found == expected { Ok(()) } else { Err(SnapshotError::BadDigest { found, expected }) }
    }
}

fn undecodable(what: &'static str, index: u64, error: &postcard::Error) -> SnapshotError {
    SnapshotError::BadRecord { what, index, why: format!("cannot be decoded: {error}") }
}
