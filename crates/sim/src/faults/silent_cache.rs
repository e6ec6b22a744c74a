//! A client that caches a file falls silent for good, while that file and another one are written.

use super::Fault;
use crate::storm::Storm;

pub(super) struct SilentCache;

impl Fault for SilentCache {
    fn name(&self) -> &'static str {
        "silent cache"
    }

    fn why(&self) -> &'static str {
        "a dead client delays only the writes to what it may have cached, and only for a lease (guarantee C-3)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm
            .afterwards(self.name(), Storm::write_past_silent_cache)
            .then(|| "it comes when all other faults are over".to_owned())
    }
}
