//! The cell at the addresses of a client is no longer the one that the client knew. A storm with one of these faults has
//! no other kinds.

use super::Fault;
use crate::storm::{Loss, Storm};

pub(super) fn all() -> Vec<Box<dyn Fault>> {
    vec![
        Box::new(ForeignCell),
        Box::new(LostState(Loss::Refilled)),
        Box::new(LostState(Loss::Restored)),
        Box::new(LostState(Loss::RolledBack)),
        Box::new(LostState(Loss::RolledBackAndRefilled)),
        Box::new(LostState(Loss::Wiped)),
    ]
}

struct LostState(Loss);

impl Fault for LostState {
    fn name(&self) -> &'static str {
        match self.0 {
            Loss::Restored => "restored cell",
            Loss::Wiped => "wiped cell",
            Loss::Refilled => "refilled cell",
            Loss::RolledBack => "rolled-back cell",
            Loss::RolledBackAndRefilled => "rolled-back and refilled cell",
        }
    }

    fn why(&self) -> &'static str {
        match self.0 {
            Loss::Restored => {
                "clients have seen changes and hold locks that the backup lacks, and all generations jump ahead"
            }
            Loss::Wiped => "a watch that waits for its old revision would stay silent",
            Loss::Refilled => {
                "the new cell has passed the old revision, so only its history tells them apart"
            }
            Loss::RolledBack => {
                "the history and the sessions are the same, so only the revision shows the loss"
            }
            Loss::RolledBackAndRefilled => "only the timeline shows the loss",
        }
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        Some(storm.lose_state(self.name(), self.0))
    }
}

struct ForeignCell;

impl Fault for ForeignCell {
    fn name(&self) -> &'static str {
        "foreign cell"
    }

    fn why(&self) -> &'static str {
        "another cell may get the address of a dead replica, and would grant locks that have holders (guarantee S-9)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm.give_address_to_foreign_cell(self.name())
    }
}
