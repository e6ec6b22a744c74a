//! Stands for election while the monitor says that one is due: pre-votes, and then the election itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::limits::DEFAULT_PRIORITY;
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::Vote;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::state::Elections;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::raft::is_majority;

/// The first pause before a voter is asked again. It may be about to notice that the leader is gone.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

/// The pause before a voter that is writing its vote to disk is asked again.
const DISK_PAUSE: Duration = Duration::from_millis(5);

/// For this long after it resigned because of its links, a replica lets all others stand first. Otherwise two
/// replicas that both lose large packets would take turns for ever.
const STUCK_MEMORY: Duration = Duration::from_secs(600);

/// Runs until openraft stops.
pub(crate) async fn stand_for_election(elections: Arc<Elections>) {
    let mut is_due = elections.is_due.subscribe();
    let mut is_allowed = elections.is_allowed.subscribe();
    loop {
        let stands = *is_due.borrow_and_update() & *is_allowed.borrow_and_update();
        tokio::select! {
            biased;
            _ = is_due.changed() => {}
            _ = is_allowed.changed() => {}
            _ = elections.campaign(), if stands => return,
        }
        elections.refusals.lock().clear();
    }
}

impl Elections {
    /// Runs until it is dropped, or openraft stops.
    async fn campaign(&self) -> Result<(), Fatal<TypeConfig>> {
        let head_start = self.head_start_of_others();
        if !head_start.is_zero() {
            sleep(head_start).await;
        }
        let mut pause = FIRST_PAUSE;
        // Two candidates at once may need a second election, so one gives way. It never does so twice in a row,
        // because the other one may be unable to win.
        let mut may_give_way = true;
        loop {
            let began = Instant::now();
            let round = self.round_length();
            if may_give_way && self.supported.lock().is_some_and(|(_, at)| began - at < round) {
                may_give_way = false;
                sleep(round).await;
                continue;
            }
            let position = self.position().await?;
            let vote = Vote::new(position.0.leader_id.term + 1, self.network.replica);
            let rpc = VoteRequest::new(vote, position.1);
            if timeout(round, self.win_pre_vote(&rpc, pause)).await.is_ok() {
                // Within a term, openraft prefers the higher number.
                let rival =
                    self.supported.lock().is_some_and(|(id, at)| id > self.network.replica && at >= began);
                if rival && may_give_way {
                    continue;
                }
                if self.position().await?.0 == position.0 {
                    tracing::info!(
                        term = vote.leader_id.term,
                        why = *self.reason.lock(),
                        "starting an election"
                    );
                    self.raft.trigger().elect(false).await?;
                }
                sleep_until(began + round).await;
            }
            may_give_way = true;
            pause = self.tuning.heartbeat;
        }
    }

    /// Voters stand one after another, by priority and then by number, the highest first. An arbiter stands too,
    /// because it may be the only survivor with all committed entries.
    fn head_start_of_others(&self) -> Duration {
        let leader = self.raft.server_metrics().borrow_watched().current_leader;
        let voters = self.network.links.to_voters();
        let links = &self.network.links;
        let own = (rank(links.local.priority(), links.lose_packets()), self.network.replica);
        let rivals = voters.iter().filter(|(id, link)| Some(*id) != leader && link.is_up());
        let ranks =
            rivals.map(|(id, link)| (rank(link.condition().priority(), link.condition().loses_packets), *id));
        let ahead = ranks.filter(|theirs| *theirs > own).count() as u32;
        let round_trip = self.network.links.of_majority(|link| link.cost()).unwrap_or_default();
        let step = self.tuning.heartbeat / 2 + round_trip;
        match self.stuck_at.lock().is_some_and(|at| at.elapsed() < STUCK_MEMORY) {
            true => step * voters.len() as u32 + self.round_length(),
            false => step * ahead,
        }
    }

    /// How long the answers to one pre-vote count. It is random, so that rivals fall out of step.
    fn round_length(&self) -> Duration {
        let voters = self.network.links.to_voters();
        let allowances = voters.iter().filter(|(_, link)| link.is_up()).map(|(_, link)| link.allowance());
        rand::random_range(self.tuning.election_min..self.tuning.election_max)
            + allowances.max().unwrap_or_default()
    }

    /// Returns when a majority would vote for this replica, and all of these have the vote on their disks.
    async fn win_pre_vote(&self, rpc: &VoteRequest<TypeConfig>, pause: Duration) {
        let stored = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let own = self.network.replica;
        let others = stored.membership().voter_ids().filter(|id| *id != own);
        let mut asked: FuturesUnordered<_> = others.map(|id| self.win_voter(id, rpc, pause)).collect();
        let mut supporters = BTreeSet::from([own]);
        while !is_majority(stored.membership(), &supporters) {
            match asked.next().await {
                Some(id) => supporters.insert(id),
                None => std::future::pending().await,
            };
        }
        self.prepare_own_vote(rpc).await;
    }

    async fn win_voter(
        &self,
        id: ReplicaId,
        rpc: &VoteRequest<TypeConfig>,
        mut pause: Duration,
    ) -> ReplicaId {
        loop {
            let refusal = match self.network.pre_vote(id, rpc).await {
                Ok((answer, not_yet)) => match refusal(rpc, &answer) {
                    Some(refusal) => refusal.to_owned(),
                    None => {
                        self.note_refusal(id, None);
                        // Only now, so that a replica that is cut off writes no votes.
                        self.prepare_own_vote(rpc).await;
                        if !not_yet {
                            return id;
                        }
                        self.note_refusal(id, Some("it is still writing the vote to disk".to_owned()));
                        sleep(DISK_PAUSE).await;
                        continue;
                    }
                },
                Err(status) => status.message().to_owned(),
            };
            self.note_refusal(id, Some(refusal));
            sleep(pause).await;
            pause = (pause * 2).min(self.tuning.heartbeat);
        }
    }

    async fn prepare_own_vote(&self, rpc: &VoteRequest<TypeConfig>) {
        if self.network.log.prepare_vote(&rpc.vote).await.is_err() {
            // The log reports its own failure. The next round tries again.
            std::future::pending::<()>().await;
        }
    }

    fn note_refusal(&self, id: ReplicaId, refusal: Option<String>) {
        let mut refusals = self.refusals.lock();
        refusals.retain(|(voter, _)| *voter != id);
        refusals.extend(refusal.map(|refusal| (id, refusal)));
    }
}

/// A voter that loses packets gets no head start from its priority.
fn rank(priority: u8, loses_packets: bool) -> u8 {
    if loses_packets { priority.min(DEFAULT_PRIORITY) } else { priority }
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
