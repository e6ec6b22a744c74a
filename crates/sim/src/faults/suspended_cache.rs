//! The machine of a caching client is suspended, and wakes up before its network does.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

/// How long the network takes to come back, in milliseconds.
const RECONNECT_MS: u64 = 1_000;

pub(super) struct SuspendedCache;

impl Fault for SuspendedCache {
    fn name(&self) -> &'static str {
        "suspended cache"
    }

    fn why(&self) -> &'static str {
        "the monotonic clock stands still on a suspended machine, but the lease of its cache ends (guarantee C-2)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts = storm.random().random_range(3_000..8_000);
        let host = storm.take_caching_host(lasts + RECONNECT_MS)?;
        storm.suspend_cache_for(host, lasts);
        storm.block(self.name(), storm.links_to_replicas(host, true), lasts + RECONNECT_MS);
        Some(format!("the machine of a cache is suspended for {lasts} ms"))
    }
}
