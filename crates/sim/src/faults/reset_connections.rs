//! Connections between two replicas break several times, while both keep running.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct ResetConnections;

impl Fault for ResetConnections {
    fn name(&self) -> &'static str {
        "reset connections"
    }

    fn why(&self) -> &'static str {
        "what was under way may have been done, so it may only be sent again if the receiver recognises copies (guarantee S-6)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let leader = storm.leader()?;
        let name = self.name();
        let others = storm.other_hosts(leader);
        let other = others[storm.random().random_range(0..others.len())];
        let own = storm.host_of(leader);
        let times = storm.random().random_range(1..20);
        let mut after = 0;
        for _ in 0..times {
            after += storm.random().random_range(20..300);
            storm.later(after, move |storm| {
                let reset = storm.network().reset(own, other);
                storm.fired_if(name, reset > 0);
            });
        }
        Some(format!("the leader, replica {}, loses its connections to another {times} times", leader + 1))
    }
}
