//! Faults under which a live client must keep its session, and a dead one must lose it (guarantees S-10, S-11).

use rand::RngExt;

use crate::engine::Pace;
use crate::storm::{Fault, Storm};

/// The time between two outages: less than a lease.
const PERIOD_MS: u64 = 5_000;

/// The cell has this long to adapt to slower links, which may take an election.
const SETTLE_MS: u64 = 8_000;

pub(super) struct SlowRenewals;

impl Fault for SlowRenewals {
    fn name(&self) -> &'static str {
        "slow renewals"
    }

    fn why(&self) -> &'static str {
        "a renewal at a follower takes up to three round trips, and its clients must keep their locks all the same"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_default_timing() || storm.has_slow_syncs() {
            return None;
        }
        let voters = storm.leader_first();
        let (slow, delay_ms, what) = match storm.random().random_bool(0.5) {
            true => (&voters[..], 150, "all round trips between replicas take 300 ms"),
            false => (&voters[1..2], 400, "the round trips of one follower take 800 ms"),
        };
        storm.change_both_ways(slow, &voters, |link| link.delay_ms = (delay_ms, delay_ms));
        storm.later(SETTLE_MS, move |storm| {
            voters.into_iter().for_each(|replica| storm.expect_renewals(replica, what));
        });
        storm.fires_with(self.name(), |counts| counts.delayed);
        Some(what.to_owned())
    }

    fn strikes_alone(&self) -> bool {
        true
    }
}

pub(super) struct ShortOutages;

impl Fault for ShortOutages {
    fn name(&self) -> &'static str {
        "short outages"
    }

    fn why(&self) -> &'static str {
        "a leader that doubts its majority again and again must neither keep dead sessions nor lose live ones"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_default_timing() || storm.has_slow_syncs() {
            return None;
        }
        let what = "a minority is cut off, and another follower pauses and refuses the leader for 0.4 s in every 5 s";
        let mut majority = storm.leader_first();
        let minority = majority.split_off(majority.len() / 2 + 1);
        storm.change_both_ways(&majority, &minority, |link| link.block(true));
        let (leader, follower) = (majority[0], majority[1]);
        for round in 1..storm.time_left_ms() / PERIOD_MS {
            storm.later(round * PERIOD_MS - PERIOD_MS / 2, move |storm| {
                storm.expect_dead_session_to_end(leader, what)
            });
            storm.later(round * PERIOD_MS, move |storm| refuse_for_a_moment(storm, leader, follower));
        }
        storm.expect_renewals(leader, what);
        storm.fired(self.name());
        Some(what.to_owned())
    }

    fn strikes_alone(&self) -> bool {
        true
    }
}

/// A pause alone would make the leader more patient with this follower, and a refusal alone would cause an election.
fn refuse_for_a_moment(storm: &mut Storm, leader: usize, follower: usize) {
    storm.pace_for(follower, Pace::Stopped, 420);
    storm.change_links(&[leader], &[follower], |link| link.refuses = true);
    storm.network().reset_from(storm.host_of(leader), storm.host_of(follower));
    storm.later(400, move |storm| storm.change_links(&[leader], &[follower], |link| link.refuses = false));
}
