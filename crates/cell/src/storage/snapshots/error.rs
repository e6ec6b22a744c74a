//! Why a snapshot can't be used.

use std::io;
use std::path::{Path, PathBuf};

use crate::storage::disk::{advice, is_unreadable};
use crate::storage::log::REPLACE_OPTION;

/// Why a snapshot can't be written or read. Each error names the file, what is wrong with it, and what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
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
    /// The file is not what was written (guarantee G-4).
    #[error(
        "the snapshot {} is damaged at byte {offset}: {what}. A replica repairs this at its start, if the other \
         members are running and have what it lacks. If they have a majority, you can also move its data folder away and \
         use {REPLACE_OPTION}. Otherwise restore a backup",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where in the file, in bytes.
        offset: u64,
        /// What was found there.
        what: String,
    },
    /// The snapshot belongs to another cell.
    #[error(
        "the snapshot {} belongs to the cell {found:016x}, but this replica belongs to the cell {cell:016x}",
        path.display()
    )]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The cell that the snapshot belongs to.
        found: u64,
        /// The cell that was expected.
        cell: u64,
    },
    /// The snapshot was written in a format that this binary doesn't know.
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
    /// The data received from another replica is not what that replica had announced. It has to be sent
    /// again.
    #[error("refused the snapshot that another replica sent: {0}")]
    Refused(String),
}

impl SnapshotError {
    pub(super) fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
        let path = path.to_owned();
        move |source| SnapshotError::Io { doing, path, source }
    }

    /// For a read of contents, whose loss is damage.
    pub(super) fn read(path: &Path, offset: u64) -> impl FnOnce(io::Error) -> SnapshotError {
        move |error| match is_unreadable(&error) {
            true => {
                SnapshotError::damaged(path, offset, format!("the disk cannot read what follows: {error}"))
            }
            false => SnapshotError::io("read", path)(error),
        }
    }

    /// What is wrong, without advice.
    pub(crate) fn finding(&self) -> String {
        match self {
            SnapshotError::Damaged { path, offset, what } => {
                format!("the snapshot {} is damaged at byte {offset}: {what}", path.display())
            }
            other => other.to_string(),
        }
    }

    pub(crate) fn damaged(path: &Path, offset: u64, what: impl Into<String>) -> SnapshotError {
        SnapshotError::Damaged { path: path.to_owned(), offset, what: what.into() }
    }
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> io::Error {
        let kind = match &error {
            SnapshotError::Io { source, .. } => source.kind(),
            SnapshotError::Refused(_) => io::ErrorKind::InvalidInput,
            _ => io::ErrorKind::InvalidData,
        };
        io::Error::new(kind, error)
    }
}
