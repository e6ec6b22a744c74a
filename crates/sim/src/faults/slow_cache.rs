//! The process of a caching client is paused, or runs only now and then.

use rand::RngExt;

use super::Fault;
use crate::engine::Pace;
use crate::storm::Storm;

pub(super) struct SlowCache;

impl Fault for SlowCache {
    fn name(&self) -> &'static str {
        "slow cache"
    }

    fn why(&self) -> &'static str {
        "a process that continues may read its cache before it has seen its messages and its timers (guarantee C-2)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts = storm.random().random_range(100..7_000);
        let every = storm.random().random_range(20..900);
        let pace = if storm.random().random_bool(0.5) { Pace::Stopped } else { Pace::Bursts(every) };
        let host = storm.take_caching_host(lasts)?;
        storm.pace_cache_for(host, pace, lasts);
        storm.fired(self.name());
        Some(format!("a cache runs at the pace {pace:?} for {lasts} ms"))
    }
}
