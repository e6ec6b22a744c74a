//! Clients of etcd's Lock and Election ask twice, and cancel one call.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct CancelledTwins;

impl Fault for CancelledTwins {
    fn name(&self) -> &'static str {
        "cancelled twins"
    }

    fn why(&self) -> &'static str {
        "a client that retries at another replica cancels its first call, which must not free the lock that the second got"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts = storm.random().random_range(3_000..8_000);
        storm.contend_in_keyspace(self.name(), lasts);
        Some(format!("clients contend for a lock of etcd for {lasts} ms"))
    }
}
