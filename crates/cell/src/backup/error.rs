//! Why a backup can't be used.

use std::io;

/// Why a file can't be used as a backup. Each error says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The operating system failed to read the file.
    #[error("the backup cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The file is not a backup.
    #[error(
        "this is not a backup: use a file written by `bramah backup save` or by a scheduled backup, not a \
         file from a data folder"
    )]
    NotABackup,
    /// The file is truncated.
    #[error("the backup is incomplete: it ends after {bytes} bytes; use another copy, or an older backup")]
    CutShort {
        /// The file length in bytes.
        bytes: u64,
    },
    /// The file contents are corrupt.
    #[error("the backup is damaged after byte {offset}: {what}; use another copy, or an older backup")]
    Damaged {
        /// All bytes before this one are intact.
        offset: u64,
        /// What is wrong.
        what: &'static str,
    },
    /// A newer release wrote the file.
    #[error(
        "the backup has format {found}, but this binary supports formats up to {known}; use the Bramah \
         release that wrote it, or a later one"
    )]
    Version {
        /// The format that was found.
        found: u32,
        /// The newest format that this binary knows.
        known: u32,
    },
    /// The file is intact, but this binary can't use the state.
    #[error(transparent)]
    State(#[from] bramah_machine::SnapshotError),
}
