//! Backups: the whole state of a cell at one revision, in a file from which a new cell can be restored. The
//! *archive* holds the log entries between backups, in [segments](Segment).
//!
//! `docs/formats.md` shows the bytes.

mod error;
mod head;
mod header;
mod read;
pub(crate) mod file;
mod segment;
mod replay;
mod progress;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};

use bramah_machine::State;
use bramah_machine::internal::Commitments;

pub use self::error::BackupError;
pub use self::file::BackupFile;
pub use self::header::{BackupHeader, utc_text};
pub use self::progress::BackupProgress;
use self::read::ChunkReader;
pub use self::replay::{Changes, Replay, ReplayError, Until};
pub use self::segment::Segment;
use crate::pressure::ViewPermit;
use crate::storage::snapshots::format::ChunkWriter;

/// The state of a cell at one revision, with its metadata. Writing it does not block the application of log
/// entries.
#[derive(Clone)]
pub struct Backup {
    header: BackupHeader,
    state: State,
    permit: ViewPermit,
}

impl std::fmt::Debug for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backup").field("header", &self.header).finish_non_exhaustive()
    }
}

impl Backup {
    pub(crate) fn new(header: BackupHeader, state: State) -> Self {
        Self { header, state, permit: ViewPermit::default() }
    }

    pub(crate) fn with_permit(self, permit: ViewPermit) -> Self {
        Self { permit, ..self }
    }

    /// Tells when the replica needs the memory that this backup keeps.
    pub fn permit(&self) -> ViewPermit {
        self.permit.clone()
    }

    /// The backup's metadata.
    pub fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// The state that the file will contain.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// For a restore: keeps what the cell has later given up.
    #[doc(hidden)]
    pub fn keep_commitments(&mut self, later: &Commitments) {
        self.state.keep_commitments(later);
    }

    /// Does nothing.
    #[doc(hidden)]
    #[deprecated(note = "a past lease delays no lock")]
    pub fn keep_leases_of(&mut self, _: &Commitments) {}

    /// Writes the whole file, without session secrets. Blocks.
    ///
    /// # Errors
    /// Any error from `output`.
    pub fn write(mut self, output: impl Write) -> io::Result<()> {
        self.state.remove_secrets();
        let mut body = ChunkWriter::begin(&self.header.encode()?, output)?;
        self.state.write_snapshot(&mut body)?;
        body.finish().map(drop)
    }

    /// Reads and checks a whole file. Blocks. This takes as much memory as a replica with this state.
    ///
    /// # Errors
    /// If it is not a complete backup, or needs a newer binary.
    pub fn read(mut input: impl Read) -> Result<Self, BackupError> {
        let (header, head) = BackupHeader::read(&mut input)?;
        let mut body = ChunkReader::after(&head, &mut input);
        let state = State::read_snapshot(&mut body);
        // If the file is damaged, the reader knows more than the decoder.
        let state = state.map_err(|error| body.failure().unwrap_or(BackupError::State(error)))?;
        body.expect_end()?;
        // Earlier programs left the keyspace out of the head.
        let store = state.keyspace().store();
        let header = BackupHeader { keys: store.key_count(), keyspace_revision: store.revision(), ..header };
        Ok(Self::new(header, state))
    }

    /// Checks that a file is complete and undamaged, in little memory. Blocks.
    ///
    /// # Errors
    /// As [`Backup::read`].
    pub fn verify(mut input: impl Read) -> Result<BackupHeader, BackupError> {
        let (header, head) = BackupHeader::read(&mut input)?;
        ChunkReader::after(&head, &mut input).skip_to_end()?;
        Ok(header)
    }

    pub(crate) fn into_parts(self) -> (BackupHeader, State) {
        (self.header, self.state)
    }
}
