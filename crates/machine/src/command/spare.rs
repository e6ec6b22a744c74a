//! `SetSpare`: records which learners may take over from a dead voter (guarantee G-18).

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::results::outcome::Refusal;
use crate::state::{Standby, State};

/// Gives a member a role, or ends that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct SetSpare {
    /// The number of the member.
    pub replica: u64,
    /// Its role from now on.
    pub role: Option<Standby>,
}

impl Tagged for SetSpare {
    const TAG: u32 = 4;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for SetSpare {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 6,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Result<(), Refusal> {
        state.spares.retain(|(other, _)| *other != self.replica);
        state.spares.extend(self.role.map(|role| (self.replica, role)));
        Ok(())
    }
}

/// The members that have a role, in the order in which they got it.
pub fn standbys(state: &State) -> Vec<(u64, Standby)> {
    state.spares.iter().copied().collect()
}

/// The spares among them.
pub fn spares(state: &State) -> Vec<u64> {
    state.spares.iter().filter(|(_, role)| role.is_spare()).map(|(replica, _)| *replica).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cell;

    #[test]
    fn spares_survive_a_snapshot_but_not_a_restore() {
        let mut state = Cell::newest().state;
        for (replica, is_spare) in [(4, true), (5, true), (5, true), (6, true), (4, false)] {
            crate::testing::execute(
                &mut state,
                None,
                SetSpare { replica, role: is_spare.then_some(Standby::Spare) },
            )
            .unwrap();
        }
        let mut bytes = Vec::new();
        state.write_snapshot(&mut bytes).unwrap();
        let mut state = State::read_snapshot(&mut &bytes[..]).unwrap();
        assert_eq!(spares(&state), [5, 6]);
        state.begin_history(1, 0).unwrap();
        assert_eq!(spares(&state), [0; 0]);
    }
}
