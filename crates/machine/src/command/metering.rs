//! What surrounds each released command: the limit on the work of an entry, and the redaction of its refusal.

use crate::command::definition::Context;
use crate::names::path::Path;
use crate::results::outcome::Refusal;
use crate::results::response::Response;
use crate::state::State;

/// Refuses to create the missing ancestors of a node, if they are many and the entry has used up its work.
pub(super) fn check_work(state: &State, with_ancestors: Option<&Path>) -> Result<(), Refusal> {
    let Some(path) = with_ancestors.filter(|_| state.work_left == 0) else { return Ok(()) };
    state.check_work(state.tree.ancestors(path, true).map_or(0, |(_, missing)| missing.len()))
}

/// Counts the nodes that `apply` creates, and removes from its refusal what the caller may not learn.
pub(super) fn metered(mut context: Context<'_>, apply: impl FnOnce(Context<'_>) -> Response) -> Response {
    let instances = context.state.tree.instances;
    let response = apply(context.part());
    let Context { state, caller, .. } = context;
    state.count_work((state.tree.instances - instances) as usize);
    response.map_err(|it| {
        it.map_plain(|refusal| state.permissions_of_command(&caller.principal).redacted(refusal))
    })
}
