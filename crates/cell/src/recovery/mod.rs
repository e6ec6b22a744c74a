//! Disaster recovery. When a majority of a cell is lost permanently, the data of one remaining replica
//! becomes a new cell with that replica as its only member.
//!
//! Raft can't do this by itself: nobody can know whether the lost replicas had acknowledged more. So an
//! operator decides, and the new cell gets a new cell ID, which keeps replicas of the old cell from taking
//! part in it.

mod beginning;
mod restore;
pub(crate) mod roll_call;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::{NEWEST_VERSION, Refusal, State};
use futures_util::{TryStreamExt, stream};
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};

use self::beginning::InitialState;
pub use self::restore::{Restored, rehearse, restore, restore_with_lock_delay};
pub use self::roll_call::{RestorePart, roll_call};
use crate::clock::WallClock;
use crate::consensus::{Members, ReplicaId};
use crate::events::Bounds;
use crate::raft::{AppliedState, StateMachineAdapter};
use crate::repair::Remains;
use crate::storage::data_folder::{DataFolder, FolderError};
pub use crate::storage::data_folder::{Owner, Succession};
use crate::storage::disk::RealDisk;
use crate::storage::log::{Log, LogError, LogOptions};

/// Why a replica's data can't become a new cell.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The data folder can't be used.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The log can't be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The operating system refused an operation, or a snapshot is damaged.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// No replica has ever used the folder.
    #[error(
        "the folder {0} is not the data folder of a replica that has taken part in a cell: specify the \
         folder in the `data` setting of such a replica"
    )]
    Nothing(String),
    /// The replica has never taken part in anything.
    #[error(
        "the data folder of replica {replica} does not contain the cell's state; use another replica's folder"
    )]
    Empty {
        /// The replica's number.
        replica: ReplicaId,
    },
    /// The log does not begin where the snapshot ends.
    #[error(
        "the data folder of replica {replica} is missing its snapshot and cannot be used without it; use \
         another replica's folder"
    )]
    NoSnapshot {
        /// The replica's number.
        replica: ReplicaId,
    },
    /// openraft refused the membership.
    #[error("cannot describe the new cell: {0}")]
    Engine(String),
    /// A session can't be ended.
    #[error("the state cannot be used for a new cell: {0}")]
    State(#[from] Refusal),
    /// The state read back from a data folder differs from the state that was written.
    #[error(
        "the restored data folder has the digest {found:016x}, and should have {expected:016x}; check the disk"
    )]
    Differs {
        /// The digest of what was read.
        found: u64,
        /// The digest of what was written.
        expected: u64,
    },
    /// The file that names the cell is lost.
    #[error("{0}. To recover from this folder anyway, give the name of its cell with --cell")]
    Unidentified(String),
}

/// What the replica's data contains.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SurvivingData {
    /// The replica and its cell.
    pub owner: Owner,
    /// The members of the cell, and whether each votes.
    pub members: Members,
    /// Index of the newest log entry.
    pub last_index: u64,
    /// The term of that entry.
    pub last_term: u64,
    /// The newest entry that the replica knew to be committed. Later ones may never have been acknowledged.
    pub committed_index: u64,
    /// How many nodes the tree has.
    pub nodes: u64,
    /// How many commands have changed something.
    pub revision: u64,
    /// The replica had lost its data earlier and had not copied all of it back yet: it may lack much more
    /// than the newest entries.
    pub incomplete: bool,
}

/// The data folder of a replica that is not running.
pub struct Survivor {
    folder: DataFolder,
    /// `None` if it is damaged.
    log: Option<Log>,
    damage: Option<String>,
    applied: AppliedState,
    remains: SurvivingData,
}

impl Survivor {
    /// Reads everything that the replica's folder holds, and locks the folder against other processes.
    ///
    /// # Errors
    /// If the replica is running, or if the folder is empty or has a damaged snapshot.
    pub async fn open(path: &Path) -> Result<Survivor, RecoveryError> {
        Self::open_of_cell(path, None).await
    }

    /// The same, but with the name of the cell it also reads a folder whose identity file is lost.
    ///
    /// # Errors
    /// As [`Survivor::open`].
    pub async fn open_of_cell(path: &Path, cell: Option<String>) -> Result<Survivor, RecoveryError> {
        let disk = Arc::new(RealDisk);
        let path = path.to_owned();
        let open = move || {
            let mut folder = match (DataFolder::owner_of(&RealDisk, &path), cell) {
                (Err(FolderError::Damaged { .. }), Some(cell)) => {
                    DataFolder::open_unidentified(disk.clone(), &path, &cell)?
                }
                (Err(FolderError::Damaged { path, what }), None) => {
                    return Err(RecoveryError::Unidentified(format!(
                        "{} is damaged: {what}",
                        path.display()
                    )));
                }
                (owner, _) => {
                    let owner = owner?.ok_or_else(|| RecoveryError::Nothing(path.display().to_string()))?;
                    DataFolder::open_by(disk.clone(), &path, owner, None)?
                }
            };
            let owner = folder.owner().clone();
            let log = match folder.open_log(LogOptions::default()) {
                Err(damage @ LogError::Damaged { .. }) => Err((damage, Remains::of(&folder, disk.clone())?)),
                log => Ok(log?),
            };
            let snapshots = folder.open_snapshots()?;
            let store = StateMachineAdapter::open(disk, snapshots, Bounds::default(), NEWEST_VERSION)?;
            Ok((owner, folder, log, store))
        };
        let (owner, folder, log, mut store) = blocking(open).await?;
        let (log, committed, damage) = match log {
            Ok(mut log) => {
                let committed = apply_log(&mut log, &mut store, owner.replica).await?;
                (Some(log), committed, None)
            }
            Err((damage, remains)) => {
                (None, None, Some(apply_salvaged(&remains, &mut store, &damage).await?))
            }
        };
        let applied = store.machine().view();
        let last = applied.last.ok_or(RecoveryError::Empty { replica: owner.replica })?;
        let remains = SurvivingData {
            members: applied.members(),
            last_index: last.index,
            last_term: last.leader_id.term,
            committed_index: committed.unwrap_or(0),
            nodes: applied.state.node_count() as u64,
            revision: applied.state.revision(),
            incomplete: folder.entrance().is_some(),
            owner,
        };
        Ok(Survivor { folder, log, damage, applied, remains })
    }

    /// If the log is damaged: where, and which of its entries are left out for that.
    pub fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// What the folder contains.
    pub fn remains(&self) -> &SurvivingData {
        &self.remains
    }

    /// Turns the folder into that of a new cell with this replica as its only member. The old contents are
    /// kept next to it. The new cell grants no lock until all leases of the old one must have run out.
    ///
    /// # Errors
    /// Before anything was changed, or during the last steps, which [`finish`] can repeat.
    pub async fn begin_new_cell(self) -> Result<Succession, RecoveryError> {
        self.begin_new_cell_with_lock_delay(None).await
    }

    /// The same, but the new cell grants no lock for this long, if that is given.
    ///
    /// # Errors
    /// As [`Survivor::begin_new_cell`].
    pub async fn begin_new_cell_with_lock_delay(
        self,
        lock_delay: Option<Duration>,
    ) -> Result<Succession, RecoveryError> {
        let Survivor { folder, log, applied, remains: SurvivingData { owner, members, .. }, .. } = self;
        if let Some(log) = log {
            log.close().await;
        }
        let name = owner.cell.clone();
        let state = blocking(move || begin_history(applied.state, &name, lock_delay)).await?;
        let member = members.into_iter().find(|(id, ..)| *id == owner.replica);
        let (Some((_, member, _)), Some(after)) = (member, applied.last) else {
            return Err(RecoveryError::Empty { replica: owner.replica });
        };
        let owner = Owner { cell_id: rand::random(), ..owner };
        let prepared = folder.prepare_successor()?;
        InitialState { owner, member, state, after }.write(prepared).await?;
        blocking(move || Ok(folder.succeed()?)).await
    }
}

/// Applies all entries after the snapshot. Returns the last index that is known to be committed.
async fn apply_log(
    log: &mut Log,
    store: &mut StateMachineAdapter,
    replica: ReplicaId,
) -> Result<Option<u64>, RecoveryError> {
    let committed = log.read_committed().await?;
    let snapshot = store.applied_state().await?.0;
    if let Some(last) = snapshot {
        log.continue_after_snapshot(last).await?;
    }
    let next = snapshot.map_or(0, |last| last.index + 1);
    if log.get_log_state().await?.last_purged_log_id.is_some_and(|purged| purged.index >= next) {
        return Err(RecoveryError::NoSnapshot { replica });
    }
    let entries = log.entries_stream(next..).await.map_ok(|entry| (entry, None));
    store.apply(Box::pin(entries)).await?;
    Ok(committed.map(|committed| committed.index))
}

/// Applies the entries before the damage, and says what is lost.
async fn apply_salvaged(
    remains: &Remains,
    store: &mut StateMachineAdapter,
    damage: &LogError,
) -> Result<String, RecoveryError> {
    let (spans, newest) = remains.before_damage();
    for mut span in spans {
        while span.first <= span.last {
            let entries = remains.own_entries(span).await?;
            span.first += entries.len().max(1) as u64;
            store.apply(stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await?;
        }
    }
    let next = store.machine().next_index();
    let lost = match (next <= newest, remains.knows_its_end()) {
        (true, true) => format!("Log entries {next} to {newest} are lost"),
        (_, false) => format!("All log entries from {next} on are lost"),
        (false, true) => "No log entry is lost".to_owned(),
    };
    Ok(format!("{}. {lost}", damage.finding()))
}

/// Whether a folder belongs to a replica. A restore that was interrupted in its last steps is [finished](finish) first.
///
/// # Errors
/// If the folder cannot be read.
pub async fn has_data(path: &Path) -> Result<bool, RecoveryError> {
    finish(path).await?;
    let path = path.to_owned();
    blocking(move || Ok(DataFolder::owner_of(&RealDisk, &path)?.is_some())).await
}

/// Blocks.
fn begin_history(mut state: State, name: &str, lock_delay: Option<Duration>) -> Result<State, RecoveryError> {
    let now_ms = WallClock::system().now_ms();
    state.delay_all_locks(lock_delay.map(|delay| delay.as_millis().try_into().unwrap_or(u64::MAX)), now_ms);
    state.fence_as(name);
    state.begin_history(rand::random_range(1..=u64::MAX), now_ms)?;
    Ok(state)
}

/// Completes a recovery that was interrupted while it put the new cell in place. Returns `None` if there was
/// none.
///
/// # Errors
/// If the operating system refuses an operation.
pub async fn finish(path: &Path) -> Result<Option<Succession>, RecoveryError> {
    let path = path.to_owned();
    blocking(move || Ok(DataFolder::finish_succession(&RealDisk, &path)?)).await
}

/// Runs work on a thread where blocking is allowed.
async fn blocking<R: Send + 'static>(
    work: impl FnOnce() -> Result<R, RecoveryError> + Send + 'static,
) -> Result<R, RecoveryError> {
    tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other)?
}
