//! The roles of members that the state keeps for the leader (guarantee G-18).

use serde::{Deserialize, Serialize};

/// Why a member without a vote matters for the number of voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "part of the stored format")]
pub enum Standby {
    /// It may take over from a dead voter.
    Spare,
    /// It has given up its vote until it has its data again.
    Readmitted {
        /// How many voters the cell is meant to have.
        voters: usize,
    },
    /// A spare that is taking over. The next leader learns from this whom to remove once the vote has moved.
    Replacing {
        /// The dead member.
        old: u64,
    },
}

impl Standby {
    /// Whether the member may take over from a dead voter.
    pub fn is_spare(self) -> bool {
        matches!(self, Standby::Spare | Standby::Replacing { .. })
    }
}
