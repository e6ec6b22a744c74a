//! What a replica with an empty data folder asks the leader for (see `membership::join`): to forget how much
//! of the log it had, and later to let it vote again.

use std::collections::BTreeMap;

use bramah_machine::internal::{roster, spares};
use bramah_wire::v1::ReadmitReply;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;
use tonic::Status;

use super::{CATCH_UP_LIMIT, CHANGE_LIMIT, Ids, Reconfiguration, Standing, no_member, refusal};
use crate::consensus::{Member, ReplicaId};
use crate::membership::change::MAX_VOTERS;

/// When it is the turn of a request, `waits` finds out whether the replica still waits for it. A request that
/// arrives late must not take away the vote of a replica that has got it back since.
impl Reconfiguration {
    /// Takes away the vote of a replica, if it has one, and makes it a learner with an empty log. May be
    /// repeated.
    pub(crate) async fn restart_voter(
        &self,
        id: ReplicaId,
        waits: impl Future<Output = Result<(), Status>>,
    ) -> Result<ReadmitReply, Status> {
        let _turn = self.begin().await.map_err(refusal)?;
        waits.await?;
        let known = self.membership().map_err(refusal)?.get_node(&id).cloned();
        let member = match (self.standing(id), known) {
            (Standing::Removed, _) => return Err(removed(id)),
            (_, Some(member)) => member,
            // An earlier try may have ended before the replica was a learner again.
            (_, None) => {
                self.away(id).or_else(|| self.addresses.configured(id)).ok_or_else(|| no_member(id))?
            }
        };
        tracing::info!(replica = id, "removing a replica that lost its data, to add it again");
        let gone = || Ids::from([id]);
        let deadline = Instant::now() + CHANGE_LIMIT;
        let voters = ChangeMembers::RemoveVoters(gone());
        self.engine_change(voters, false, deadline).await.map_err(refusal)?;
        self.restart(id, member).await
    }

    /// Lets a learner start with an empty log. Refuses a replica that votes. May be repeated.
    pub(crate) async fn restart_learner(
        &self,
        id: ReplicaId,
        waits: impl Future<Output = Result<(), Status>>,
    ) -> Result<ReadmitReply, Status> {
        let _turn = self.begin().await.map_err(refusal)?;
        waits.await?;
        let known = self.membership().map_err(refusal)?.get_node(&id).cloned();
        // An earlier try may have ended before the replica was a learner again.
        match (self.standing(id), known.or_else(|| self.away(id))) {
            (Standing::Removed, _) => Err(removed(id)),
            (Standing::Voter, _) => Err(Status::already_exists(format!(
                "replica {id} is already a voter, but this replica's data folder is empty: if the data was lost, start it with --replace"
            ))),
            (_, Some(member)) => self.restart(id, member).await,
            (_, None) => Err(no_member(id)),
        }
    }

    /// Removes a member and adds it again as a learner, which makes openraft forget how much of the log it
    /// had. A majority has to confirm this, which proves that this replica leads.
    async fn restart(&self, id: ReplicaId, member: Member) -> Result<ReadmitReply, Status> {
        let deadline = Instant::now() + CHANGE_LIMIT;
        let gone = ChangeMembers::RemoveNodes(Ids::from([id]));
        self.engine_change(gone, false, deadline).await.map_err(refusal)?;
        let again = ChangeMembers::AddNodes(BTreeMap::from([(id, member)]));
        let done = self.engine_change(again, true, deadline).await.map_err(refusal)?;
        let leader = done.log_id.committed_leader_id();
        let had_folder = self.machine.read(roster).folders.contains_key(&id);
        Ok(ReadmitReply { term: leader.term, leader: leader.node_id, folder: done.log_id.index, had_folder })
    }

    /// Gives a replica its vote back once it has caught up. It stays a learner if it is a spare, or if the cell already has as
    /// many voters as it may have. May be repeated.
    pub(crate) async fn restore_vote(
        &self,
        id: ReplicaId,
        waits: impl Future<Output = Result<(), Status>>,
    ) -> Result<ReadmitReply, Status> {
        self.check_leads().await.map_err(refusal)?;
        match self.standing(id) {
            Standing::Removed => return Err(removed(id)),
            Standing::NotMember => return Err(no_member(id)),
            Standing::Learner | Standing::Voter => {}
        }
        tracing::info!(replica = id, "giving a replica its vote back once it has caught up");
        self.catch_up(id, Instant::now() + CATCH_UP_LIMIT).await.map_err(refusal)?;
        let _turn = self.begin().await.map_err(refusal)?;
        self.check_members(&Ids::from([id])).map_err(refusal)?;
        let others = &self.voters().map_err(refusal)? - &Ids::from([id]);
        if self.machine.read(spares).contains(&id) {
            tracing::info!(replica = id, "the replica remains a spare");
        } else if others.len() >= MAX_VOTERS {
            tracing::warn!(
                replica = id,
                voters = others.len(),
                "the cell has the maximum number of voters: the replica remains a learner"
            );
        } else {
            let deadline = Instant::now() + CHANGE_LIMIT;
            self.record_folders(&Ids::from([id]), deadline).await.map_err(refusal)?;
            waits.await?;
            self.change(ChangeMembers::AddVoterIds(Ids::from([id])), deadline).await.map_err(refusal)?;
        }
        let vote = self.raft.server_metrics().borrow_watched().vote;
        Ok(ReadmitReply {
            term: vote.leader_id().term,
            leader: vote.leader_id().node_id,
            ..ReadmitReply::default()
        })
    }
}

fn removed(id: ReplicaId) -> Status {
    Status::permission_denied(format!("replica {id} was removed from the cell permanently"))
}
