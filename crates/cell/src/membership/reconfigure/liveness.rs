//! Which members answer this leader.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::InstantOf;
use tokio::time::{Instant, sleep};

use super::{Ids, POLL_INTERVAL, Reconfiguration};
use crate::consensus::{ReplicaId, TypeConfig};
use crate::membership::change::ChangeError;

/// How long a change waits for a majority of the new voters to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

impl Reconfiguration {
    /// Checks that a majority of the new voters answers this leader now.
    pub(super) async fn check_live(&self, voters: &Ids, deadline: Instant) -> Result<(), ChangeError> {
        // The refusal has to reach the caller before the deadline.
        let limit = ANSWER_LIMIT.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let majority = voters.len() / 2 + 1;
        let live = self.ask_members(voters, majority, limit).await;
        if live.len() >= majority {
            return Ok(());
        }
        match self.raft.as_leader() {
            Ok(_) => Err(ChangeError::NoLiveMajority { voters: voters.len(), silent: voters - &live }),
            Err(_) => Err(ChangeError::NotLeader),
        }
    }

    /// Sends heartbeats until `enough` of these members have answered, or `limit` has passed. Returns those that
    /// have. An answer to an earlier heartbeat does not count, because its sender may have died since.
    pub(super) async fn ask_members(&self, ids: &Ids, enough: usize, limit: Duration) -> Ids {
        let asked = TypeConfig::now();
        loop {
            let live = self.answered(ids, asked);
            if live.len() >= enough
                || asked.elapsed() >= limit
                || self.raft.trigger().heartbeat().await.is_err()
            {
                return live;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Those of these members that have answered a message sent since `asked`, and this replica.
    fn answered(&self, ids: &Ids, asked: InstantOf<TypeConfig>) -> Ids {
        let heard = self.raft.metrics().borrow_watched().heartbeat.clone().unwrap_or_default();
        let has_answered =
            |id: &ReplicaId| heard.get(id).and_then(Option::as_ref).is_some_and(|sent| **sent >= asked);
        ids.iter().copied().filter(|id| *id == self.replica || has_answered(id)).collect()
    }
}
