//! Faults of the DNS. They concern only the look-ups of replicas.

use rand::RngExt;

use crate::engine::network::Lookup;
use crate::storm::{Fault, Storm};

pub(super) struct SlowLookups;

impl Fault for SlowLookups {
    fn name(&self) -> &'static str {
        "slow look-ups"
    }

    fn why(&self) -> &'static str {
        "no election may wait for the DNS"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_host_names() {
            return None;
        }
        let lookup_ms = storm.random().random_range(250..=4_000);
        storm.hinder_connecting(|link| link.lookup_ms = lookup_ms);
        storm.fires_with(self.name(), |counts| counts.faulty_lookups);
        Some(format!("look-ups take {lookup_ms} ms"))
    }
}

pub(super) struct FailingLookups;

impl Fault for FailingLookups {
    fn name(&self) -> &'static str {
        "failing look-ups"
    }

    fn why(&self) -> &'static str {
        "replicas must keep the last good addresses of each other"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_host_names() {
            return None;
        }
        let lookup_ms = if storm.random().random_bool(0.5) { 1 } else { 10_000 };
        storm.hinder_connecting(|link| {
            link.lookup = Lookup::Fails;
            link.lookup_ms = lookup_ms;
        });
        storm.fires_with(self.name(), |counts| counts.faulty_lookups);
        Some(format!("look-ups fail after {lookup_ms} ms"))
    }
}

pub(super) struct WrongLookups;

impl Fault for WrongLookups {
    fn name(&self) -> &'static str {
        "wrong look-ups"
    }

    fn why(&self) -> &'static str {
        "an address at which another replica answers must not replace the last good one"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_host_names() {
            return None;
        }
        let replica = storm.any_replica();
        let host = storm.host_of(replica);
        storm.hinder_connecting(|link| link.lookup = Lookup::Wrong(host));
        storm.fires_with(self.name(), |counts| counts.faulty_lookups);
        Some(format!("all names resolve to the address of replica {}", replica + 1))
    }
}

pub(super) struct SilentAddress;

impl Fault for SilentAddress {
    fn name(&self) -> &'static str {
        "silent first address"
    }

    fn why(&self) -> &'static str {
        "all addresses of a name must be tried, without waiting for each to time out"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_host_names() {
            return None;
        }
        storm.hinder_connecting(|link| link.lookup = Lookup::SilentFirst);
        // A new process knows no good address yet.
        let follower = storm.leader_first()[1];
        storm.kill(follower);
        storm.restart_later(follower, 100);
        storm.fires_with(self.name(), |counts| counts.faulty_lookups);
        Some(format!(
            "nothing answers at the first address of each name, and replica {} restarts",
            follower + 1
        ))
    }
}

pub(super) struct SwappedAddresses;

impl Fault for SwappedAddresses {
    fn name(&self) -> &'static str {
        "swapped addresses"
    }

    fn why(&self) -> &'static str {
        "a restarted pod may get the address of another one, so a replica that meets a stranger must look the name up again"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_host_names() {
            return None;
        }
        let voters = storm.leader_first();
        let moved = [voters[1], voters[2]];
        let hosts = moved.map(|replica| storm.host_of(replica));
        moved.into_iter().for_each(|replica| storm.kill(replica));
        storm.network().swap_addresses(hosts[0], hosts[1]);
        storm.change_links(&voters, &moved[..1], |link| link.lookup = Lookup::Wrong(hosts[1]));
        storm.change_links(&voters, &moved[1..], |link| link.lookup = Lookup::Wrong(hosts[0]));
        moved.into_iter().for_each(|replica| storm.restart_later(replica, 100));
        let stale_ms = storm.random().random_range(1_000..8_000);
        storm.later(stale_ms, move |storm| {
            storm.change_links(&voters, &moved, |link| link.lookup = Lookup::Right);
        });
        storm.fires_with(self.name(), |counts| counts.faulty_lookups);
        let [one, other] = moved.map(|replica| replica + 1);
        Some(format!(
            "replicas {one} and {other} restart at each other's address, and the DNS follows after {stale_ms} ms"
        ))
    }
}
