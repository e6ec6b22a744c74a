//! Confirms that this replica still leads, for a read index (Raft thesis §6.4, guarantee G-2).
//!
//! A follower that asks for a read index sends its vote along. In a cell of three, that and the leader's own vote are
//! a majority, so its reads need no heartbeats.

use std::sync::Arc;

use bramah_machine::planted::{self, Bug};
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::{CommittedLeaderIdOf, StoredMembershipOf, VoteOf};
use tokio::sync::watch;

use crate::consensus::{ReplicaId, TypeConfig};
use crate::raft::{CellRaft, is_majority};

#[derive(Default)]
pub(crate) struct Confirmations {
    /// The highest read index that a follower got without a heartbeat.
    awaited: watch::Sender<u64>,
}

impl Confirmations {
    /// Returns an index that covers everything that was committed before the call, or `None` if this replica cannot
    /// prove that it leads. The caller limits the time.
    pub(crate) async fn read_index(&self, raft: &CellRaft) -> Option<u64> {
        raft.get_read_log_id(ReadPolicy::ReadIndex).await.ok().map(|(log_id, _)| log_id.index())
    }

    /// The same without heartbeats, for the reads of a follower that held `vote` after they began. `None` unless that
    /// follower and this leader are a majority.
    pub(crate) async fn read_index_with(
        &self,
        raft: &CellRaft,
        follower: ReplicaId,
        vote: VoteOf<TypeConfig>,
    ) -> Option<u64> {
        let leader = vote.leader_id;
        let are_enough = || {
            let members = members_under(raft, leader)?;
            let is_proven = is_majority(members.membership(), &[leader.node_id, follower].into());
            (is_proven || planted::is(Bug::MinorityConfirmsRead)).then_some(())
        };
        are_enough()?;
        // This only reads the leader's state. The proof does not rely on the lease.
        let (log_id, _) = raft.get_read_log_id(ReadPolicy::LeaseRead).await.ok()?;
        // The members may have changed meanwhile.
        are_enough().filter(|()| *log_id.committed_leader_id() == leader)?;
        let index = log_id.index();
        self.awaited.send_if_modified(|awaited| std::mem::replace(awaited, index.max(*awaited)) < index);
        Some(index)
    }

    /// Followers wait to hear that the log is committed up to this index.
    pub(super) fn awaited_by_followers(&self) -> watch::Receiver<u64> {
        self.awaited.subscribe()
    }
}

/// The members, unless this replica's vote is for another leader. A later leader's members prove nothing about this one.
fn members_under(
    raft: &CellRaft,
    leader: CommittedLeaderIdOf<TypeConfig>,
) -> Option<Arc<StoredMembershipOf<TypeConfig>>> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    (metrics.vote.leader_id == leader).then(|| Arc::clone(&metrics.membership_config))
}
