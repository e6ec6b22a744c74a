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

/// A member that has not answered the leader for this long counts as silent.
const SILENT: Duration = Duration::from_secs(1);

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
            let live = self.answered(ids, |sent| sent >= asked);
            if live.len() >= enough
                || asked.elapsed() >= limit
                || self.raft.trigger().heartbeat().await.is_err()
            {
                return live;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Those of these members that have not answered this leader recently.
    pub(crate) fn silent(&self, ids: &Ids) -> Ids {
        ids - &self.answered(ids, |sent| sent.elapsed() < SILENT)
    }

    /// Those of these members whose last answered message was sent recently enough, and this replica.
    fn answered(&self, ids: &Ids, is_recent: impl Fn(InstantOf<TypeConfig>) -> bool) -> Ids {
        let heard = self.raft.metrics().borrow_watched().heartbeat.clone().unwrap_or_default();
        let has_answered = |id: &ReplicaId| {
            *id == self.replica
                || heard.get(id).and_then(Option::as_ref).is_some_and(|sent| is_recent(**sent))
        };
        ids.iter().copied().filter(has_answered).collect()
    }
}
