//! Answers candidates, and tells who leads or why nobody does.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::RaftState;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::type_config::alias::{LogIdOf, VoteOf};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::consensus::{ReplicaId, TypeConfig};
use crate::policy::{self, Role, Stance, Verdict};
use crate::vitals::Vitals;

/// This replica's part in elections.
pub(crate) struct Elections {
    pub(crate) vitals: Arc<Vitals>,
    /// The policy's latest.
    pub(crate) verdict: Mutex<Verdict>,
    /// The latest candidate whose pre-vote this replica granted, and when.
    pub(super) supported: Mutex<Option<(ReplicaId, Instant)>>,
    /// Why each voter refused this replica's latest pre-vote.
    pub(super) refusals: Mutex<BTreeMap<ReplicaId, String>>,
}

/// A replica's vote, and the end of its log.
type Position = (VoteOf<TypeConfig>, Option<LogIdOf<TypeConfig>>);

impl Elections {
    pub(crate) fn new(vitals: Arc<Vitals>) -> Self {
        Self { vitals, verdict: Mutex::default(), supported: Mutex::default(), refusals: Mutex::default() }
    }

    /// Whether this replica claims to lead.
    pub(crate) fn leads(&self) -> bool {
        self.verdict.lock().stance == Stance::Lead
    }

    /// Answers a pre-vote (Raft thesis §9.6). It is refused while this replica has a working leader.
    pub(crate) async fn pre_vote(
        &self,
        rpc: &VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Fatal<TypeConfig>> {
        let (vote, last_log_id) = self.position().await?;
        let candidate = rpc.vote.leader_id.node_id;
        let view = self.vitals.view();
        let is_loyal =
            if view.role == Role::Leader { self.leads() } else { policy::is_loyal(&view, candidate) };
        let granted = rpc.vote >= vote && rpc.last_log_id >= last_log_id && !is_loyal;
        if granted {
            *self.supported.lock() = Some((candidate, Instant::now()));
        }
        Ok(VoteResponse::new(vote, last_log_id, granted))
    }

    /// Answers a vote as if this replica's leader had asked for the election, so that openraft's lease does not refuse
    /// it. A majority has granted the candidate's pre-vote, and its new term will depose the leader in any case.
    pub(crate) async fn vote(
        &self,
        rpc: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        let leadership_transfer_from = Some(self.position().await?.0);
        self.vitals.raft.vote(VoteRequest { leadership_transfer_from, ..rpc }).await
    }

    pub(super) async fn position(&self) -> Result<Position, Fatal<TypeConfig>> {
        // `with_raft_state` logs an error if its caller is gone, and campaigns are dropped all the time.
        let (told, position) = oneshot::channel();
        let ask = move |state: &RaftState<TypeConfig>| {
            let _ = told.send((*state.vote_ref(), state.log_ids.last().copied()));
        };
        self.vitals.raft.external_request(ask).await?;
        position.await.map_err(|_| Fatal::Stopped)
    }

    /// Why this replica knows no leader, with the voters that it cannot reach or that refuse it.
    pub(crate) fn why_no_leader(&self) -> Option<String> {
        let network = &self.vitals.network;
        let stance = self.verdict.lock().stance;
        let mut parts = vec![stance.leader(network.replica).err()?.to_string()];
        for (id, link) in network.links.to_voters() {
            if let Some(problem) = link.why_down() {
                parts.push(format!("replica {id} at {} is unreachable: {problem}", link.address()));
            } else if let (Stance::Campaign(_), Some(why)) = (stance, self.refusals.lock().get(&id)) {
                parts.push(format!("replica {id} refuses its vote: {why}"));
            }
        }
        Some(parts.join("; "))
    }
}
