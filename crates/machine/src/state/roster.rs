//! What the cell remembers of its members besides their addresses and votes (guarantees G-18 and G-21).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::State;

/// The order of the fields is part of the durable format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Roster {
    /// The id of the newest data folder with which each member has voted.
    pub folders: BTreeMap<u64, u64>,
    /// No spare takes over before this time of the cell.
    pub suspended_until_ms: Option<u64>,
    /// How many voters were replaced by spares.
    pub replacements: u64,
    /// The last of these.
    pub last_replacement: Option<Replacement>,
}

/// A spare has taken the vote of a dead member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Replacement {
    /// The member that was removed.
    pub old: u64,
    /// The spare.
    pub new: u64,
    /// The leader's time of day, which is only for people.
    pub unix_ms: u64,
}

/// The roster of a state. It is empty before cell version 7.
pub fn roster(state: &State) -> Arc<Roster> {
    Arc::clone(&state.roster)
}
