//! Who leads, as far as this replica knows. The rest of the cell watches this one small value.

use std::collections::BTreeSet;

use openraft::{Membership, ServerState};

use crate::consensus::{Member, ReplicaId};

/// The current leader and term.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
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

/// Whether these replicas are a majority. While the members change, they must be a majority of both sets.
pub fn is_majority(membership: &Membership<ReplicaId, Member>, of: &BTreeSet<ReplicaId>) -> bool {
    let sets = membership.get_joint_config();
    sets.iter().all(|voters| voters.intersection(of).count() * 2 > voters.len())
}

/// The name of a state in [`Leadership::role`].
pub(crate) fn role(state: ServerState) -> &'static str {
    match state {
        ServerState::Leader => "leader",
        ServerState::Follower => "follower",
        ServerState::Candidate => "candidate",
        ServerState::Learner => "learner",
        ServerState::Shutdown => "stopped",
    }
}
