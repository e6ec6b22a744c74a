//! Begins a new cell with a backup.

use std::path::Path;
use std::sync::Arc;

use bramah_machine::State;
use openraft::type_config::alias::{CommittedLeaderIdOf, LogIdOf};

use super::beginning::InitialState;
use super::{Owner, RecoveryError, Survivor, begin_history};
use crate::backup::Backup;
use crate::consensus::{Member, ReplicaId, TypeConfig};
use crate::storage::data_folder::EmptyFolder;
use crate::storage::disk::{self, Disk, RealDisk};

/// The first replica of a restored cell.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Restored {
    /// The name of the new cell.
    pub cell: String,
    /// The number of its only replica.
    pub replica: ReplicaId,
    /// The addresses of this replica.
    pub member: Member,
}

/// Initialises an empty folder as the data folder of a new single-replica cell with the backup's state. The
/// cell gets a new cell ID, so replicas of the old cell cannot take part in it. All sessions end, and all
/// revisions and generations jump ahead, as in a recovery from one replica.
///
/// # Errors
/// The folder is then as it was before. Only if the last steps were interrupted, [`super::finish`] has to
/// complete them.
pub async fn restore(backup: Backup, into: Restored, path: &Path) -> Result<Owner, RecoveryError> {
    fill(backup, into, path).await.map(|(owner, _)| owner)
}

/// Runs a trial restore: restores a backup into an empty folder, reopens the folder, and compares the
/// digests.
///
/// # Errors
/// As [`restore`], and if the digests differ.
pub async fn rehearse(backup: Backup, path: &Path) -> Result<(), RecoveryError> {
    let member = Member { peer_address: "localhost:2".to_owned(), client_address: "localhost:1".to_owned() };
    let into = Restored { cell: backup.header().cell.clone(), replica: 1, member };
    let (_, written) = fill(backup, into, path).await?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let expected = disk::run(&disk, move || Ok(written.digest())).await?;
    let Survivor { log, applied, .. } = Survivor::open(path).await?;
    log.close().await;
    let found = disk::run(&disk, move || Ok(applied.state.digest())).await?;
    if found == expected { Ok(()) } else { Err(RecoveryError::Differs { found, expected }) }
}

/// Also returns the state that it has written.
async fn fill(backup: Backup, into: Restored, path: &Path) -> Result<(Owner, State), RecoveryError> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let Restored { cell, replica, member } = into;
    let (header, mut state) = backup.into_parts();
    let (shared, path) = (Arc::clone(&disk), path.to_owned());
    let prepare = move || {
        let folder = EmptyFolder::open(shared, &path)?;
        begin_history(&mut state)?;
        let prepared = folder.prepare()?;
        Ok::<_, RecoveryError>((folder, prepared, state))
    };
    let (folder, prepared, state) = disk::run(&disk, move || Ok(prepare())).await??;
    let owner = Owner { cell, cell_id: rand::random(), replica };
    let leader_id = CommittedLeaderIdOf::<TypeConfig> { term: header.term, node_id: replica };
    let after = LogIdOf::<TypeConfig> { leader_id, index: header.index };
    InitialState { owner, member, state: state.clone(), after }.write(&disk, prepared).await?;
    Ok((disk::run(&disk, move || Ok(folder.fill())).await??, state))
}
