//! Writes the data folder of a new cell that has a single replica and starts with an existing state.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use bramah_machine::State;
use openraft::Membership;
use openraft::storage::RaftLogStorage;
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};

use super::{RecoveryError, blocking};
use crate::consensus::{Member, TypeConfig};
use crate::storage::data_folder::{DataFolder, Owner};
use crate::storage::disk::RealDisk;
use crate::storage::log::LogOptions;

/// What the cell begins with.
pub(crate) struct InitialState {
    /// The cell and its only replica.
    pub(crate) owner: Owner,
    pub(crate) member: Member,
    pub(crate) state: State,
    /// The new cell's entries follow this one, so that time and terms continue from the existing state.
    pub(crate) after: LogIdOf<TypeConfig>,
}

impl InitialState {
    /// Writes everything to a new data folder.
    pub(crate) async fn write(self, path: PathBuf) -> Result<(), RecoveryError> {
        let InitialState { owner, member, state, after } = self;
        let replica = owner.replica;
        let membership =
            Membership::new(vec![BTreeSet::from([replica])], BTreeMap::from([(replica, member)]))
                .map_err(|error| RecoveryError::Engine(error.to_string()))?;
        let make = move || {
            let mut folder = DataFolder::open_by(Arc::new(RealDisk), &path, owner, None)?;
            let log = folder.open_log(LogOptions::default())?;
            let meta = SnapshotMetaOf::<TypeConfig> {
                last_log_id: Some(after),
                last_membership: StoredMembershipOf::<TypeConfig>::new(Some(after), membership),
            };
            let snapshots = folder.open_snapshots();
            let written = snapshots
                .and_then(|all| all.write(meta, |mut body| state.write_snapshot(&mut body)).map(drop));
            Ok((log, written))
        };
        let (mut log, written) = blocking(make).await?;
        // The next election then has a later term than any entry.
        let vote = VoteOf::<TypeConfig>::new(after.leader_id.term, replica);
        let noted = async {
            written?;
            log.purge(after).await?;
            log.save_vote(&vote).await
        };
        let noted = noted.await;
        // After an error the folder may be removed next, so the log must not write any more.
        log.close().await;
        Ok(noted?)
    }
}
