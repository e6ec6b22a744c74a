//! Whether a write fits into the keyspace, now or after the leader has compacted the history.

use bramah_machine::internal::{may_exceed_quota, room_for_history};
use bramah_machine::keyspace::Operation;
use bramah_machine::{HISTORY_VERSION, State};

/// When there is room for an operation.
pub(crate) enum Fit {
    Now,
    AfterCompaction,
    /// No compaction by the leader is certain to make room.
    Never,
}

pub(crate) fn fit(state: &State, operation: &Operation) -> Fit {
    let keyspace = state.keyspace();
    let store = state.keyspace().store();
    let Some(needed) = keyspace.most_growth(operation).filter(|_| keyspace.alarms().next().is_none()) else {
        return Fit::Never;
    };
    let can_compact =
        state.version() >= HISTORY_VERSION || store.compacted() < store.revision() || store.needs_sweeping();
    match () {
        () if may_exceed_quota(keyspace, operation) => Fit::Never,
        () if keyspace.bytes() + needed <= state.keyspace_quota() => Fit::Now,
        () if needed <= room_for_history(state) && can_compact => Fit::AfterCompaction,
        () => Fit::Never,
    }
}
