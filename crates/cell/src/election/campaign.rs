//! Stands for election: pre-votes, and then the election itself.
//!
//! A voter has its vote on its disk before it is asked for it (`log::votes`), so no timeout of an election waits for a
//! sync. It writes the vote only for a candidate that a majority supports. A replica that finds a vote after a restart
//! refuses the leader, so a minority could otherwise depose it (guarantee G-6).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::Vote;
use openraft::errors::Fatal;
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::voting::Elections;
use crate::config::Tuning;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::policy::{self, Loss, NoLeader, View};

/// The pause before a voter is asked again that is writing its vote, or may be about to notice that the leader is gone.
pub(super) const PAUSE: Duration = Duration::from_millis(2);

/// One round of asking all voters.
struct PreVote<'a> {
    elections: &'a Elections,
    view: &'a View,
    rpc: &'a VoteRequest<TypeConfig>,
    supporters: watch::Sender<BTreeSet<ReplicaId>>,
}

impl Elections {
    /// Runs until it is dropped, or openraft stops.
    pub(crate) async fn campaign(self: Arc<Self>, head_start: Duration) -> Result<(), Fatal<TypeConfig>> {
        let Tuning { heartbeat, election_min, election_max, .. } = *self.vitals.tuning;
        self.refusals.lock().clear();
        if !head_start.is_zero() {
            sleep(head_start).await;
        }
        let mut pause = PAUSE;
        // Two candidates at once may need a second election, so one gives way. It never does so twice in a row,
        // because the other one may be unable to win.
        let mut may_give_way = true;
        loop {
            let began = Instant::now();
            let view = &self.vitals.view();
            // It is random, so that rivals fall out of step.
            let round = rand::random_range(election_min..election_max) + policy::round_allowance(view);
            if may_give_way && self.supported.lock().is_some_and(|(_, at)| began - at < round) {
                may_give_way = false;
                sleep(round).await;
                continue;
            }
            let (own_vote, last_log_id) = self.position().await?;
            let rpc = &VoteRequest::new(Vote::new(own_vote.leader_id.term + 1, view.id), last_log_id);
            let supporters = watch::Sender::new([view.id].into());
            if timeout(round, PreVote { elections: &self, view, rpc, supporters }.win(pause)).await.is_ok() {
                // Within a term, openraft prefers the higher number.
                if may_give_way && self.supported.lock().is_some_and(|(id, at)| id > view.id && at >= began) {
                    continue;
                }
                if self.position().await?.0 == own_vote {
                    // A silent leader is still named, in case it comes back.
                    let named = self.verdict.lock().stance.leader(view.id);
                    let why =
                        named.map_or_else(|cause| cause, |id| NoLeader::Lost(id, Loss::Silent)).to_string();
                    tracing::info!(term = rpc.vote.leader_id.term, why, "starting an election");
                    self.vitals.raft.trigger().elect(false).await?;
                }
                sleep_until(began + round).await;
            }
            (may_give_way, pause) = (true, heartbeat);
        }
    }
}

impl PreVote<'_> {
    /// Returns when a majority would vote for this replica, and all of these have the vote on their disks.
    async fn win(&self, pause: Duration) {
        let mut asked: FuturesUnordered<_> =
            self.view.voters().map(|it| self.win_voter(it.id, pause)).collect();
        let voters = async {
            let mut ready = BTreeSet::from([self.view.id]);
            while !self.view.is_majority(|id| ready.contains(&id)) {
                ready.insert(asked.next().await?);
            }
            Some(())
        };
        let own = async {
            self.until_supported().await;
            self.elections.vitals.network.log.prepare_vote(&self.rpc.vote).await.ok()
        };
        if tokio::join!(voters, own) != (Some(()), Some(())) {
            // The log reports its own failure. The next round tries again.
            std::future::pending::<()>().await;
        }
    }

    async fn until_supported(&self) {
        drop(self.supporters.subscribe().wait_for(|all| self.view.is_majority(|id| all.contains(&id))).await);
    }

    async fn win_voter(&self, voter: ReplicaId, mut pause: Duration) -> ReplicaId {
        let Elections { vitals, refusals, .. } = self.elections;
        loop {
            // In a cell of three, each voter completes the majority, so one round trip is enough.
            let writes = self.view.is_majority(|id| id == voter || self.supporters.borrow().contains(&id));
            let answer = vitals.network.pre_vote(voter, self.rpc, writes).await;
            let answer = answer.map_err(|status| status.message().to_owned());
            match answer.and_then(|(answer, not_yet)| {
                refusal(self.rpc, &answer).map_or(Ok(not_yet), |it| Err(it.into()))
            }) {
                Ok(not_yet) => {
                    self.supporters.send_if_modified(|all| all.insert(voter));
                    refusals.lock().remove(&voter);
                    if !not_yet {
                        return voter;
                    }
                    self.until_supported().await;
                    if writes {
                        refusals.lock().insert(voter, "it is still writing the vote to disk".to_owned());
                        sleep(PAUSE).await;
                    }
                }
                Err(refusal) => {
                    self.supporters.send_if_modified(|all| all.remove(&voter));
                    refusals.lock().insert(voter, refusal);
                    sleep(pause).await;
                    pause = (pause * 2).min(vitals.tuning.heartbeat);
                }
            }
        }
    }
}

/// Why a voter's answer to a pre-vote does not count.
fn refusal(rpc: &VoteRequest<TypeConfig>, answer: &VoteResponse<TypeConfig>) -> Option<&'static str> {
    if answer.vote_granted {
        None
    } else if answer.last_log_id > rpc.last_log_id {
        Some("its log is newer")
    } else if answer.vote.leader_id > rpc.vote.leader_id {
        // The election cannot disturb a voter in a later term, and teaches this replica that term. Otherwise the
        // replica with the newest log could never overtake a voter with a higher term.
        None
    } else {
        Some("it has a leader, or has just voted")
    }
}

#[cfg(test)]
mod tests {
    use openraft::LogId;
    use openraft::vote::leader_id_adv::LeaderId;

    use super::*;

    #[test]
    fn a_later_term_alone_is_no_refusal() {
        let at = |index| Some(LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index });
        let rpc = VoteRequest::new(Vote::new(3, 1), at(5));
        let counts =
            |term, index| refusal(&rpc, &VoteResponse::new(Vote::new(term, 2), at(index), false)).is_none();
        assert!(counts(7, 5));
        assert!(!counts(7, 6), "the voter has more entries");
        assert!(!counts(2, 5), "the voter has a leader");
    }
}
