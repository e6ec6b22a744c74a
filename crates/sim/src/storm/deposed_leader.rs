//! A leader is cut off with the largest minority, whose clocks nearly stop. So no timeout tells these replicas of the
//! election on the other side, and only the read index keeps their reads from being stale (guarantee G-2).

use std::time::Duration;

use tokio::time::Instant;

use super::Storm;
use crate::engine::Pace;

const SLOW_CLOCK: Pace = Pace::Rate(0.02);
/// How long the majority may take to elect a leader. Earlier faults have lengthened its timeouts.
const ELECTION_LIMIT_MS: u64 = 6_000;
/// Time for the first commit of that leader, and then for the reads.
const STEP_MS: u64 = 250;

impl Storm {
    /// Runs this trial in a healthy cell.
    pub fn read_beside_deposed_leader(&mut self, fault: &'static str) {
        let voters = self.leader_first();
        let (minority, majority) = voters.split_at(voters.len().saturating_sub(1) / 2);
        self.change_both_ways(minority, majority, |link| link.block(true));
        minority.iter().for_each(|replica| self.set_pace(*replica, SLOW_CLOCK));
        let limit = self.now_ms() + ELECTION_LIMIT_MS;
        while !self.newest_leader().is_some_and(|leader| majority.contains(&leader)) && self.now_ms() < limit
        {
            self.run_for(STEP_MS);
        }
        self.run_for(STEP_MS);
        let others = majority.iter().filter_map(|replica| self.replicas[*replica].cell());
        let committed = others.map(|cell| cell.status().committed_index).max().unwrap_or_default();
        for &replica in minority {
            let (Some(cell), watch) = (self.replicas[replica].cell(), self.watch.clone()) else { continue };
            self.engine.also(self.replicas[replica].host, async move {
                let passed = cell.read_barrier(Instant::now() + Duration::from_secs(1)).await;
                if let Some(index) = passed.ok().filter(|index| *index < committed) {
                    let number = replica + 1;
                    watch.report(format!(
                        "replica {number} read at index {index} after {committed} was committed"
                    ));
                }
            });
        }
        self.run_for(STEP_MS);
        self.heal();
        self.wait_for_recovery(&format!("after the fault \"{fault}\""));
    }
}
