//! The failure detector of a follower: whether it still has a leader that it can use.

use std::time::Duration;

use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::LeaderIdOf;
use tokio::time::Instant;

use crate::consensus::{ReplicaId, TypeConfig};
use crate::peers::{Link, Links, PeerNetwork};

/// A leader that says in answer to a probe that it leads may be without heartbeats for this much longer. This
/// covers a few retransmissions, but not a leader whose heartbeats never arrive.
const CONFIRMATION_LIMIT: Duration = Duration::from_secs(1);

/// The longest sync that an election allows for, because a disk may hang.
const LONGEST_SYNC: Duration = Duration::from_millis(500);

type LeaderId = LeaderIdOf<TypeConfig>;

/// What this replica has heard from leaders.
pub(super) struct Contact {
    newest: Option<Heard>,
    /// openraft's vote and leader as last seen, and when they changed.
    vote: (Option<(LeaderId, Option<ReplicaId>)>, Instant),
}

/// The messages of one leader.
#[derive(Clone, Copy)]
struct Heard {
    leader: LeaderId,
    first: Instant,
    last: Instant,
    resigned: bool,
}

/// How a follower stands with its leader.
pub(super) struct Assessment {
    /// `None` during an election, and after the start.
    pub(super) leader: Option<ReplicaId>,
    /// The last sign of life of the leader. Without a leader: when the latest election began.
    pub(super) heard: Instant,
    /// How much longer than configured a silence may last.
    pub(super) allowance: Duration,
    /// Why the leader is of no use, however recently it was heard.
    pub(super) lost: Option<String>,
}

impl Assessment {
    /// When a silence of `timeout` is over.
    pub(super) fn after(&self, timeout: Duration) -> Instant {
        self.heard + timeout + self.allowance
    }

    /// Whether the leader is lost, or has been silent for `timeout`.
    pub(super) fn is_overdue(&self, timeout: Duration) -> bool {
        self.lost.is_some() || self.after(timeout) <= Instant::now()
    }
}

impl Contact {
    pub(super) fn new() -> Self {
        Self { newest: None, vote: (None, Instant::now()) }
    }

    /// Notes a message of a leader. Returns the time since the previous one, or `None` if the message changes more
    /// than that.
    pub(super) fn hear(&mut self, leader: LeaderId, resigned: bool) -> Option<Duration> {
        let now = Instant::now();
        match &mut self.newest {
            Some(heard) if heard.leader > leader => Some(Duration::ZERO),
            Some(heard) if heard.leader == leader => {
                let gap = now - std::mem::replace(&mut heard.last, now);
                (std::mem::replace(&mut heard.resigned, resigned) == resigned).then_some(gap)
            }
            newest => {
                *newest = Some(Heard { leader, first: now, last: now, resigned });
                None
            }
        }
    }

    pub(super) fn assess(
        &mut self,
        raft: &RaftServerMetrics<TypeConfig>,
        network: &PeerNetwork,
    ) -> Assessment {
        let vote = Some((raft.vote.leader_id, raft.current_leader));
        if self.vote.0 != vote {
            self.vote = (vote, Instant::now());
        }
        let is_current = |heard: &Heard| {
            raft.current_leader == Some(heard.leader.node_id) && heard.leader >= raft.vote.leader_id
        };
        let Some(heard) = self.newest.filter(is_current) else {
            let links = network.links.of_majority(|link| link.is_up().then(|| link.allowance()));
            let allowance = links.unwrap_or_default() + network.log.longest_sync().min(LONGEST_SYNC) * 2;
            return Assessment { leader: None, heard: self.vote.1, allowance, lost: None };
        };
        let leader = heard.leader.node_id;
        // A replica whose log is far behind may not know its leader's address yet.
        let link = network.links.to(leader).ok();
        let confirmed = link.as_ref().and_then(|link| link.condition().led_at);
        let lost = match heard.resigned {
            true => Some("has resigned".to_owned()),
            false => link.as_ref().and_then(|link| unreachable(link, heard.first, &network.links)),
        };
        Assessment {
            leader: Some(leader),
            heard: confirmed.map_or(heard.last, |at| at.clamp(heard.last, heard.last + CONFIRMATION_LIMIT)),
            allowance: link.map(|link| link.allowance()).unwrap_or_default(),
            lost,
        }
    }
}

/// Why a leader cannot be reached. Its heartbeats may still arrive, but nothing can be forwarded to it.
fn unreachable(link: &Link, leads_since: Instant, links: &Links) -> Option<String> {
    // If the links to the other voters drop them too, no other leader would do better.
    if link.drops_large_packets() && links.of_majority(Link::cost).is_some() {
        return Some("receives no large packets from this replica".to_owned());
    }
    let outage = link.outage()?;
    // A refusal from before the election concerns an earlier process of this member.
    if outage.refused && outage.since >= leads_since {
        return Some("refuses connections".to_owned());
    }
    let lasts = outage.since.max(leads_since).elapsed() >= link.answer_limit();
    lasts.then(|| "cannot be reached".to_owned())
}
