//! Who leads, as far as this replica knows. The rest of the cell watches this one small value.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, Membership, RaftMetrics, ServerState};
use tokio::sync::watch;

use super::adapter::CellRaft;
use crate::clock::LastTime;
use crate::consensus::{Member, ReplicaId, TypeConfig};

/// Who leads, and in which term.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The newest term this replica has heard of.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<(ReplicaId, Member)>,
    /// Whether this replica is the leader.
    pub here: bool,
    /// `leader`, `follower`, `candidate`, `learner` or `stopped`.
    pub role: &'static str,
    /// How many leaders this replica has seen since it started.
    pub elections: u64,
}

/// Publishes what openraft reports about the leader whenever it changes, until openraft stops. A leader that
/// has been silent for twice `lease` does not count as one. Neither does this replica once its majority has
/// been silent for one `lease`: nobody else can be elected before that, because the others promised so (Raft
/// thesis §6.4.1).
///
/// `heard` is when this replica last heard from a leader. openraft keeps naming one that has died until another one
/// is elected, and without a majority nobody ever is.
pub(crate) async fn follow_leadership(
    raft: CellRaft,
    heard: Arc<LastTime>,
    lease: Duration,
    publish: watch::Sender<Leadership>,
) {
    let mut metrics = raft.server_metrics();
    let mut seen = (0, 0);
    loop {
        let (now, holds_for) = seen_now(&raft, &heard, lease);
        publish.send_if_modified(|published| {
            let mut elections = published.elections;
            if let Some((id, _)) = &now.leader
                && seen != (now.term, *id)
            {
                seen = (now.term, *id);
                elections += 1;
            }
            let now = Leadership { elections, ..now };
            let changed = *published != now;
            *published = now;
            changed
        });
        let changed = tokio::time::timeout(holds_for, metrics.changed()).await;
        if let Ok(Err(_)) = changed {
            publish.send_modify(|published| {
                published.leader = None;
                published.here = false;
                published.role = role(ServerState::Shutdown);
            });
            return;
        }
    }
}

/// What openraft reports now, corrected for what it doesn't notice: that the leader it names is silent, or
/// that this leader's own majority is (guarantee G-6). Also returns when to look again.
fn seen_now(raft: &CellRaft, heard: &LastTime, lease: Duration) -> (Leadership, Duration) {
    let acked = raft.metrics().borrow_watched().last_quorum_acked;
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let alone = metrics.membership_config.membership().voter_ids().all(|voter| voter == metrics.id);
    let counts_for = match metrics.current_leader {
        None => Duration::ZERO,
        // A single replica is its own majority and never has to ask.
        Some(id) if id == metrics.id => {
            acked.filter(|_| !alone).map_or(lease, |acked| lease.saturating_sub(acked.elapsed()))
        }
        Some(_) => (lease * 2).saturating_sub(heard.ago()),
    };
    let leader = metrics.current_leader.filter(|_| !counts_for.is_zero()).and_then(|id| {
        let member = metrics.membership_config.membership().get_node(&id)?;
        Some((id, member.clone()))
    });
    let here =
        metrics.state == ServerState::Leader && leader.as_ref().is_some_and(|(id, _)| *id == metrics.id);
    // openraft has no state for a leader that no longer leads. Without this, two replicas would seem to lead.
    let state =
        if metrics.state == ServerState::Leader && !here { ServerState::Follower } else { metrics.state };
    let holds_for = if leader.is_some() { counts_for } else { lease / 8 };
    let term = metrics.vote.leader_id().term;
    (Leadership { term, leader, here, role: role(state), elections: 0 }, holds_for)
}

/// Among these replicas, the voter whose log is the most complete, not counting the leader itself.
pub(crate) fn most_advanced(
    metrics: &RaftMetrics<TypeConfig>,
    among: &BTreeSet<ReplicaId>,
) -> Option<ReplicaId> {
    let replication = metrics.replication.as_ref()?;
    let matched = |id: &ReplicaId| replication.get(id).cloned().flatten().map(|log_id| log_id.index);
    let voters = metrics.membership_config.membership().voter_ids();
    voters.filter(|id| *id != metrics.id && among.contains(id)).max_by_key(matched)
}

/// Whether these replicas are a majority. While the members change, they must be a majority of both sets.
pub(crate) fn is_majority(membership: &Membership<ReplicaId, Member>, of: &BTreeSet<ReplicaId>) -> bool {
    let sets = membership.get_joint_config();
    sets.iter().all(|voters| voters.intersection(of).count() * 2 > voters.len())
}

fn role(state: ServerState) -> &'static str {
    match state {
        ServerState::Leader => "leader",
        ServerState::Follower => "follower",
        ServerState::Candidate => "candidate",
        ServerState::Learner => "learner",
        ServerState::Shutdown => "stopped",
    }
}
