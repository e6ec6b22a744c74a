//! The keyspace is compacted at its last change, which is a deletion, and a replica is restored from a snapshot.

use super::Fault;
use crate::storm::Storm;

pub(super) struct CompactedDeletion;

impl Fault for CompactedDeletion {
    fn name(&self) -> &'static str {
        "compacted deletion"
    }

    fn why(&self) -> &'static str {
        "the revision of the keyspace never falls, even if no key is left that has it"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm
            .afterwards(self.name(), Storm::compact_last_deletion)
            .then(|| "it comes when all other faults are over".to_owned())
    }
}
