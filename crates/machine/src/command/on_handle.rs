//! `OnHandle`: changes the node on which a handle is open, if the handle was opened with the right to do so
//! (guarantees H-2, H-3, L-4).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Touches, Use};
use crate::command::{Delete, Increment, ResetCounter, SetAcl, SetContents};
use crate::names::id::HandleId;
use crate::names::path::Path;
use crate::names::principal::AclNames;
use crate::results::outcome::Outcome;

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
    fn apply(self, path: Path, context: Context<'_>) -> Outcome {
        match self {
            Verb::SetContents { contents, if_generation } => {
                SetContents { path, contents, if_generation, parents: false }.apply(context)
            }
            Verb::Increment { delta, floor, ceiling } => {
                Increment { path, delta, create: false, floor, ceiling }.apply(context)
            }
            Verb::ResetCounter { value, expect } => {
                ResetCounter { path, value, expect, create: false }.apply(context)
            }
            Verb::SetAcl { names, if_generation } => SetAcl { path, names, if_generation }.apply(context),
            Verb::Delete { if_generation } => Delete { path, if_generation }.apply(context),
        }
    }
}

impl Definition for OnHandle {
    fn facts(&self) -> Facts<'_> {
        let usage = match self.verb {
            Verb::SetContents { .. } | Verb::Increment { .. } | Verb::ResetCounter { .. } => Use::Change,
            Verb::SetAcl { .. } => Use::SetAcl,
            Verb::Delete { .. } => Use::Delete,
        };
        Facts {
            since: 1,
            sender: Sender::Anybody,
            touches: Touches::Handle(self.handle, usage),
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, context: Context<'_>) -> Outcome {
        let path = context.state.permit_verb(context.caller.session()?, &self)?.path.clone();
        self.verb.apply(path, context)
    }
}
