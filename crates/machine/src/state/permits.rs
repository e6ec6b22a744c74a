//! Finds a free permit of a semaphore: a directory whose children `0`, `1` and so on are locks (guarantee L-12).

use super::State;
use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::principal::Right;
use crate::results::outcome::Refusal;

/// The first free permit from `start` on, in a circle. Callers that start at random seldom ask for the same one.
pub fn free_permit(
    state: &State,
    session: SessionId,
    id: HandleId,
    start: u32,
) -> Result<Option<u32>, Refusal> {
    let (handle, _) = state.through_handle(session, id, Right::Write)?;
    let permits = state.handles.permits_of(handle.instance);
    let permits = permits.ok_or_else(|| Refusal::invalid("the lock of this handle has no permits"))?;
    let is_taken = |path: Path| {
        state.locks.by_path.contains_key(&path)
            || state.inherits_delay(&path)
            || state.withheld_until(&path).is_some()
    };
    // If the name is too long, the caller learns that when it opens the permit.
    let is_free = |number: &u32| !Path::parse(&format!("{}/{number}", handle.path)).is_ok_and(is_taken);
    Ok((start % permits..permits.get()).chain(0..start % permits).find(is_free))
}
