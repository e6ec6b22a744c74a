//! The voters to which a leader could hand over, and what speaks against each (guarantee G-15).

use std::cmp::Reverse;
use std::time::Duration;

use bramah_wire::limits::ARBITER_PRIORITY;
use openraft::{Instant as _, RaftMetrics};

use super::link::Link;
use super::network::PeerNetwork;
use crate::consensus::{ReplicaId, TypeConfig};

/// How much slower a voter may commit because it has a higher priority. It covers the distance between two sites, and
/// stays below the delay at which a leader resigns.
pub(crate) const PRIORITY_MARGIN: Duration = Duration::from_millis(150);

/// How many entries a successor may lack, or have yet to apply.
pub(crate) const MAX_LAG: u64 = 1_000;

/// Why a voter should not lead now, whatever its priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Objection {
    #[error("it does not answer the leader, or cannot reach it")]
    Unreachable,
    #[error("its links lose packets")]
    Lossy,
    #[error("its disk is full or slow, or it reaches no majority")]
    Unfit,
    #[error("it has not caught up with the log")]
    Lagging,
    #[error("its links or its disk would make writes much slower")]
    Slow,
}

/// Another voter, as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) id: ReplicaId,
    pub(crate) priority: u8,
    /// Its round trip to a majority plus a disk sync.
    pub(crate) commit_time: Result<Duration, Objection>,
}

impl PeerNetwork {
    /// The other voters, the preferred one first. They must have the log up to `needed`. The list is empty if all voters
    /// have the same priority.
    pub(crate) fn candidates(&self, raft: &RaftMetrics<TypeConfig>, needed: u64) -> Vec<Candidate> {
        let own_priority = self.links.local.priority();
        let voters = self.links.to_voters();
        if voters.iter().all(|(_, link)| link.condition().priority() == own_priority) {
            return Vec::new();
        }
        let candidates = voters.iter().map(|(id, link)| Candidate {
            id: *id,
            priority: link.condition().priority(),
            commit_time: self.commit_time(link, raft, needed),
        });
        let mut candidates: Vec<Candidate> = candidates.collect();
        let own_time = self.links.of_majority(Link::commit_cost).map(|cost| cost + self.log.longest_sync());
        // An arbiter sets no standard, or a well-connected one would keep the lead.
        let times =
            candidates.iter().map(|it| (it.priority, it.commit_time.ok())).chain([(own_priority, own_time)]);
        let best = times.filter_map(|(priority, time)| time.filter(|_| priority != ARBITER_PRIORITY)).min();
        for candidate in &mut candidates {
            if candidate.commit_time.ok().zip(best).is_some_and(|(time, best)| time > best + PRIORITY_MARGIN)
            {
                candidate.commit_time = Err(Objection::Slow);
            }
        }
        candidates.sort_by_key(|it| (Reverse(it.priority), it.commit_time.unwrap_or(Duration::MAX)));
        candidates
    }

    fn commit_time(
        &self,
        link: &Link,
        raft: &RaftMetrics<TypeConfig>,
        needed: u64,
    ) -> Result<Duration, Objection> {
        let condition = link.condition();
        // If this leader's majority loses packets too, the voter is no worse.
        if (condition.loses_packets || link.stalls().percent() > 0) && !self.links.lose_packets() {
            return Err(Objection::Lossy);
        }
        let silence_limit = self.links.local.tuning.election_max + link.allowance();
        let answers = answer_age(link.member, raft).is_some_and(|age| age < silence_limit);
        if !answers || !link.carries_entries() || condition.cannot_forward {
            return Err(Objection::Unreachable);
        }
        let (cost, sync) = condition.majority_cost.zip(condition.sync).ok_or(Objection::Unfit)?;
        if condition.applies_late || !has_caught_up(link.member, raft, needed) {
            return Err(Objection::Lagging);
        }
        Ok(cost + sync)
    }
}

/// Whether a member has the log up to `needed`, and lacks at most [`MAX_LAG`] entries.
pub(crate) fn has_caught_up(id: ReplicaId, raft: &RaftMetrics<TypeConfig>, needed: u64) -> bool {
    let matched = raft.replication.as_ref().and_then(|all| *all.get(&id)?);
    matched.is_some_and(|matched| {
        matched.index >= needed && Some(matched.index + MAX_LAG) >= raft.last_log_index
    })
}

/// How long ago this leader sent the latest message that a voter has acknowledged.
pub(crate) fn answer_age(id: ReplicaId, raft: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    raft.heartbeat.as_ref()?.get(&id)?.map(|sent| sent.elapsed())
}
