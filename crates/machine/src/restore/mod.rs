//! Copies of the state, and new cells that are made from them: what a backup leaves out, and what a restore must keep.
//!
//! This works on a copy, and never on the state that a cell is serving.

pub(crate) mod commitments;
pub(crate) mod new_cell;
pub(crate) mod secrets;
