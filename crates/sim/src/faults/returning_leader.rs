//! A leader loses entries that its followers have already synced, and is back before they elect another.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

/// The leader's disk falls this far behind, in milliseconds.
const SLOWEST_MS: u64 = 400;

/// The fault strikes only in the last seconds of each period, because a leader takes five to record its election on disk.
const PERIOD_MS: u64 = 10_000;
const QUIET_MS: u64 = 6_500;

pub(super) struct ReturningLeader;

impl Fault for ReturningLeader {
    fn name(&self) -> &'static str {
        "returning leader"
    }

    fn why(&self) -> &'static str {
        "a restarted leader must win a new term, or it would give the indexes of the entries that it has lost to other entries"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if storm.now_ms() % PERIOD_MS < QUIET_MS {
            return None;
        }
        let leader = storm.leader()?;
        let name = self.name();
        let lead_ms = storm.random().random_range(50..200);
        storm.disk(leader).slow_down(SLOWEST_MS);
        storm.later(lead_ms, move |storm| {
            storm.cut_power(leader);
            storm.disk(leader).speed_up(SLOWEST_MS);
            storm.restart_later(leader, 1);
            storm.fired(name);
        });
        Some(format!(
            "the disk of replica {} stalls, and its power fails for a moment in {lead_ms} ms",
            leader + 1
        ))
    }
}
