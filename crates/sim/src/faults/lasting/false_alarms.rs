//! Faults that look like the failure of a healthy leader (guarantee G-6).

use rand::RngExt;

use crate::storm::{Fault, Storm};

/// The time between two alarms, in which the cell recovers.
const PERIOD_MS: u64 = 8_000;

pub(super) struct FalseAlarms;

impl Fault for FalseAlarms {
    fn name(&self) -> &'static str {
        "false alarms"
    }

    fn why(&self) -> &'static str {
        "neither a minority that restarts while it is cut off, nor a moment of refused connections, may cause an election"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_default_timing() || storm.has_slow_syncs() {
            return None;
        }
        let what =
            "a minority restarts while it is cut off, and a firewall refuses the leader's port for moments";
        for round in 0..storm.time_left_ms() / PERIOD_MS - 1 {
            storm.later(
                round * PERIOD_MS,
                if round % 2 == 0 { restart_minority } else { refuse_for_a_moment },
            );
        }
        storm.fires_with(self.name(), |counts| counts.refused);
        storm.expect_no_election(what.to_owned());
        Some(what.to_owned())
    }

    fn strikes_alone(&self) -> bool {
        true
    }
}

fn restart_minority(storm: &mut Storm) {
    let mut majority = storm.leader_first();
    let minority = majority.split_off(majority.len() / 2 + 1);
    storm.change_both_ways(&majority, &minority, |link| link.block(true));
    for replica in minority.clone() {
        let after_ms = storm.random().random_range(500..2_500);
        storm.later(after_ms, move |storm| storm.kill(replica));
        storm.restart_later(replica, after_ms + 100);
    }
    storm.later(PERIOD_MS / 2, move |storm| {
        storm.change_both_ways(&majority, &minority, |link| link.block(false))
    });
}

fn refuse_for_a_moment(storm: &mut Storm) {
    let mut leader = storm.leader_first();
    let followers = leader.split_off(1);
    storm.change_links(&followers, &leader, |link| link.refuses = true);
    for follower in &followers {
        storm.network().reset_from(storm.host_of(*follower), storm.host_of(leader[0]));
    }
    let lasts_ms = storm.random().random_range(20..1_000);
    storm.later(lasts_ms, move |storm| storm.change_links(&followers, &leader, |link| link.refuses = false));
}
