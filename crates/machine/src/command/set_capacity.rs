//! `SetCapacity`: limits the state to what its smallest replica can hold.

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::results::outcome::Refusal;
use crate::state::State;

/// Sets or removes the capacity. It has a tag from cell version 7 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct SetCapacity {
    /// The capacity.
    pub bytes: Option<u64>,
    /// Whether a disk sets it, and not memory.
    pub is_of_disk: bool,
}

impl Tagged for SetCapacity {
    const TAG: u32 = 8;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for SetCapacity {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 5,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Result<(), Refusal> {
        (state.tree.quotas.capacity, state.tree.quotas.is_limited_by_disk) = (self.bytes, self.is_of_disk);
        Ok(())
    }
}

impl SetCapacity {
    /// The command that would change nothing.
    pub fn of(state: &State) -> SetCapacity {
        SetCapacity { bytes: state.capacity(), is_of_disk: state.tree.quotas.is_limited_by_disk }
    }
}
