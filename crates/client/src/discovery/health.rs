//! Derives the health of an instance from its checks (guarantee R-3). This module does no I/O and has no clock.

use bramah_wire::registry::Health;

/// The health of an instance, according to its latest checks.
///
/// The health drops after `fall` consecutive worse results, and improves after `rise` consecutive better
/// results. A single failure therefore changes nothing, and neither do alternating results. If the
/// consecutive results differ, the health changes only as far as all of them agree. For example, a warning
/// followed by two failures gives a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthState {
    health: Health,
    rise: u32,
    fall: u32,
    streak: Option<Streak>,
}

/// Checks in a row that were all worse than the health, or all better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Streak {
    worse: bool,
    checks: u32,
    /// The result among them that is nearest to the health.
    nearest: Health,
}

impl HealthState {
    /// Creates a state with this initial health.
    #[must_use]
    pub fn new(health: Health, rise: u32, fall: u32) -> Self {
        Self { health, rise: rise.max(1), fall: fall.max(1), streak: None }
    }

    /// The current health.
    #[must_use]
    pub fn health(&self) -> Health {
        self.health
    }

    /// Records a check result. Returns the new health if it has changed.
    pub fn observe(&mut self, seen: Health) -> Option<Health> {
        if seen == self.health {
            self.streak = None;
            return None;
        }
        let worse = seen > self.health;
        let before = self.streak.filter(|streak| streak.worse == worse);
        let nearest = match before {
            None => seen,
            Some(streak) if worse => streak.nearest.min(seen),
            Some(streak) => streak.nearest.max(seen),
        };
        let streak = Streak { worse, checks: before.map_or(0, |streak| streak.checks) + 1, nearest };
        if streak.checks < if worse { self.fall } else { self.rise } {
            self.streak = Some(streak);
            return None;
        }
        self.streak = None;
        self.health = streak.nearest;
        Some(self.health)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use Health::{Critical, Passing, Warning};

    fn changes(state: &mut HealthState, seen: &[Health]) -> Vec<Health> {
        seen.iter().filter_map(|seen| state.observe(*seen)).collect()
    }

    /// Guarantee R-3.
    #[test]
    fn so_many_in_a_row_change_it() {
        let mut state = HealthState::new(Passing, 2, 3);
        assert_eq!(changes(&mut state, &[Critical, Critical, Passing, Critical, Critical]), []);
        assert_eq!(changes(&mut state, &[Critical]), [Critical]);
        assert_eq!(changes(&mut state, &[Passing, Critical, Passing]), []);
        assert_eq!(changes(&mut state, &[Passing]), [Passing]);
        assert_eq!(
            changes(&mut state, &[Warning, Critical, Critical, Critical, Critical, Critical]),
            [Warning, Critical]
        );
        assert_eq!(changes(&mut state, &[Passing, Warning]), [Warning]);
    }

    /// Guarantee R-3: an instance whose checks alternate keeps its health, so nothing is written.
    #[test]
    fn one_that_flaps_keeps_its_health() {
        let mut state = HealthState::new(Passing, 2, 2);
        for _ in 0..1_000 {
            assert_eq!(changes(&mut state, &[Critical, Passing]), []);
        }
    }

    fn any_health() -> impl Strategy<Value = Health> {
        prop_oneof![Just(Passing), Just(Warning), Just(Critical)]
    }

    proptest! {
        /// Guarantee R-3: between two changes there are as many checks as the thresholds require, and all these
        /// checks justify the change.
        #[test]
        fn each_change_is_borne_out(
            first in any_health(),
            rise in 1_u32..6,
            fall in 1_u32..6,
            seen in prop::collection::vec(any_health(), 0..200),
        ) {
            let mut state = HealthState::new(first, rise, fall);
            let (mut before, mut last) = (first, 0);
            for (index, one) in seen.iter().enumerate() {
                let Some(now) = state.observe(*one) else {
                    prop_assert_eq!(state.health(), before);
                    continue;
                };
                let needed = if now > before { fall } else { rise } as usize;
                prop_assert!(now != before && index + 1 - last >= needed);
                let run = &seen[index + 1 - needed..=index];
                let borne_out = run.iter().all(|one| if now > before { *one >= now } else { *one <= now });
                prop_assert!(borne_out);
                prop_assert!(run.contains(&now));
                (before, last) = (now, index + 1);
            }
        }

        /// From any state, enough equal results lead to this health.
        #[test]
        fn enough_of_the_same_lead_there(
            seen in prop::collection::vec(any_health(), 0..50),
            end in any_health(),
            rise in 1_u32..6,
            fall in 1_u32..6,
        ) {
            let mut state = HealthState::new(Passing, rise, fall);
            for one in seen {
                state.observe(one);
            }
            // The first checks may complete a change that had begun. The rest then begin anew.
            for _ in 0..2 * rise.max(fall) {
                state.observe(end);
            }
            prop_assert_eq!(state.health(), end);
        }
    }
}
