//! Sets the leader priorities of the replicas, and checks who leads then.

use std::sync::atomic::Ordering;

use rand::RngExt;

use super::Storm;

/// A storm with this lasting fault has random priorities during its brief faults, too.
pub(crate) const RANDOM_PRIORITIES: &str = "random priorities";

impl Storm {
    /// Sets the priority of a replica until all faults end. It survives restarts.
    pub fn set_priority(&mut self, replica: usize, priority: u8) {
        self.replicas[replica].priority.store(priority, Ordering::Relaxed);
        if let Some(cell) = self.replicas[replica].cell() {
            cell.set_leader_priority(priority);
        }
    }

    /// Gives each replica a random priority.
    pub fn draw_priorities(&mut self) -> Vec<u8> {
        let priorities: Vec<u8> = self.replicas.iter().map(|_| self.random.random_range(0..3)).collect();
        for (replica, priority) in priorities.iter().enumerate() {
            self.set_priority(replica, *priority);
        }
        priorities
    }

    /// Whether all disks sync slowly in this storm.
    pub fn has_slow_syncs(&self) -> bool {
        self.sync_ms > 0
    }

    /// Demands that this replica leads when the lasting fault ends. Only an arbiter may hand over to another one first.
    pub fn expect_leader(&mut self, fault: &'static str, expected: usize, during: String) {
        let before = self.watch.reigns();
        let allowed = 1 + usize::from(
            self.leader().is_some_and(|it| self.replicas[it].priority.load(Ordering::Relaxed) == 0),
        );
        self.later(self.time_left_ms(), move |storm| {
            let leader = storm.newest_leader();
            let elections = storm.watch.reigns() - before;
            storm.fired_if(fault, leader == Some(expected));
            if leader != Some(expected) || elections > allowed {
                let leader = leader.map(|leader| leader + 1);
                storm
                    .watch
                    .report(format!("the leader is {leader:?} after {elections} elections, while {during}"));
            }
        });
    }
}
