//! Checks of a replica's environment, which can run before the replica starts or while it runs. They make no
//! lasting changes.

mod peer;
mod sync_times;

use std::path::Path;

use crate::consensus::ReplicaId;
use crate::storage::data_folder::{DataFolder, FolderError, Owner};
use crate::storage::disk::RealDisk;

pub use peer::{PeerAnswer, Standing, ask_peer};
pub use sync_times::{MAX_SYNCS, sync_times};

/// Whether a replica with this number could use the folder. Takes no lock, so a running replica is not
/// disturbed. Returns the owner, or `None` if the folder is empty or missing. Blocks.
///
/// # Errors
/// The same as when the replica starts with this folder.
pub fn inspect_folder(path: &Path, cell: &str, replica: ReplicaId) -> Result<Option<Owner>, FolderError> {
    DataFolder::inspect(&RealDisk, path, cell, replica)
}
