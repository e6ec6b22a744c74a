//! Keeps a passing condition from causing an election or an outage.
//!
//! Each concern gathers evidence while it holds, and a rule acts when it has enough. Evidence is the time for which this
//! replica has run, so a pause of its own process proves nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use super::limits::{MAX_DOUBLINGS, PROBATION, SETBACK_MEMORY};
use crate::consensus::ReplicaId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Concern {
    NoMajority,
    NoCommit,
    Starved,
    Ailing,
    /// This voter would be a better leader.
    Better(ReplicaId),
    Leaderless,
    Stalled,
}

#[derive(Default)]
pub(super) struct Damper {
    /// The time that this round adds to the evidence.
    pub(super) ran: Duration,
    evidence: BTreeMap<Concern, Duration>,
    /// How often each voter has failed as the leader or failed to take over, and when it last did. Some faults show only
    /// under a leader's load. Every replica counts for the others, because the voter itself may be restarting.
    setbacks: BTreeMap<ReplicaId, (u32, Duration)>,
}

impl Damper {
    /// Notes whether a concern holds in this round, and returns its evidence.
    pub(super) fn weigh(&mut self, concern: Concern, holds: bool) -> Duration {
        let before = self.evidence(concern);
        let now = match concern {
            _ if holds => before + self.ran,
            // Lost packets make these two come and go.
            Concern::Starved => before.saturating_sub(self.ran / 2),
            Concern::Better(_) => before.saturating_sub(self.ran),
            _ => Duration::ZERO,
        };
        self.set(concern, now);
        now
    }

    pub(super) fn evidence(&self, concern: Concern) -> Duration {
        self.evidence.get(&concern).copied().unwrap_or_default()
    }

    pub(super) fn set(&mut self, concern: Concern, evidence: Duration) {
        self.evidence.insert(concern, evidence);
    }

    /// Forgets the evidence against the last leader. A stall has nothing to do with it.
    pub(super) fn begin_term(&mut self) {
        self.evidence.retain(|concern, _| matches!(concern, Concern::Leaderless | Concern::Stalled));
    }

    pub(super) fn note_setback(&mut self, id: ReplicaId, now: Duration) {
        self.setbacks.insert(id, (self.setbacks(id, now).saturating_add(1), now));
    }

    pub(super) fn setbacks(&self, id: ReplicaId, now: Duration) -> u32 {
        self.setbacks.get(&id).filter(|(_, at)| now - *at < SETBACK_MEMORY).map_or(0, |(count, _)| *count)
    }

    /// What a voter's setbacks add to its probation. The first is free, because it is mostly a planned restart.
    pub(super) fn penalty(&self, id: ReplicaId, now: Duration) -> Duration {
        PROBATION * ((1 << self.setbacks(id, now).saturating_sub(1).min(MAX_DOUBLINGS)) - 1)
    }
}
