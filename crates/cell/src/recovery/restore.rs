//! Begins a new cell with a backup.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::State;
use openraft::type_config::alias::{CommittedLeaderIdOf, LogIdOf};

use super::beginning::InitialState;
use super::{Owner, RecoveryError, Survivor, begin_history, blocking};
use crate::backup::Backup;
use crate::consensus::{Member, ReplicaId, TypeConfig};
use crate::storage::data_folder::EmptyFolder;
use crate::storage::disk::RealDisk;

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
/// revisions and generations jump ahead, as in a recovery from one replica. It grants no lock until all leases of
/// the old cell must have run out.
///
/// # Errors
/// The folder is then as it was before. Only if the last steps were interrupted, [`super::finish`] has to
/// complete them.
pub async fn restore(backup: Backup, into: Restored, path: &Path) -> Result<Owner, RecoveryError> {
    restore_with_lock_delay(backup, into, path, None).await
}

/// The same as [`restore`], but the new cell grants no lock for this long, if that is given. Beyond ten minutes, only
/// etcd's locks wait.
///
/// # Errors
/// As [`restore`].
pub async fn restore_with_lock_delay(
    backup: Backup,
    into: Restored,
    path: &Path,
    lock_delay: Option<Duration>,
) -> Result<Owner, RecoveryError> {
    fill(backup, into, path, lock_delay).await.map(|(owner, _)| owner)
}

/// Runs a trial restore: restores a backup into an empty folder, reopens the folder, and compares the
/// digests.
///
/// # Errors
/// As [`restore`], and if the digests differ.
pub async fn rehearse(backup: Backup, path: &Path) -> Result<(), RecoveryError> {
    let member = Member { peer_address: "localhost:2".to_owned(), client_address: "localhost:1".to_owned() };
    let into = Restored { cell: backup.header().cell.clone(), replica: 1, member };
    let (_, written) = fill(backup, into, path, None).await?;
    let expected = blocking(move || Ok(written.digest())).await?;
    let Survivor { log, damage, applied, .. } = Survivor::open(path).await?;
    log.ok_or_else(|| std::io::Error::other(damage.unwrap_or_default()))?.close().await;
    let found = blocking(move || Ok(applied.state.digest())).await?;
    if found == expected { Ok(()) } else { Err(RecoveryError::Differs { found, expected }) }
}

/// Also returns the state that it has written.
async fn fill(
    backup: Backup,
    into: Restored,
    path: &Path,
    lock_delay: Option<Duration>,
) -> Result<(Owner, State), RecoveryError> {
    let Restored { cell, replica, member } = into;
    let (header, state) = backup.into_parts();
    let path = path.to_owned();
    let name = cell.clone();
    let prepare = move || {
        let folder = EmptyFolder::open(Arc::new(RealDisk), &path)?;
        let state = begin_history(state, &name, lock_delay)?;
        Ok((folder.prepare()?, folder, state))
    };
    let (prepared, folder, state) = blocking(prepare).await?;
    let owner = Owner { cell, cell_id: rand::random(), replica };
    let leader_id = CommittedLeaderIdOf::<TypeConfig> { term: header.term, node_id: replica };
    let after = LogIdOf::<TypeConfig> { leader_id, index: header.index };
    InitialState { owner, member, state: state.clone(), after }.write(prepared).await?;
    Ok((blocking(move || Ok(folder.fill()?)).await?, state))
}
