//! Snapshots that are damaged, or arrive at a failing disk. These are trials in a healthy cell: during a
//! storm, the next snapshot follows soon, and hides what happened to this one.

use super::{StartMode, Storm};

/// How long the leader may take to replace its log by a snapshot.
const PURGED_LIMIT_MS: u64 = 10_000;

impl Storm {
    /// Flips a bit in the snapshot of the leader. When a receiver refuses it, the sender must find the damage
    /// and write the snapshot again.
    pub fn send_damaged_snapshot(&mut self, fault: &'static str) {
        let Some((leader, follower)) = self.have_snapshot_needed() else { return };
        if !self.replicas[leader].disk.damage_snapshot(&mut self.random) {
            return;
        }
        self.kill(follower);
        self.lose_data(follower, StartMode::Replace);
        self.wait_for_recovery("after the leader's snapshot was damaged");
        self.fired(fault);
    }

    /// The disk fails once to sync an arriving snapshot, and loses power when the snapshot is in use.
    pub fn fail_arriving_snapshot(&mut self, fault: &'static str) {
        let Some((_, follower)) = self.have_snapshot_needed() else { return };
        self.kill(follower);
        self.lose_data(follower, StartMode::Replace);
        self.replicas[follower].disk.fail_next("sync arriving snapshot");
        self.wait_for_recovery("after a snapshot's sync had failed");
        let failed = !self.replicas[follower].disk.is_to_fail();
        self.cut_power(follower);
        self.start_if_down(follower);
        self.wait_for_recovery("after a power failure following such a snapshot");
        self.check_repairs();
        self.fired_if(fault, failed);
    }

    /// The leader, which has purged its log, and a follower that would need a snapshot after losing its data.
    /// The snapshot must be large: a file of a single page is written again completely with its end, even
    /// what a sync left out before.
    pub(super) fn have_snapshot_needed(&mut self) -> Option<(usize, usize)> {
        let leader = self.leader()?;
        let limit = self.now_ms() + PURGED_LIMIT_MS;
        let before = self.replicas[leader].cell()?.status().last_log_index;
        let is_ready = |storm: &Storm| {
            let status = storm.replicas[leader].cell().map(|cell| cell.status());
            status.is_some_and(|status| status.purged_index > 0 && status.snapshot_index > before)
        };
        while !is_ready(self) && self.now_ms() < limit {
            self.write_much(leader);
            self.run_for(500);
        }
        Some((leader, self.any_follower()?)).filter(|_| is_ready(self))
    }
}
