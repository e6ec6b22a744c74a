//! `RaiseVersion`: the rules of a newer version apply from here on.

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Touches};
use crate::names::history::History;
use crate::results::invalid::Invalid;
use crate::results::outcome::{Answer, Outcome, Refusal};
use crate::rules::{NEWEST_VERSION, Rules};

/// Raises the cell version, beginning within this entry. The leader sends it once every member supports the
/// version: a replica that does not cannot read the entry, and stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct RaiseVersion {
    /// The version, at most [`NEWEST_VERSION`]. A version that is not newer than that of the state changes
    /// nothing.
    pub to: u32,
}

impl Definition for RaiseVersion {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: 1,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Outcome {
        if !self.is_known() {
            return Err(Refusal::Invalid(Invalid::UnknownRules { known: NEWEST_VERSION, to: self.to }));
        }
        let before = state.rules;
        let wanted = Rules::of(self.to);
        if wanted.enforces_fence() {
            state.lift_unenforced_fence();
        }
        if wanted.stores_embargoes() && !before.stores_embargoes() {
            state.leave_version_6();
        }
        state.rules = before.raised_to(wanted);
        if wanted.has_wider_stamps() && !before.has_wider_stamps() {
            state.begin_wider_stamps();
        }
        state.follow_root_generation();
        Ok(Answer::Done)
    }
}

impl RaiseVersion {
    /// Whether this program supports the version.
    pub(crate) fn is_known(self) -> bool {
        Rules::of(NEWEST_VERSION).includes(self.to)
    }
}

/// Raises the version, and gives the cell's history this id unless it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NameHistory {
    pub(crate) raise: RaiseVersion,
    pub(crate) id: u64,
}

impl Definition for NameHistory {
    fn facts(&self) -> Facts<'_> {
        self.raise.facts()
    }

    fn apply(self, mut context: Context<'_>) -> Outcome {
        let answer = self.raise.apply(context.part())?;
        let state = context.state;
        if state.history.id == 0 {
            let began_empty = state.revision() == 0 && state.keyspace.store.revision == 1;
            state.history = History { id: self.id, began_empty };
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Request};
    use crate::encoding::batch::{Batch, BatchBuilder, BatchError};
    use crate::rules::OLDEST_VERSION;
    use crate::sessions::session::Identity;
    use crate::state::State;
    use crate::testing::*;

    fn raise(to: u32) -> Command {
        Command::RaiseVersion(RaiseVersion { to })
    }

    #[test]
    fn a_version_is_raised_and_never_lowered() {
        let mut cell = Cell::new();
        assert_eq!(cell.state.version(), OLDEST_VERSION);
        for (to, now) in [(0, 1), (1, 1), (2, 2), (1, 2), (2, 2)] {
            assert_eq!(cell.run(raise(to)), Ok(Answer::Done));
            assert_eq!(cell.state.version(), now);
        }
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        assert_eq!(State::read_snapshot(&mut &bytes[..]).unwrap().version(), 2);
    }

    /// A replica that can't follow stops and says why, whoever reads the entry; and none is sent by mistake.
    #[test]
    fn a_version_that_is_not_known_is_no_entry() {
        let mut cell = Cell::new();
        let to = NEWEST_VERSION + 1;
        let told = cell.refused(raise(to)).to_string();
        assert!(told.ends_with(&format!("not {to}; run the newer program")), "{told}");
        let request = Request { identity: Identity::Anonymous, command: raise(to) };
        let refused = BatchError::UnknownRules { index: 0, found: to };
        assert_eq!(request.encode(), Err(refused.clone()));
        let mut builder = BatchBuilder::new();
        builder.push_encoded(&postcard::to_stdvec(&request).unwrap()).unwrap();
        let entry = builder.finish(1);
        assert_eq!(Batch::decode(&entry), Err(refused.clone()));
        assert_eq!(cell.state.apply_batch(&entry, 1, &mut Vec::new()), Err(refused));
    }

    #[test]
    fn the_first_raise_to_its_version_names_the_history() {
        for (mut cell, began_empty) in [(Cell::new(), true), (Cell::with(&["/d"]), false)] {
            for (to, random, id) in [(4, 6, 0), (5, 7, 7), (5, 8, 7)] {
                cell.apply(RaiseVersion { to }.identity(random), raise(to)).unwrap();
                assert_eq!(cell.state.history().id, id);
            }
            let mut bytes = Vec::new();
            cell.state.write_snapshot(&mut bytes).unwrap();
            let read = State::read_snapshot(&mut &bytes[..]).unwrap();
            assert_eq!(read.history(), History { id: 7, began_empty });
        }
    }

    #[test]
    fn only_the_leader_raises_the_version() {
        let mut cell = Cell::new();
        let session = cell.open_session();
        for identity in [numbered(session, 1, 0), key("k")] {
            assert!(matches!(cell.apply(identity, raise(2)), Err(Refusal::InvalidArgument { .. })));
        }
        assert_eq!(cell.state.version(), OLDEST_VERSION);
    }
}
