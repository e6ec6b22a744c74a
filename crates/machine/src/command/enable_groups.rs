//! `EnableGroups`: lets ACL files include others, and the lists of administrators and readers apply to etcd's keys
//! (guarantee A-13).

use serde::{Deserialize, Serialize};

use crate::command::definition::{Context, Definition, Facts, Sender, Tagged, Touches};
use crate::names::principal::ACL_DIRECTORY;
use crate::results::outcome::Refusal;
use crate::rules::GROUPS_VERSION;

/// A replica sends it for a new cell, or after it has checked its caller's rights. It cannot be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct EnableGroups;

impl Tagged for EnableGroups {
    const TAG: u32 = 13;
    const MAY_BE_LARGE: bool = false;

    fn without_secret(self) -> Option<Self> {
        None
    }
}

impl Definition for EnableGroups {
    fn facts(&self) -> Facts<'_> {
        Facts {
            since: GROUPS_VERSION,
            sender: Sender::Replica,
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: false,
        }
    }

    fn apply(self, Context { state, .. }: Context<'_>) -> Result<(), Refusal> {
        // Such a line was a comment when it was written. Without one, no right to a node changes here, so neither handles
        // nor caches nor Consul's indexes need to know.
        if let Some(acl) = state.tree.acls.first_includer().filter(|_| !state.tree.acls.uses_groups()) {
            return Err(Refusal::invalid(format!(
                "a comment in {ACL_DIRECTORY}/{acl} begins with #include, and would get a meaning; put a space after its #"
            )));
        }
        state.tree.acls.enable_groups();
        Ok(())
    }
}
