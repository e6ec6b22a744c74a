//! Writes a backup to a simulated disk as the data folder of a new cell. `bramah_cell::recovery` does the same with the
//! real disk, threads and clock, on which no storm may depend.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use bramah_cell::backup::Backup;
use bramah_cell::consensus::TypeConfig;
use bramah_cell::data_folder::DataFolder;
use bramah_cell::disk::Disk;
use bramah_cell::{Member, ReplicaId};
use openraft::Membership;
use openraft::storage::RaftLogStorage;
use openraft::type_config::alias::{
    CommittedLeaderIdOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf,
};

use crate::engine::system_clocks;
use crate::storm::replica::{DATA_FOLDER, tuning};

/// The new cell has this replica as its only member.
pub(super) async fn restore(
    backup: Backup,
    lock_delay_ms: Option<u64>,
    disk: Arc<dyn Disk>,
    (replica, member): (ReplicaId, Member),
) -> Result<()> {
    let header = backup.header();
    let mut state = backup.state().clone();
    let now_ms = system_clocks().wall_ns / 1_000_000;
    state.delay_all_locks(lock_delay_ms, now_ms);
    state.fence_as(&header.cell);
    state.begin_history(rand::random_range(1..=u64::MAX), now_ms)?;
    let mut folder = DataFolder::open(disk, Path::new(DATA_FOLDER), &header.cell, rand::random(), replica)?;
    let mut log = folder.open_log(tuning(false).log)?;
    let leader_id = CommittedLeaderIdOf::<TypeConfig> { term: header.term, node_id: replica };
    let last = LogIdOf::<TypeConfig> { leader_id, index: header.index };
    let membership = Membership::new(vec![BTreeSet::from([replica])], BTreeMap::from([(replica, member)]))?;
    let meta = SnapshotMetaOf::<TypeConfig> {
        last_log_id: Some(last),
        last_membership: StoredMembershipOf::<TypeConfig>::new(Some(last), membership),
    };
    folder.open_snapshots()?.write(meta, |mut body| state.write_snapshot(&mut body))?;
    log.purge(last).await?;
    log.save_vote(&VoteOf::<TypeConfig>::new(header.term, replica)).await?;
    log.close().await;
    Ok(())
}
