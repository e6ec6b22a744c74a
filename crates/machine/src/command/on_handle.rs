//! `OnHandle`: changes the node on which a handle is open, if the handle was opened with the right to do so
//! (guarantees H-2, H-3, L-4).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::caller::Caller;
use crate::command::{Delete, Increment, ResetCounter, SetAcl, SetContents};
use crate::names::id::HandleId;
use crate::names::path::Path;
use crate::names::principal::AclNames;
use crate::results::outcome::Outcome;
use crate::state::State;
use crate::tree::event::Event;

/// Executes an operation on a handle's node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct OnHandle {
    /// The handle.
    pub handle: HandleId,
    /// The operation.
    pub verb: Verb,
}

/// The operations on a node through a handle: the commands of the same names, without a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Verb {
    /// See [`SetContents`].
    SetContents {
        /// The new contents.
        contents: Bytes,
        /// The content generation that the file must have now.
        if_generation: Option<u64>,
    },
    /// See [`Increment`].
    Increment {
        /// The number to add.
        delta: i64,
        /// The minimum allowed result.
        floor: Option<i64>,
        /// The maximum allowed result.
        ceiling: Option<i64>,
    },
    /// See [`ResetCounter`].
    ResetCounter {
        /// The new value.
        value: i64,
        /// The value that the counter must have now.
        expect: Option<i64>,
    },
    /// See [`SetAcl`].
    SetAcl {
        /// The new names.
        names: AclNames,
        /// The ACL generation that the node must have now.
        if_generation: Option<u64>,
    },
    /// See [`Delete`]. The handle stays open, although its node no longer exists.
    Delete {
        /// The content generation that the node must have now.
        if_generation: Option<u64>,
    },
}

impl Verb {
    /// The rights were checked when the handle was opened.
    fn apply(self, path: Path, state: &mut State, caller: &Caller, events: &mut Vec<Event>) -> Outcome {
        match self {
            Verb::SetContents { contents, if_generation } => {
                SetContents { path, contents, if_generation, parents: false }.apply(state, events)
            }
            Verb::Increment { delta, floor, ceiling } => {
                Increment { path, delta, create: false, floor, ceiling }.apply(&mut state.tree, events)
            }
            Verb::ResetCounter { value, expect } => {
                ResetCounter { path, value, expect, create: false }.apply(&mut state.tree, events)
            }
            Verb::SetAcl { names, if_generation } => {
                SetAcl { path, names, if_generation }.apply(state, events)
            }
            Verb::Delete { if_generation } => Delete { path, if_generation }.apply(state, caller, events),
        }
    }
}

impl OnHandle {
    pub(crate) fn apply(self, state: &mut State, caller: &Caller, events: &mut Vec<Event>) -> Outcome {
        let path = state.permit_verb(caller.session()?, &self)?.path.clone();
        self.verb.apply(path, state, caller, events)
    }
}
