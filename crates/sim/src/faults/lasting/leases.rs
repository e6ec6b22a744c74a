//! Faults under which a live client must keep its session, and a dead one must lose it (guarantees S-10, S-11).

use rand::RngExt;

use crate::engine::Pace;
use crate::storm::{Fault, Storm};

/// The time between two outages: less than a lease.
const PERIOD_MS: u64 = 5_000;

/// The cell has this long to adapt to slower links, which may take an election.
const SETTLE_MS: u64 = 8_000;

/// The shortest time between two of frequent elections.
const SHORTEST_TERM_MS: u64 = 1_000;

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
        let leader = majority[0];
        let follower = majority[1];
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

pub(super) struct FrequentElections;

impl Fault for FrequentElections {
    fn name(&self) -> &'static str {
        "frequent elections"
    }

    fn why(&self) -> &'static str {
        "leaders that each last for less than a lease must neither keep a dead holder's lock nor take that of a live one"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_default_timing() || storm.has_slow_syncs() || !storm.is_upgraded() {
            return None;
        }
        let lease_ms = storm.lease_to_outlast_ms();
        let longest_ms = storm.random().random_range(2 * SHORTEST_TERM_MS..=lease_ms * 5 / 6);
        let mut at_ms = SHORTEST_TERM_MS;
        while at_ms + longest_ms < storm.time_left_ms() {
            let term_ms = storm.random().random_range(SHORTEST_TERM_MS..=longest_ms);
            storm.later(at_ms, move |storm| depose_leader(storm, term_ms));
            at_ms += term_ms;
        }
        storm.expect_locks_to_stay("the leader changed every few seconds");
        storm.expect_locks_to_pass_on(self.name(), lease_ms);
        Some(format!("the leader hands over, dies or is cut off every {SHORTEST_TERM_MS} to {longest_ms} ms"))
    }

    fn strikes_alone(&self) -> bool {
        true
    }
}

/// The old leader is back before the next one is deposed after `term_ms`.
fn depose_leader(storm: &mut Storm, term_ms: u64) {
    let Some(leader) = storm.leader() else { return };
    let away_ms = storm.random().random_range(SHORTEST_TERM_MS / 2..term_ms * 4 / 5);
    match storm.random().random_range(0..4) {
        0 => storm.hand_over(leader),
        1 => storm.kill(leader),
        2 => storm.cut_power(leader),
        _ => {
            let host = storm.host_of(leader);
            let links =
                storm.other_hosts(leader).into_iter().flat_map(|other| [(host, other), (other, host)]);
            storm.block("partition", links.collect(), away_ms);
        }
    }
    storm.restart_later(leader, away_ms);
}
