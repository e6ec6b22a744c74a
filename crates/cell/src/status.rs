//! What a replica reports about itself.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::consensus::{Member, ReplicaId};
use crate::raft::Leadership;

/// A replica's view of itself and of its cell.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Status {
    /// The cell's name.
    pub cell: String,
    /// The cell ID, which distinguishes this cell from others with the same name.
    pub cell_id: u64,
    /// This replica's number.
    pub replica: ReplicaId,
    /// The current leader, and this replica's role.
    pub leadership: Leadership,
    /// Index of the last entry in the log.
    pub last_log_index: u64,
    /// Index of the last entry known to be committed.
    pub committed_index: u64,
    /// Index of the last entry applied to the state.
    pub applied_index: u64,
    /// Index of the last entry in the newest snapshot.
    pub snapshot_index: u64,
    /// Index of the last entry that was purged from the log.
    pub purged_index: u64,
    /// The cell version, according to the entries applied on this replica.
    pub version: u32,
    /// The newest version that this replica supports.
    pub newest_version: u32,
    /// How many changes have been made to the state.
    pub revision: u64,
    /// How many nodes the tree has.
    pub nodes: u64,
    /// How many sessions exist.
    pub sessions: u64,
    /// How many bytes the log takes on disk.
    pub log_bytes: u64,
    /// The size of the newest snapshot in bytes.
    pub snapshot_bytes: u64,
    /// How many bytes are free on the disk that holds the data.
    pub disk_free_bytes: u64,
    /// How long a sync of the log usually takes.
    pub sync_time: Duration,
    /// How long ago this replica started.
    pub uptime: Duration,
    /// The members, and whether each of them votes.
    pub members: Vec<(ReplicaId, Member, bool)>,
    /// The sets of voters whose majorities decide, according to the newest membership entry in the log.
    /// During a joint change (Raft §6) there are two sets, and a majority of each is needed.
    pub voter_sets: Vec<BTreeSet<ReplicaId>>,
    /// Empty when the replica is healthy; otherwise what is wrong, or what stopped openraft.
    pub trouble: String,
}

/// A digest of the state after an entry was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Digest {
    /// Index of the last entry applied.
    pub index: u64,
    /// XXH3-64 of the state's canonical encoding.
    pub digest: u64,
}
