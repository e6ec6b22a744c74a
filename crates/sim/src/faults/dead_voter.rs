//! A voter dies for good in a cell that has a spare.

use super::Fault;
use crate::storm::Storm;

pub(super) struct DeadVoter;

impl Fault for DeadVoter {
    fn name(&self) -> &'static str {
        "voter lost for good"
    }

    fn why(&self) -> &'static str {
        "the spare takes its place, even if the leader fails meanwhile (guarantee G-18)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm
            .afterwards(self.name(), Storm::lose_voter)
            .then(|| "it happens when all other faults are over".to_owned())
    }
}
