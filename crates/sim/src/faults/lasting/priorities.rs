//! Replicas with different leader priorities (guarantee G-15).

use rand::RngExt;

use crate::storm::{Fault, RANDOM_PRIORITIES, Storm};

pub(super) struct Random;

impl Fault for Random {
    fn name(&self) -> &'static str {
        RANDOM_PRIORITIES
    }

    fn why(&self) -> &'static str {
        "a priority is only a preference, so a healthy majority must serve even if it consists of arbiters"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm.fired(self.name());
        Some(format!("the replicas have {:?}", storm.draw_priorities()))
    }
}

pub(super) struct Preferred;

impl Fault for Preferred {
    fn name(&self) -> &'static str {
        "preferred leader"
    }

    fn why(&self) -> &'static str {
        "the healthy voter with the highest priority must get the lead in one election, and keep it at a distance"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_default_timing() || storm.has_slow_syncs() {
            return None;
        }
        let voters = storm.leader_first();
        let [leader, healthy, other, ..] = voters[..] else { return None };
        let delay_ms = storm.random().random_range(1..=40);
        storm.change_both_ways(&[healthy], &voters, |link| link.delay_ms = (delay_ms, delay_ms + 3));
        storm.set_priority(healthy, 2);
        let what = match storm.random().random_range(0..3) {
            0 => {
                storm.set_priority(leader, 0);
                storm.set_priority(other, 0);
                "the leader is an arbiter"
            }
            1 => {
                storm.set_priority(other, 3);
                storm.change_both_ways(&[other], &voters, |link| link.loss = 0.2);
                "the highest priority loses packets"
            }
            _ => {
                storm.set_priority(other, 3);
                storm.change_both_ways(&[other], &voters, |link| link.delay_ms = (200, 205));
                "the highest priority is far away"
            }
        };
        let what = format!("{what}, and replica {} has priority 2 at {delay_ms} ms", healthy + 1);
        storm.expect_leader(self.name(), healthy, what.clone());
        Some(what)
    }

    fn strikes_alone(&self) -> bool {
        true
    }
}
