//! Where a watch begins, in gRPC and in the HTTP API (guarantee E-3).

use bramah_cell::{Begun, Cell, Follower, Interest};
use bramah_machine::State;
use bramah_machine::planted::{self, Bug};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;

use crate::translate;

/// Whether a client has seen a revision that this replica has not. The replica may merely be behind: only after a read
/// barrier does it mean that the cell was founded again, restored or rolled back.
pub fn is_ahead(cell: &Cell, seen: Option<u64>) -> bool {
    seen.is_some_and(|seen| seen > cell.read(State::revision)) && !planted::is(Bug::RollbackUnnoticed)
}

/// Begins a watch. If it `went_back`, it begins at the present revision, with a gap.
pub fn begin(
    follower: &Follower,
    interest: Interest,
    went_back: bool,
) -> Result<v1::WatchState, v1::Failure> {
    let number = interest.number;
    let begun = follower.watch(Interest { after: interest.after.filter(|_| !went_back), ..interest });
    let Begun { revision, gap } =
        begun.map_err(|error| translate::failure(Code::TooMany, error.to_string()))?;
    Ok(v1::WatchState { number, revision, gap: gap || went_back, went_back, failure: None })
}
