//! Leaders change under strict proxies, and an instance is drained again and again.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct MovingTraffic;

impl Fault for MovingTraffic {
    fn name(&self) -> &'static str {
        "moving traffic"
    }

    fn why(&self) -> &'static str {
        "proxies hear of a new leader or a drain at different times, and must still never feed two primaries"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts = storm.random().random_range(8_000..15_000);
        storm.route_traffic(self.name(), lasts);
        Some(format!("strict proxies follow an election for {lasts} ms"))
    }
}
