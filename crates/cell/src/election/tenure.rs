//! The failure detector of a leader: whether a majority can use it, and whether it commits what it proposes.
//!
//! openraft cannot step down by itself, and keeps sending heartbeats that hold the followers back. So a leader
//! *resigns*: it marks its messages, and its followers take that as the signal to elect another. It keeps
//! replicating, and resumes if it recovers before anybody else is elected.

use std::collections::BTreeSet;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use openraft::RaftMetrics;
use openraft::type_config::alias::LeaderIdOf;
use tokio::time::Instant;

use crate::config::Tuning;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::peers::{Condition, Link, PeerNetwork, Stalls, answer_age};
use crate::raft::is_majority;

/// How long entries may wait without any commit, besides the time for the links and the disks.
const COMMIT_LIMIT: Duration = Duration::from_secs(2);

/// How long a majority may keep this leader waiting while the other voters have good links among themselves. Heavy
/// packet loss raises the allowances so far that the leader would stay until the leases of its clients expire. A
/// hand-over would not help, because it needs several round trips on the same links.
const STARVATION_LIMIT: Duration = Duration::from_millis(1_500);

/// How many syncs a commit may have to wait for.
const SYNCS: u32 = 4;

/// The longest sync that is allowed for, because a disk may hang. It is assumed for a member that does not say.
const LONGEST_SYNC: Duration = Duration::from_secs(1);

/// One term of this replica as the leader.
pub(super) struct Tenure {
    pub(super) leader: LeaderIdOf<TypeConfig>,
    began: Instant,
    checked: Instant,
    committed: Option<u64>,
    /// These count only the time in which this replica ran. After a stall of its own, the answers are already there.
    without_majority: Duration,
    without_commit: Duration,
    /// Grows while this leader [is starved](is_starved), and shrinks half as fast otherwise.
    starved: Duration,
}

/// Why a leader does not claim to lead.
pub(super) struct Doubt {
    pub(super) reason: String,
    /// Whether it tells its followers to elect another.
    pub(super) resigns: bool,
    /// Its heartbeats pass and other messages do not, which would be the same if it were elected again.
    pub(super) is_stuck: bool,
}

impl Tenure {
    pub(super) fn begin(leader: LeaderIdOf<TypeConfig>) -> Self {
        let now = Instant::now();
        let zero = Duration::ZERO;
        Self {
            leader,
            began: now,
            checked: now,
            committed: None,
            without_majority: zero,
            without_commit: zero,
            starved: zero,
        }
    }

    /// Call this with each heartbeat.
    pub(super) fn check(
        &mut self,
        raft: &RaftMetrics<TypeConfig>,
        network: &PeerNetwork,
        tuning: &Tuning,
    ) -> Option<Doubt> {
        let now = Instant::now();
        let ran = (now - std::mem::replace(&mut self.checked, now)).min(tuning.heartbeat * 2);
        let committed = raft.local_committed.map(|log_id| log_id.index);
        let is_stuck = committed == self.committed && raft.last_log_index > committed;
        self.committed = committed;
        self.without_commit = if is_stuck { self.without_commit + ran } else { Duration::ZERO };
        self.starved = match is_starved(raft, network, tuning) {
            // Beyond the limit, so that the resignation lasts until it has passed the bad links.
            true if self.starved + ran > STARVATION_LIMIT => STARVATION_LIMIT * 2,
            true => self.starved + ran,
            false => self.starved.saturating_sub(ran / 2),
        };
        if self.starved > STARVATION_LIMIT {
            let reason = match network.log.longest_wait() > COMMIT_LIMIT {
                // openraft takes no answers while it waits for the disk.
                true => "its disk hangs",
                false => "its links stall or are cut, and the other voters have good links to each other",
            };
            return Some(Doubt { reason: reason.to_owned(), resigns: true, is_stuck: true });
        }

        let membership = raft.membership_config.membership();
        let answering: BTreeSet<ReplicaId> =
            membership.voter_ids().filter(|id| self.answers(*id, raft, network, tuning)).collect();
        if !is_majority(membership, &answering) {
            self.without_majority += ran;
            // The entries only begin to be late when the majority is back.
            self.without_commit = self.without_commit.min(COMMIT_LIMIT / 2);
            let resigns = self.without_majority > tuning.election_max && !planted::is(Bug::LateAnswerIgnored);
            return Some(Doubt {
                reason: "no majority answers its heartbeats".to_owned(),
                resigns,
                is_stuck: false,
            });
        }
        self.without_majority = Duration::ZERO;
        let is_late =
            self.without_commit > COMMIT_LIMIT && self.without_commit > commit_limit(network, tuning);
        let reason = if is_late {
            "it cannot commit entries although its heartbeats are answered: the network may be dropping \
             large packets, or a follower's disk may be full or hung"
        } else if !is_majority(membership, &self.able_to_forward(answering, network)) {
            "no majority can forward requests to it"
        } else {
            return None;
        };
        let doubt = || Doubt { reason: reason.to_owned(), resigns: true, is_stuck: true };
        others_could_commit(raft, network).then(doubt)
    }

    /// Those of `voters` whose clients this leader can serve. What a voter said before this term may be outdated.
    fn able_to_forward(&self, mut voters: BTreeSet<ReplicaId>, network: &PeerNetwork) -> BTreeSet<ReplicaId> {
        let is_unable = |link: &Link| {
            let Condition { cannot_forward, disk_is_stalled, .. } = link.condition();
            (cannot_forward || disk_is_stalled) && self.began.elapsed() > link.answer_limit()
        };
        voters.retain(|id| !network.links.to(*id).is_ok_and(|link| is_unable(&link)));
        voters
    }

    /// Whether a voter has acknowledged something that this leader sent recently.
    fn answers(
        &self,
        id: ReplicaId,
        raft: &RaftMetrics<TypeConfig>,
        network: &PeerNetwork,
        tuning: &Tuning,
    ) -> bool {
        let age = answer_age(id, raft).unwrap_or(Duration::MAX).min(self.began.elapsed());
        let is_gone = |link: &Link| link.outage().is_some_and(|outage| outage.refused);
        let link = || network.links.to(id).ok().filter(|link| !is_gone(link));
        let allowance = || link().map(|link| link.allowance()).unwrap_or_default();
        id == raft.id || age < tuning.election_max || age < tuning.election_max + allowance()
    }
}

/// Whether the answers of a majority with working disks are much older, or stall much more often, than they would for
/// any voter of a majority without this leader.
fn is_starved(raft: &RaftMetrics<TypeConfig>, network: &PeerNetwork, tuning: &Tuning) -> bool {
    let age_of = |link: &Link| answer_age(link.member, raft).filter(|_| !link.condition().disk_is_stalled);
    let age = network.links.of_majority(age_of);
    let excess = age.unwrap_or_default().saturating_sub(tuning.election_max);
    let stalls = network.links.majority_stalls(Stalls::percent).unwrap_or(0);
    if (excess.is_zero() && stalls == 0) || planted::is(Bug::LossyLeaderStays) {
        return false;
    }
    let own_sync = network.log.longest_sync();
    let is_better = |theirs: Condition| {
        theirs.beats(excess, own_sync) || theirs.max_stall_percent.is_some_and(|most| stalls > most)
    };
    let is_unreachable = |id: &ReplicaId| network.links.to(*id).is_ok_and(|link| !link.is_up());
    let mut better = BTreeSet::new();
    for (id, link) in network.links.to_voters() {
        if link.is_up() && is_better(link.condition()) {
            // It also speaks for the voters that this leader cannot ask.
            better.extend(link.condition().fit_voters.iter().copied().filter(is_unreachable).chain([id]));
        }
    }
    is_majority(raft.membership_config.membership(), &better) && others_could_commit(raft, network)
}

/// Whether some voter could commit with a majority that does not include this leader. That voter says whom it reaches,
/// because this leader may not reach them itself.
fn others_could_commit(raft: &RaftMetrics<TypeConfig>, network: &PeerNetwork) -> bool {
    let could_help = |id: &ReplicaId| network.links.to(*id).is_ok_and(|link| !is_unfit(&link, raft));
    let voters = network.links.to_voters().into_iter();
    voters.filter(|(id, link)| link.is_up() && could_help(id)).any(|(id, link)| {
        let helpers = link.condition().fit_voters.iter().copied().filter(could_help).chain([id]).collect();
        is_majority(raft.membership_config.membership(), &helpers)
    })
}

/// Whether this leader knows that a voter could not help a successor either. If disks are full or a voter is getting a
/// snapshot, an election would only stop the reads and restart the transfer.
fn is_unfit(link: &Link, raft: &RaftMetrics<TypeConfig>) -> bool {
    let matched = raft.replication.as_ref().and_then(|all| *all.get(&link.member)?);
    let gets_snapshot = matched < raft.purged && link.carries_snapshots();
    gets_snapshot || (link.is_up() && !link.condition().fit_to_commit)
}

fn commit_limit(network: &PeerNetwork, tuning: &Tuning) -> Duration {
    let voters = network.links.to_voters();
    let links = || {
        voters.iter().map(|(_, link)| link).filter(|link| link.is_up() && !link.condition().disk_is_stalled)
    };
    let syncs = links().map(|link| link.condition().sync.unwrap_or(LONGEST_SYNC));
    let sync = syncs.fold(network.log.longest_sync(), Duration::max).min(LONGEST_SYNC);
    let allowance = links().map(|link| link.allowance()).max().unwrap_or_default();
    COMMIT_LIMIT.max(tuning.election_max * 2) + allowance * 2 + sync * SYNCS
}
