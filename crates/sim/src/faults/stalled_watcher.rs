//! A watcher of the keyspace stops reading while many large events happen.

use super::Fault;
use crate::storm::Storm;

pub(super) struct StalledWatcher;

impl Fault for StalledWatcher {
    fn name(&self) -> &'static str {
        "stalled watcher"
    }

    fn why(&self) -> &'static str {
        "a replica keeps only so many events for a client, and must find the others in the history when it reads again"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm
            .afterwards(self.name(), Storm::stall_watcher)
            .then(|| "it comes when all other faults are over".to_owned())
    }
}
