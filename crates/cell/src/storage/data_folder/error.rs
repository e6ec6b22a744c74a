//! The errors of a data folder, with the advice for each.

use std::io;
use std::path::PathBuf;

use super::{FORMAT, IDENTITY, Owner};
use crate::storage::disk::advice;

/// Why a data folder can't be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FolderError {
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
    /// Another process is using the folder.
    #[error(
        "the data folder {} is in use by {holder}; stop that process first, or choose another folder",
        path.display()
    )]
    InUse {
        /// The folder.
        path: PathBuf,
        /// The process, if it is known.
        holder: String,
    },
    /// The folder belongs to another replica or cell.
    #[error(
        "the data folder {} belongs to replica {found_replica} of the cell {found_cell} \
         ({found_cell_id:016x}), but the settings are for replica {replica} of the cell {cell} \
         ({cell_id:016x}); choose the folder that belongs to this replica, or an empty one",
        path.display()
    )]
    Foreign {
        /// The folder.
        path: PathBuf,
        /// The name of the cell that the folder belongs to.
        found_cell: String,
        /// The ID of that cell.
        found_cell_id: u64,
        /// The replica that the folder belongs to.
        found_replica: u64,
        /// The name of the cell that was expected.
        cell: String,
        /// The expected cell ID.
        cell_id: u64,
        /// The replica that was expected.
        replica: u64,
    },
    /// The replica was to copy its data from the other members, but the folder is in use.
    #[error(
        "the data folder {} already belongs to this replica, and {option} is only for a replica that lost \
         its folder; start it without {option}, or move the folder away first if it is damaged",
        path.display(), option = crate::storage::log::REPLACE_OPTION
    )]
    NotLost {
        /// The folder.
        path: PathBuf,
    },
    /// The cell has removed the replica.
    #[error(
        "the data folder {} belongs to replica {} of the cell {}, which was removed from the cell \
         permanently; to run a replica here again, start one with a new number, an empty folder and --join, \
         and add it with `bramah member add`",
        path.display(), owner.replica, owner.cell
    )]
    Removed {
        /// The folder.
        path: PathBuf,
        /// The replica that the folder belongs to.
        owner: Owner,
    },
    /// The replica's state differed from that of the other replicas.
    #[error(
        "the data folder {} belongs to replica {} of the cell {}, whose state differed from that of the \
         other replicas at log entry {index}: it is wrong and must not be used. Move the folder away, start \
         the replica again with {} to repair it from the others, and keep the folder to find the cause",
        path.display(), owner.replica, owner.cell, crate::storage::log::REPLACE_OPTION
    )]
    Differs {
        /// The folder.
        path: PathBuf,
        /// The replica that the folder belongs to.
        owner: Owner,
        /// Index of the entry after which the state differed.
        index: u64,
    },
    /// The cell has lost entries that this replica has applied.
    #[error("the data folder {} was not used again: {}", path.display(), contradiction(*index))]
    Contradicted {
        /// The folder.
        path: PathBuf,
        /// The last entry that the replica knew to be committed.
        index: u64,
    },
    /// The folder contains files, but none that says which replica it belongs to.
    #[error(
        "the folder {} contains {name}, but no file named {IDENTITY}: it is not the data folder of a \
         replica, or it is damaged; choose an empty folder, or the data folder of a replica",
        path.display()
    )]
    Unknown {
        /// The folder.
        path: PathBuf,
        /// One of the files.
        name: String,
    },
    /// The identity file can't be read.
    #[error(
        "{} is damaged: {what}. Restore the file from a backup, or repair this replica from the others: move the \
         folder away and start it again with {}. That needs a majority of the others; without one, use `bramah member recover`",
        path.display(), crate::storage::log::REPLACE_OPTION
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// The folder was written in a format that this binary doesn't know.
    #[error(
        "{} has format {found}, but this binary supports formats up to {FORMAT}; start the Bramah release \
         that wrote it, or a later one",
        path.display()
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// The format that was found.
        found: u32,
    },
    /// A recovery that turns this folder into that of a new cell was interrupted.
    #[error(
        "a recovery was interrupted while it created a new cell in the data folder {}; finish it with `bramah \
         member recover --data {0}`",
        path.display()
    )]
    HalfRecovered {
        /// The folder.
        path: PathBuf,
    },
    /// A new cell was to be created in the folder, but it is not empty.
    #[error(
        "the folder {} contains {name}, but restoring a cell from a backup needs an empty folder; choose \
         another one, or move this one away. Nothing was changed",
        path.display()
    )]
    NotEmpty {
        /// The folder.
        path: PathBuf,
        /// One of the files.
        name: String,
    },
}

/// What it means that a leader lacks a committed entry.
pub(crate) fn contradiction(index: u64) -> String {
    format!(
        "the leader lacks log entries up to {index} that were committed, so the data folder of another replica was probably \
         rolled back, as by a disk or VM snapshot. This replica has kept its log, which may be the only copy of acknowledged \
         writes. To continue from it, stop the others and run `bramah member recover`. To give those writes up, move the \
         folder away and start the replica with {}",
        crate::storage::log::REPLACE_OPTION
    )
}

impl FolderError {
    /// Whether a file or folder does not exist.
    pub(super) fn is_missing(&self) -> bool {
        matches!(self, FolderError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}
