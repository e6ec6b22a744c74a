//! Handing leadership over to a chosen voter, also if disks are slow.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::{RaftMetrics, Vote};

use super::network::PeerNetwork;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::raft::{CellRaft, is_majority, most_advanced};
use crate::storage::log::Log;

/// How long the election of the successor may take, besides the syncs that it needs.
const HANDOVER_LIMIT: Duration = Duration::from_secs(2);

/// How many syncs a transfer of leadership, or a call that is under way, may have to wait for: those before
/// it, its own, and the first entry of the new leader.
const SYNCS: u32 = 4;

/// The longest sync that is allowed for, because a disk may hang.
const LONGEST_SYNC: Duration = Duration::from_millis(500);

/// Hands leadership over.
#[derive(Clone)]
pub(crate) struct LeaderTransfer {
    pub(crate) raft: CellRaft,
    pub(crate) log: Log,
    pub(crate) network: PeerNetwork,
}

impl LeaderTransfer {
    /// The voter among these to which a leader that must go hands over: a fit one by priority, or else the one with
    /// the most complete log.
    pub(crate) fn successor(&self, among: &BTreeSet<ReplicaId>) -> Option<ReplicaId> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let mut fit = self.network.candidates(&metrics, 0);
        fit.retain(|it| among.contains(&it.id) && it.commit_time.is_ok());
        let preferred = fit.iter().filter(|it| it.priority == fit[0].priority).map(|it| it.id).collect();
        most_advanced(&metrics, &preferred).or_else(|| most_advanced(&metrics, among))
    }

    /// Asks `successor`, a voter, to take over, and waits until it or another replica leads.
    pub(crate) async fn hand_over_to(&self, successor: ReplicaId) {
        self.prepare(successor).await;
        if self.raft.trigger().transfer_leader(successor).await.is_ok() {
            let moved = |now: &RaftMetrics<TypeConfig>| now.current_leader.is_some_and(|id| id != now.id);
            let limit = self.with_syncs(HANDOVER_LIMIT);
            let _ = self.raft.wait(Some(limit)).metrics(moved, "handing over leadership").await;
        }
    }

    /// `limit`, and the time that the disk needs for the syncs and the links for their round trips.
    pub(crate) fn with_syncs(&self, limit: Duration) -> Duration {
        let links = self.network.links.of_majority(|link| link.is_up().then(|| link.allowance()));
        limit + self.log.longest_sync().min(LONGEST_SYNC) * SYNCS + links.unwrap_or_default()
    }

    /// Waits until a majority can vote for the successor at once. Until then this replica goes on leading.
    async fn prepare(&self, successor: ReplicaId) {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let others: Vec<_> = membership.voter_ids().filter(|id| *id != metrics.id).collect();
        let vote = Vote::new(metrics.vote.leader_id.term + 1, successor);
        let is_enough =
            |ready: &BTreeSet<ReplicaId>| ready.contains(&successor) && is_majority(membership, ready);
        let rpc = VoteRequest::new(vote, None);
        self.network.prepare_successor(&rpc, &others, is_enough, self.with_syncs(HANDOVER_LIMIT)).await;
    }
}
