//! A voter boots without its volume, and later with it.

use super::Fault;
use crate::storm::Storm;

pub(super) struct EarlierFolder;

impl Fault for EarlierFolder {
    fn name(&self) -> &'static str {
        "earlier folder"
    }

    fn why(&self) -> &'static str {
        "the others know of the later folder, so the earlier one gives no vote to a leader that lacks writes (guarantee G-21)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm
            .afterwards(self.name(), Storm::return_earlier_folder)
            .then(|| "it happens when all other faults are over".to_owned())
    }
}
