//! The power fails in the middle of a storage operation: before or after one of its steps.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct CrashAtStep;

impl Fault for CrashAtStep {
    fn name(&self) -> &'static str {
        "crash at step"
    }

    fn why(&self) -> &'static str {
        "between any two steps of writing a record, a vote, a snapshot or a name, recovery must be able to find everything that was acknowledged"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let replica = storm.leader_or_any()?;
        let steps = storm.disk(replica).step_names();
        if steps.is_empty() {
            return None;
        }
        let step = steps[storm.random().random_range(0..steps.len())].clone();
        let times = storm.random().random_range(0..20);
        let done = storm.random().random_bool(0.5);
        storm.disk(replica).cut_power_at(&step, times, done);
        Some(format!(
            "replica {} loses power {} step {times} of \"{step}\"",
            replica + 1,
            if done { "after" } else { "before" }
        ))
    }
}
