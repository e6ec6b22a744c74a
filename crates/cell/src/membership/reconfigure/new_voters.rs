//! Records the data folders of the replicas that are about to get a vote (guarantee G-21).

use bramah_machine::internal::{EMBARGO_VERSION, NoteMembers, encode_tagged, roster};
use bramah_machine::{Conditions, Identity, State};
use futures_util::future::try_join_all;
use tokio::time::{Instant, timeout_at};

use super::{Ids, Reconfiguration};
use crate::consensus::ReplicaId;
use crate::membership::change::ChangeError;
use crate::peers::who_is_at;

impl Reconfiguration {
    /// Commits the ids of the folders on which these learners run. The caller holds the turn, and promotes them next.
    ///
    /// The other order would lose writes. B gets its vote back, C learns that and is cut off, and A and B commit a write. If B
    /// now returns with its earlier folder, C cannot tell, and the two elect a leader that lacks the write.
    pub(super) async fn record_folders(&self, learners: &Ids, deadline: Instant) -> Result<(), ChangeError> {
        if self.machine.read(State::version) < EMBARGO_VERSION {
            return Ok(());
        }
        let leader = self.leader_id()?;
        let mut folders = try_join_all(learners.iter().map(|id| self.folder_of(*id, deadline))).await?;
        let recorded = self.machine.read(roster);
        folders.retain(|(member, id)| recorded.folders.get(member) < Some(id));
        if folders.is_empty() {
            return Ok(());
        }
        let record = encode_tagged(&Identity::Anonymous, &NoteMembers::Folders(folders), &Conditions::NONE);
        self.commit_alone(record, leader, deadline).await
    }

    /// Asks the replica itself, because the last probe may be older than its admission.
    async fn folder_of(&self, id: ReplicaId, deadline: Instant) -> Result<(ReplicaId, u64), ChangeError> {
        let network = &self.elections.vitals.network;
        let asked = async {
            let address = self.address_of(id).ok()?;
            who_is_at(network, &network.links.local.config.cell, &address).await.ok()
        };
        match timeout_at(deadline, asked).await {
            Ok(Some(reply)) if reply.replica == id => Ok((id, reply.folder)),
            _ => {
                Err(ChangeError::Refused { why: format!("replica {id} does not answer, so it gets no vote") })
            }
        }
    }
}
