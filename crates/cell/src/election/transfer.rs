//! Hands leadership over to a chosen voter, also if disks are slow.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::raft::VoteRequest;
use openraft::{RaftMetrics, Vote};
use tokio::time::{sleep, timeout};

use super::campaign::PAUSE;
use super::voting::Elections;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::policy::View;

/// How long the election of the successor may take, besides the syncs and round trips that it needs.
const HANDOVER_LIMIT: Duration = Duration::from_secs(2);

impl Elections {
    /// Asks `successor`, a voter, to take over, and waits until it or another replica leads.
    pub(crate) async fn hand_over_to(&self, successor: ReplicaId) {
        let raft = &self.vitals.raft;
        let view = self.vitals.view();
        if timeout(HANDOVER_LIMIT + view.slack(), self.prepare(&view, successor)).await.is_err() {
            tracing::info!("the other voters' disks are slow: handing over leadership anyway");
        }
        if raft.trigger().transfer_leader(successor).await.is_ok() {
            let moved = |now: &RaftMetrics<TypeConfig>| now.current_leader.is_some_and(|id| id != now.id);
            let limit = HANDOVER_LIMIT + self.vitals.view().slack();
            let _ = raft.wait(Some(limit)).metrics(moved, "handing over leadership").await;
        }
    }

    /// Waits until the successor and a majority have their votes on their disks. Until then this replica goes on leading.
    async fn prepare(&self, view: &View, successor: ReplicaId) {
        let network = &self.vitals.network;
        let rpc = &VoteRequest::new(Vote::new(view.term + 1, successor), None);
        let prepare = async |voter| {
            while !network.prepare_vote(voter, rpc).await.ok()? {
                sleep(PAUSE).await;
            }
            Some(voter)
        };
        let own = async { network.log.prepare_vote(&rpc.vote).await.ok().map(|()| view.id) };
        let others = view.voters().map(|voter| prepare(voter.id).left_future());
        let mut asked: FuturesUnordered<_> = others.chain([own.right_future()]).collect();
        let mut ready = BTreeSet::new();
        while !(ready.contains(&successor) && view.is_majority(|id| ready.contains(&id)))
            && let Some(voter) = asked.next().await
        {
            ready.extend(voter);
        }
    }
}
