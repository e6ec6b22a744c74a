//! `LiftFence`: ends the [fence](crate::state::State::is_fenced) of a restored cell (guarantee M-3).

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::results::outcome::Refusal;

/// Lets a restored cell accept changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct LiftFence {
    /// An operator has decided, so that no [holder](crate::state::State::holders_in_doubt) keeps the fence up.
    pub overrules: bool,
}

impl Tagged for LiftFence {
    const TAG: u32 = 5;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for LiftFence {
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
        if let Some(cell) = state.holders_in_doubt().first().filter(|_| !self.overrules) {
            return Err(Refusal::invalid(format!("the cell {cell} may have taken over data of this cell")));
        }
        state.lift_fence();
        state.waive_holders(self.overrules);
        Ok(())
    }
}
