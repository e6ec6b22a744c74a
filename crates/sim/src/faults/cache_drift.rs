//! The clock of a caching client is as slow against those of the replicas as is allowed, and the client is cut off.

use super::Fault;
use crate::engine::Pace;
use crate::storm::Storm;

/// The first rate is a little more than seven eighths of the second, which is the highest that replicas ever have.
const RATES: (f64, f64) = (0.965, 1.1);
/// The client gets a lease at these rates before it is cut off. In milliseconds.
const BEFORE_MS: u64 = 2_000;
const CUT_OFF_MS: u64 = 6_000;

pub(super) struct CacheDrift;

impl Fault for CacheDrift {
    fn name(&self) -> &'static str {
        "cache drift"
    }

    fn why(&self) -> &'static str {
        "a lease ends at the client before it ends at the leader, even if their clocks differ by an eighth (guarantee C-2)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let name = self.name();
        let lasts = BEFORE_MS + CUT_OFF_MS;
        let host = storm.take_caching_host(lasts)?;
        storm.pace_cache_for(host, Pace::Rate(RATES.0), lasts);
        for replica in 0..storm.replica_count() {
            storm.pace_for(replica, Pace::Rate(RATES.1), lasts);
        }
        storm.fired("clock rate");
        storm.later(BEFORE_MS, move |storm| {
            storm.block(name, storm.links_to_replicas(host, true), CUT_OFF_MS)
        });
        Some(format!("the clocks of a cache and of the replicas run at {RATES:?} for {lasts} ms"))
    }
}
