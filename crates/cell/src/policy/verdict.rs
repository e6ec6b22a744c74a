//! What the policy decides.

use std::fmt;
use std::time::Duration;

use super::cause::{Motive, NoLeader, Outage};
use super::fitness::Fitness;
use crate::consensus::ReplicaId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) stance: Stance,
    /// How many leaders this replica has named since it started.
    pub(crate) elections: u64,
    /// Why a voter with a higher priority does not lead.
    pub(crate) passed_over: Option<PassedOver>,
    /// How long a sync took, if the disk was slow recently.
    pub(crate) slow_sync: Option<Duration>,
    pub(crate) outage: Option<Outage>,
    pub(super) sheds_sessions: bool,
}

/// Whether clients should use a replica. Each front end only translates this.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Serving {
    /// Load balancers may send it clients. An ordinary election does not change that.
    pub is_serving: bool,
    /// What is wrong at this moment, also during an election.
    pub hindrance: Option<Hindrance>,
    /// It is likely to miss renewals, so sessions should move to another replica.
    pub sheds_sessions: bool,
}

/// What keeps a replica from answering. It displays as a sentence in ASCII.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(transparent)]
pub struct Hindrance(Why);

#[derive(Clone, Copy, Debug, thiserror::Error)]
enum Why {
    #[error("this replica is stopping")]
    Stopping,
    #[error("{0}")]
    Stall(Outage),
    #[error("{0}")]
    NoLeader(NoLeader),
}

impl Verdict {
    pub(crate) fn serving(&self, own: ReplicaId, is_stopping: bool) -> Serving {
        let stall = self.outage.filter(Outage::is_stall).map(Why::Stall);
        let no_leader = self.stance.leader(own).err().map(Why::NoLeader);
        Serving {
            is_serving: !is_stopping && self.elections > 0 && self.outage.is_none(),
            hindrance: is_stopping.then_some(Why::Stopping).or(stall).or(no_leader).map(Hindrance),
            sheds_sessions: self.sheds_sessions,
        }
    }
}

/// Who leads, and what this replica does about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stance {
    Lead,
    /// It tells its followers to elect another. It keeps replicating, and resumes if it recovers before they have.
    Resign(NoLeader),
    Follow(ReplicaId),
    /// It names no leader, and waits for one.
    Wait(NoLeader),
    /// It stands for election. It may still name a leader that is late, because forgetting that leader would fail the
    /// requests that were forwarded to it.
    Campaign(Result<ReplicaId, NoLeader>),
}

impl Default for Stance {
    fn default() -> Self {
        Stance::Wait(NoLeader::Unheard)
    }
}

impl Stance {
    /// The leader that the replica `own` names.
    pub(crate) fn leader(self, own: ReplicaId) -> Result<ReplicaId, NoLeader> {
        match self {
            Stance::Lead => Ok(own),
            Stance::Follow(leader) => Ok(leader),
            Stance::Resign(cause) | Stance::Wait(cause) => Err(cause),
            Stance::Campaign(leader) => leader,
        }
    }
}

/// What has to be done once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Ask a member for its condition now.
    Probe(ReplicaId),
    HandOver(ReplicaId, Motive),
    Snapshot,
    /// Purges the log up to this entry, whoever still needs it.
    PurgeDamaged(u64),
    /// Delete the entries that the snapshot covers, except for the last `keep_bytes` of the log. Entries after
    /// `archived` stay, too, if they are within the last `hold_bytes`.
    Purge {
        keep_bytes: u64,
        archived: u64,
        hold_bytes: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PassedOver {
    pub(super) id: ReplicaId,
    pub(super) fitness: Fitness,
    pub(super) probation_left: Duration,
}

impl fmt::Display for PassedOver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {} has a higher priority, but ", self.id)?;
        match self.fitness {
            Fitness::Fit => {
                write!(
                    f,
                    "it must stay healthy for another {} s",
                    self.probation_left.as_millis().div_ceil(1_000)
                )
            }
            fitness => write!(f, "{fitness}"),
        }
    }
}
