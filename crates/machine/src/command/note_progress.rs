//! `NoteProgress`: only cell version 6 acts on it.

use serde::{Deserialize, Serialize};

use crate::cells::timeline::Progress;
use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::results::outcome::Refusal;

/// Records the answer of a listed cell to a declaration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct NoteProgress {
    /// The name of the cell.
    pub cell: String,
    /// How far it has come.
    pub progress: Progress,
}

impl Tagged for NoteProgress {
    const TAG: u32 = 6;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for NoteProgress {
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
        state.note_progress(&self.cell, self.progress);
        Ok(())
    }
}
