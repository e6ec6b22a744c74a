//! `SetSpare`: records which learners may take over from a dead voter (guarantee G-18).

use serde::{Deserialize, Serialize};

use crate::State;

/// Makes a member a spare, or ends that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct SetSpare {
    /// The number of the member.
    pub replica: u64,
    /// Whether it is a spare from now on.
    pub is_spare: bool,
}

impl SetSpare {
    pub(crate) fn apply(self, state: &mut State) {
        state.spares.retain(|other| *other != self.replica);
        state.spares.extend(self.is_spare.then_some(self.replica));
    }
}

/// The spares, in the order in which they were added.
pub fn spares(state: &State) -> Vec<u64> {
    state.spares.iter().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cell;

    #[test]
    fn spares_survive_a_snapshot_but_not_a_restore() {
        let mut state = Cell::newest().state;
        for (replica, is_spare) in [(4, true), (5, true), (5, true), (6, true), (4, false)] {
            SetSpare { replica, is_spare }.apply(&mut state);
        }
        let mut bytes = Vec::new();
        state.write_snapshot(&mut bytes).unwrap();
        let mut state = State::read_snapshot(&mut &bytes[..]).unwrap();
        assert_eq!(spares(&state), [5, 6]);
        state.begin_history(1, 0).unwrap();
        assert_eq!(spares(&state), [0; 0]);
    }
}
