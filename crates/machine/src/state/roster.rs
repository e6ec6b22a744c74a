//! What the cell remembers of its members besides their addresses and votes (guarantees G-18 and G-21).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::State;
use super::standby::Standby;

/// The order of the fields is part of the durable format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Roster {
    /// The id of the newest data folder with which each member has voted.
    pub folders: BTreeMap<u64, u64>,
    /// No spare takes over before this time of the cell.
    pub suspended_until_ms: Option<u64>,
    /// How many voters were replaced by spares.
    pub replacements: u64,
    /// The last of these.
    pub last_replacement: Option<Replacement>,
}

/// A spare has taken the vote of a dead member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Replacement {
    /// The member that was removed.
    pub old: u64,
    /// The spare.
    pub new: u64,
    /// The leader's time of day, which is only for people.
    pub unix_ms: u64,
}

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

impl NoteMembers {
    pub(crate) fn apply(self, state: &mut State) {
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
    }
}

/// The roster of a state. It is empty before cell version 7.
pub fn roster(state: &State) -> Arc<Roster> {
    Arc::clone(&state.roster)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cell;

    #[test]
    fn late_and_repeated_notes_change_nothing_and_a_snapshot_keeps_the_rest() {
        let (mut state, mut bytes) = (Cell::newest().state, Vec::new());
        state.spares.push_back((4, Standby::Replacing { old: 3 }));
        let replaced = NoteMembers::Replaced(Replacement { old: 3, new: 4, unix_ms: 1 });
        let folders = [9, 5].map(|id| NoteMembers::Folders(vec![(1, id)]));
        let others = [replaced.clone(), replaced, NoteMembers::Suspend(10), NoteMembers::EndSuspension];
        folders.into_iter().chain(others).for_each(|note| note.apply(&mut state));
        state.write_snapshot(&mut bytes).unwrap();
        let kept = roster(&State::read_snapshot(&mut &bytes[..]).unwrap());
        assert_eq!(
            (kept.folders[&1], kept.replacements, kept.suspended_until_ms),
            (9, 1, Some(state.time_ms + 10))
        );
        NoteMembers::Suspend(0).apply(&mut state);
        assert_eq!(state.roster.suspended_until_ms, None);
    }
}
