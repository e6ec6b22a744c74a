//! How long a voter must be fit before it gets the lead because of its priority (guarantee G-15).
//!
//! Some faults show only under a leader's load. So each time a voter loses the lead to a lower priority, its next
//! probation is longer. Every replica keeps this count about the others, because the voter itself may be restarting.

use std::collections::BTreeMap;
use std::time::Duration;

use bramah_wire::limits::ARBITER_PRIORITY;
use tokio::time::Instant;

use crate::consensus::ReplicaId;
use crate::peers::Candidate;

/// How many checks in a row a voter must pass. There is one each second. An arbiter demands only one.
const CHECKS: u32 = 10;

/// How often the probation doubles at most.
const MAX_DOUBLINGS: u32 = 6;

/// The setbacks of a voter are forgotten this long after its last one.
const MEMORY: Duration = Duration::from_secs(30 * 60);

#[derive(Default)]
pub(super) struct Probation {
    /// How often each voter has lost the lead or failed to take it, and when it last did.
    setbacks: BTreeMap<ReplicaId, (u32, Instant)>,
    /// How many checks in a row each voter has passed under this leader.
    passed: BTreeMap<ReplicaId, u32>,
    /// Why the preferred voter does not lead, as of the latest check.
    pub(super) obstacle: Option<String>,
}

impl Probation {
    pub(super) fn restart(&mut self) {
        self.passed.clear();
        self.obstacle = None;
    }

    pub(super) fn note_setback(&mut self, id: ReplicaId) {
        self.setbacks.insert(id, (self.setbacks_of(id) + 1, Instant::now()));
        self.passed.remove(&id);
    }

    fn setbacks_of(&self, id: ReplicaId) -> u32 {
        self.setbacks.get(&id).filter(|(_, at)| at.elapsed() < MEMORY).map_or(0, |(count, _)| *count)
    }

    /// Records one check of the candidates, and returns the first whose probation is over.
    pub(super) fn check(&mut self, own_priority: u8, candidates: &[Candidate]) -> Option<ReplicaId> {
        let preferred = || candidates.iter().filter(|it| it.priority > own_priority);
        let fit = || preferred().filter(|it| it.commit_time.is_ok()).map(|it| it.id);
        self.passed = fit().map(|id| (id, self.passed.get(&id).map_or(1, |passed| passed + 1))).collect();
        self.obstacle = preferred().next().map(|Candidate { id, commit_time, .. }| {
            let why = match commit_time {
                Ok(_) => {
                    format!("it must stay healthy for another {} s", self.checks_left(*id, own_priority))
                }
                Err(objection) => objection.to_string(),
            };
            format!("replica {id} has a higher priority, but {why}")
        });
        fit().find(|id| self.checks_left(*id, own_priority) == 0)
    }

    fn checks_left(&self, id: ReplicaId, own_priority: u8) -> u32 {
        let checks = if own_priority == ARBITER_PRIORITY { 1 } else { CHECKS };
        // The first setback is free, because it is mostly a planned restart.
        let doublings = self.setbacks_of(id).saturating_sub(1).min(MAX_DOUBLINGS);
        (checks << doublings).saturating_sub(self.passed.get(&id).copied().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIT: Candidate = Candidate { id: 2, priority: 5, commit_time: Ok(Duration::ZERO) };

    fn checks_needed(probation: &mut Probation) -> Option<u32> {
        (1..1_000).find(|_| probation.check(1, &[FIT]).is_some())
    }

    #[tokio::test(start_paused = true)]
    async fn setbacks_prolong_the_probation_up_to_a_limit_and_are_forgotten() {
        let mut probation = Probation::default();
        for expected in [10, 10, 20, 40, 80, 160, 320, 640, 640] {
            assert_eq!(checks_needed(&mut probation), Some(expected));
            probation.note_setback(FIT.id);
        }
        tokio::time::advance(MEMORY).await;
        assert_eq!(checks_needed(&mut probation), Some(10));
    }

    #[test]
    fn one_failed_check_restarts_the_probation() {
        let mut probation = Probation::default();
        assert!((1..CHECKS).all(|_| probation.check(1, &[FIT]).is_none()));
        probation.check(1, &[]);
        assert_eq!(checks_needed(&mut probation), Some(CHECKS));
    }
}
