//! Why a log can't be used.

use std::io;
use std::path::{Path, PathBuf};

use crate::storage::disk::{advice, is_unreadable};

/// The option of `bramah server` that lets a replica with an emptied folder copy its data from the others.
pub const REPLACE_OPTION: &str = "--replace";

/// Why a log can't be opened. Each error names the file, what is wrong with it, and what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// The operating system refused an operation.
    #[error("can't {doing} {}: {source}{}", path.display(), advice(source))]
    Io {
        /// The operation, such as `read`.
        doing: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The log has lost data that it had promised to keep (guarantee G-4).
    #[error(
        "the log is damaged: {} at byte {offset}: {what}. A replica repairs this at its start, if the other \
         members are running and have what it lacks. If they have a majority, you can also move the folder {} away and \
         use {REPLACE_OPTION}. Otherwise restore a backup, or salvage the log with `bramah member recover`",
        path.display(), folder.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where in the file, in bytes.
        offset: u64,
        /// What was found there.
        what: String,
        /// The folder that holds the log.
        folder: PathBuf,
    },
    /// The log was written by another replica or for another cell.
    #[error(
        "{} was written by replica {found_replica} of the cell {found_cell:016x}, but this is replica {replica} of \
         the cell {cell:016x}; start the replica with the data folder that belongs to it",
        path.display()
    )]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The cell that the log was written for.
        found_cell: u64,
        /// The replica that wrote the log.
        found_replica: u64,
        /// The cell that was expected.
        cell: u64,
        /// The replica that was expected.
        replica: u64,
    },
    /// The log was written in a format that this binary doesn't know.
    #[error(
        "{} has format {found}, but this binary supports formats up to {known}; start the Bramah release \
         that wrote it, or a later one",
        path.display()
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// The format that was found.
        found: u32,
        /// The newest format that this binary knows.
        known: u32,
    },
}

impl LogError {
    pub(crate) fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LogError {
        let path = path.to_owned();
        move |source| LogError::Io { doing, path, source }
    }

    /// For a read of contents, whose loss is damage.
    pub(super) fn read(path: &Path, offset: u64) -> impl FnOnce(io::Error) -> LogError {
        move |error| match is_unreadable(&error) {
            true => LogError::damaged(path, offset, format!("the disk cannot read what follows: {error}")),
            false => LogError::io("read", path)(error),
        }
    }

    /// What is wrong, without advice.
    pub(crate) fn finding(&self) -> String {
        match self {
            LogError::Damaged { path, offset, what, .. } => {
                format!("{} is damaged at byte {offset}: {what}", path.display())
            }
            other => other.to_string(),
        }
    }

    /// `path` is a file in the folder that has to be moved away.
    pub(crate) fn damaged(path: &Path, offset: u64, what: impl Into<String>) -> LogError {
        let folder = path.parent().unwrap_or(path);
        // The data folder contains the log's folder. Removing only the log would leave an old snapshot and a
        // replica that has forgotten its vote.
        let folder = folder.parent().unwrap_or(folder).to_owned();
        LogError::Damaged { path: path.to_owned(), offset, what: what.into(), folder }
    }
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> io::Error {
        let kind = match &error {
            LogError::Io { source, .. } => source.kind(),
            _ => io::ErrorKind::InvalidData,
        };
        io::Error::new(kind, error)
    }
}
