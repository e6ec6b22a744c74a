//! The leader dies in the middle of a write. Only a storm with this fault has clients of Consul's API.

use super::Fault;
use crate::storm::{CONSUL_CLIENTS, Storm};

pub(super) struct ConsulClients;

impl Fault for ConsulClients {
    fn name(&self) -> &'static str {
        CONSUL_CLIENTS
    }

    fn why(&self) -> &'static str {
        "Consul's calls have no request id, so the replica that got a write must see it through an election exactly once (guarantee U-1)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let leader = storm.kill_leader_during_swap()?;
        storm.fired(self.name());
        Some(format!("the leader, replica {}, is killed during a write", leader + 1))
    }
}
