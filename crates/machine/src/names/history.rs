//! The identity of a cell's history.

use serde::{Deserialize, Serialize};

/// The sequence of states from a cell's founding, restore or recovery to its end. Two cells can have the same
/// name and even the same ID, but never the same history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct History {
    /// A random number. It is 0 before [`HISTORY_VERSION`](crate::HISTORY_VERSION).
    pub id: u64,
    /// Whether the cell had never been written to when it got this number.
    pub began_empty: bool,
}
