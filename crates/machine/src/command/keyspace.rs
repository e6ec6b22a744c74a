//! A call of etcd's keyspace. The store is in `keyspace`, and `state/keyspace.rs` joins it with the rest of the state.

use crate::command::definition::{Context, Definition, Facts, Sender, Touches};
use crate::keyspace::{Call, Operation, Step};
use crate::results::outcome::Refusal;
use crate::results::reply::Reply;

impl Definition for Call {
    fn facts(&self) -> Facts<'_> {
        // Whether the calls of an entry take long depends on the keys, so the store judges them together.
        Facts {
            since: 3,
            sender: Sender::ClientOf("the keyspace"),
            touches: Touches::Nothing,
            takes_long: false,
            is_remedy: matches!(
                self.operation,
                Operation::Step(Step::Delete(_)) | Operation::Compact(_) | Operation::Revoke(_)
            ),
        }
    }

    // A call is large, and would be copied once more.
    #[inline]
    fn apply(
        self,
        Context { state, caller, is_token_revoked, effects, .. }: Context<'_>,
    ) -> Result<Reply, Refusal> {
        state.call_keyspace(self, &caller.principal, is_token_revoked, effects)
    }
}
