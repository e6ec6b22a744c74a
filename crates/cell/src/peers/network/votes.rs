//! What a candidate, and a leader that hands over, ask the voters before the vote itself.
//!
//! A voter has its vote on its disk before it is asked for it (`log::votes`). So no time-out of an election
//! waits for a sync. `peer_service::votes` answers.

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_wire::v1::PeerMessage;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::PeerNetwork;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::peers::link::Lane;
use crate::peers::messages::Body;

/// The pause before a member is asked again.
const PAUSE: Duration = Duration::from_millis(5);

impl PeerNetwork {
    /// Asks whether a voter would vote for this replica. Also returns whether the voter must be asked again, because
    /// the vote is not on its disk yet.
    pub(crate) async fn pre_vote(
        &self,
        voter: ReplicaId,
        rpc: &VoteRequest<TypeConfig>,
    ) -> Result<(VoteResponse<TypeConfig>, bool), Status> {
        if planted::is(Bug::VoteWaitsForLookup) {
            self.links.local.transport.connect(&self.links.to(voter)?.address()).await?;
        }
        let message = self.message(voter, rpc.to_body());
        let answer = self.client(voter, Lane::Control).await?.pre_vote(message).await?.into_inner();
        Ok((Body::from_body(&answer.body)?, answer.not_yet))
    }

    /// Has the voters and this replica write their votes for a successor to their disks, before this replica
    /// hands leadership over. Waits until enough of them have, but no longer than `limit`. A replica of an
    /// earlier version writes its vote only when it is asked for it.
    pub(crate) async fn prepare_successor(
        &self,
        rpc: &VoteRequest<TypeConfig>,
        voters: &[ReplicaId],
        is_enough: impl Fn(&BTreeSet<ReplicaId>) -> bool,
        limit: Duration,
    ) {
        let own = async { self.log.prepare_vote(&rpc.vote).await.ok().map(|()| self.replica) };
        let asked = voters.iter().map(|id| self.prepare_one(rpc, *id).boxed());
        let mut asked: FuturesUnordered<_> = asked.chain([own.boxed()]).collect();
        let mut ready = BTreeSet::new();
        let prepared = async {
            while let Some(id) = asked.next().await {
                ready.extend(id);
                if is_enough(&ready) {
                    return;
                }
            }
        };
        if timeout(limit, prepared).await.is_err() {
            tracing::info!(?ready, "the other voters' disks are slow: handing over leadership anyway");
        }
    }

    async fn prepare_one(&self, rpc: &VoteRequest<TypeConfig>, to: ReplicaId) -> Option<ReplicaId> {
        let mut client = self.client(to, Lane::Control).await.ok()?;
        let message = PeerMessage { hand_over: true, ..self.message(to, rpc.to_body()) };
        while client.pre_vote(message.clone()).await.ok()?.into_inner().not_yet {
            sleep(PAUSE).await;
        }
        Some(to)
    }
}
