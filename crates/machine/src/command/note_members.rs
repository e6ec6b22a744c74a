//! `NoteMembers`: changes what the cell remembers of its members (guarantees G-18 and G-21).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::results::outcome::Refusal;
use crate::state::{Replacement, Standby};

/// A change of the roster. The order is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "part of the stored format")]
pub enum NoteMembers {
    /// Members, and the ids of their folders. No id ever falls.
    Folders(Vec<(u64, u64)>),
    /// Suspends replacements for this many milliseconds from now, in place of any earlier suspension.
    Suspend(u64),
    /// Forgets a suspension whose time is over.
    EndSuspension,
    /// Ends the role of the spare. It counts only once.
    Replaced(Replacement),
}

impl Tagged for NoteMembers {
    const TAG: u32 = 9;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for NoteMembers {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 7,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Result<(), Refusal> {
        let roster = Arc::make_mut(&mut state.roster);
        match self {
            NoteMembers::Folders(folders) => {
                for (member, id) in folders {
                    roster.folders.entry(member).and_modify(|known| *known = id.max(*known)).or_insert(id);
                }
            }
            NoteMembers::Suspend(ms) => roster.suspended_until_ms = Some(state.time_ms.saturating_add(ms)),
            NoteMembers::EndSuspension => {}
            NoteMembers::Replaced(replacement @ Replacement { old, new, .. }) => {
                if let Some(place) = state.spares.index_of(&(new, Standby::Replacing { old })) {
                    state.spares.remove(place);
                    (roster.replacements, roster.last_replacement) =
                        (roster.replacements + 1, Some(replacement));
                }
            }
        }
        roster.suspended_until_ms.take_if(|until| *until <= state.time_ms);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{State, roster};
    use crate::testing::{Cell, execute};

    #[test]
    fn late_and_repeated_notes_change_nothing_and_a_snapshot_keeps_the_rest() {
        let mut state = Cell::newest().state;
        let mut bytes = Vec::new();
        state.spares.push_back((4, Standby::Replacing { old: 3 }));
        let replaced = NoteMembers::Replaced(Replacement { old: 3, new: 4, unix_ms: 1 });
        let folders = [9, 5].map(|id| NoteMembers::Folders(vec![(1, id)]));
        let others = [replaced.clone(), replaced, NoteMembers::Suspend(10), NoteMembers::EndSuspension];
        for note in folders.into_iter().chain(others) {
            execute(&mut state, None, note).unwrap();
        }
        state.write_snapshot(&mut bytes).unwrap();
        let kept = roster(&State::read_snapshot(&mut &bytes[..]).unwrap());
        assert_eq!(
            (kept.folders[&1], kept.replacements, kept.suspended_until_ms),
            (9, 1, Some(state.time_ms + 10))
        );
        execute(&mut state, None, NoteMembers::Suspend(0)).unwrap();
        assert_eq!(state.roster.suspended_until_ms, None);
    }
}
