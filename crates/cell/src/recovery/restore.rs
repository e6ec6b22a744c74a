//! Begins a new cell with a backup.

use std::path::Path;
use std::sync::Arc;

use openraft::type_config::alias::{CommittedLeaderIdOf, LogIdOf};

use super::beginning::InitialState;
use super::{Owner, RecoveryError};
use crate::backup::Backup;
use crate::clock::WallClock;
use crate::consensus::{Member, ReplicaId, TypeConfig};
use crate::storage::data_folder::EmptyFolder;
use crate::storage::disk::{self, Disk, RealDisk};

/// The replica with which a restored cell begins.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The name of the new cell.
    pub cell: String,
    /// The number of its only replica.
    pub replica: ReplicaId,
    /// The addresses of this replica.
    pub member: Member,
}

/// Makes an empty folder the data folder of a new cell with a single replica and the state of the backup. The
/// cell gets a number of its own, so replicas of the old cell cannot take part in it. All sessions end, and all
/// counts move ahead, as in a recovery from one replica.
///
/// # Errors
/// The folder is then as it was before. Only if the last steps were interrupted, [`super::finish`] has to
/// complete them.
pub async fn restore(backup: Backup, into: Restored, path: &Path) -> Result<Owner, RecoveryError> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let Restored { cell, replica, member } = into;
    let (header, mut state) = backup.into_parts();
    let lost_ms = WallClock::system().now_ms().saturating_sub(header.time_ms);
    let (shared, path) = (Arc::clone(&disk), path.to_owned());
    let prepare = move || {
        let folder = EmptyFolder::open(shared, &path)?;
        state.begin_new_cell_after(lost_ms)?;
        let prepared = folder.prepare()?;
        Ok::<_, RecoveryError>((folder, prepared, state))
    };
    let (folder, prepared, state) = disk::run(&disk, move || Ok(prepare())).await??;
    let owner = Owner { cell, cell_id: rand::random(), replica };
    let leader_id = CommittedLeaderIdOf::<TypeConfig> { term: header.term, node_id: replica };
    let after = LogIdOf::<TypeConfig> { leader_id, index: header.index };
    InitialState { owner, member, state, after }.write(&disk, prepared).await?;
    Ok(disk::run(&disk, move || Ok(folder.fill())).await??)
}
