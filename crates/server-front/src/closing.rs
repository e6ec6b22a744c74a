//! Gives a new cell its first ACLs (guarantee A-10).

use std::sync::Arc;

use bramah_cell::Cell;
use bramah_cell::internal::{DUTY_LIMIT, next_tick, propose_tagged};
use bramah_machine::internal::access::{closing, is_blank, uses_groups};
use bramah_machine::internal::{EnableGroups, GROUPS_VERSION};
use bramah_machine::{Principal, State};
use tokio::time::Instant;

use crate::LOOK_EVERY;
use crate::calls::Front;

/// Returns once the state has ACLs or data. Until then, the authenticator lets no caller in.
pub async fn close_new_cell(front: Arc<Front>, administrator: Principal) {
    let cell = &front.cell;
    while cell.read(is_blank) {
        let deadline = Instant::now() + DUTY_LIMIT;
        // Only a current state tells a new cell from an emptied replica. The history must be named first, so that backups
        // can tell that the cell began empty.
        if cell.read_barrier(deadline).await.is_ok()
            && cell.read(|state| is_blank(state) && state.history().id != 0)
            && has_groups_if_possible(cell, deadline).await
            && let Ok(Err(refusal)) =
                cell.propose(&cell.read(|state| closing(state, &administrator)), deadline).await
        {
            tracing::warn!(%refusal, "the new cell cannot be closed yet");
        }
        next_tick(cell, LOOK_EVERY).await;
    }
    front.authenticator.note_closed();
}

/// Whether this replica's state is ready for the first ACLs, which refer to groups if the cell version allows that.
async fn has_groups_if_possible(cell: &Cell, deadline: Instant) -> bool {
    let is_ready = |state: &State| uses_groups(state) || state.version() < GROUPS_VERSION;
    if !cell.read(is_ready) {
        // After a failure, the next round tries again.
        let _ = propose_tagged(cell, &EnableGroups, deadline).await;
    }
    cell.read(is_ready)
}
