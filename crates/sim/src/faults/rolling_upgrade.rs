//! All replicas begin with an old program, and are restarted with the new one, one after the other.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

/// How long the leader may take to learn that the last replica has the new program.
const RAISED_AFTER_MS: u64 = 8_000;

pub(super) struct RollingUpgrade;

impl Fault for RollingUpgrade {
    fn name(&self) -> &'static str {
        "rolling upgrade"
    }

    fn why(&self) -> &'static str {
        "old and new programs must apply each entry in the same way, and none may get an entry that it cannot read (docs/upgrades.md)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.install_new_program() {
            return None;
        }
        let name = self.name();
        let step = storm.random().random_range(500..2_000);
        for replica in 0..storm.replica_count() {
            storm.later(step * replica as u64, move |storm| storm.stop(replica));
        }
        storm.later(step * storm.replica_count() as u64 + RAISED_AFTER_MS, move |storm| {
            let upgraded = storm.is_upgraded();
            storm.fired_if(name, upgraded);
        });
        Some(format!("each replica is restarted with the new program, every {step} ms"))
    }
}
