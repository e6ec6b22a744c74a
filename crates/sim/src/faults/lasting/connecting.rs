//! New connections between replicas are slow or refused.

use rand::RngExt;

use crate::storm::{Fault, Storm};

pub(super) struct SlowHandshakes;

impl Fault for SlowHandshakes {
    fn name(&self) -> &'static str {
        "slow handshakes"
    }

    fn why(&self) -> &'static str {
        "no election may wait for a new connection"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let handshake_ms = storm.random().random_range(100..=1_500);
        storm.hinder_connecting(|link| link.handshake_ms = handshake_ms);
        storm.fires_with(self.name(), |counts| counts.slow_handshakes);
        Some(format!("handshakes between replicas take {handshake_ms} ms longer"))
    }
}

pub(super) struct FalseRefusals;

impl Fault for FalseRefusals {
    fn name(&self) -> &'static str {
        "false refusals"
    }

    fn why(&self) -> &'static str {
        "a firewall refuses connections just as the machine of a dead process does, but the leader behind it may be alive"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let voters = storm.leader_first();
        let leader = &voters[..1];
        let refused = &voters[1..=storm.random().random_range(1..voters.len())];
        let is_mutual = storm.random().random_bool(0.5);
        storm.change_links(refused, leader, |link| link.refuses = true);
        storm.change_links(leader, refused, |link| link.refuses |= is_mutual);
        storm.reset_between(leader, refused);
        storm.fires_with(self.name(), |counts| counts.refused);
        let numbers = Vec::from_iter(refused.iter().map(|replica| replica + 1));
        let back = if is_mutual { " and back" } else { "" };
        Some(format!("connections from replicas {numbers:?} to {}{back} are refused", leader[0] + 1))
    }
}
