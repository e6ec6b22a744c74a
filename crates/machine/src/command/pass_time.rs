//! `PassTime`: changes nothing by itself. Each entry advances the time of the cell, and so ends lock-delays.

use crate::command::definition::{Context, Definition, Facts, Sender, Touches};
use crate::results::outcome::Refusal;

pub(crate) struct PassTime;

impl Definition for PassTime {
    fn facts(&self) -> Facts<'_> {
        // Lock-delays end with any command, so nothing that they may change is cached.
        Facts {
            since: 1,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, _: Context<'_>) -> Result<(), Refusal> {
        Ok(())
    }
}
