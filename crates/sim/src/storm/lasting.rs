//! Faults that last for minutes. Each begins in a healthy cell under a light load, and the cell must serve while it
//! lasts (`check::liveness`). A second fault and a crash of the leader may come on top of it.

use std::sync::Arc;

use bramah_checkers::check::liveness::{self, Bounds};
use rand::RngExt;

use super::probes::{self, Successes};
use super::timeline::Kind;
use super::{Fault, Storm};
use crate::engine::Pace;
use crate::engine::network::{Counts, Link};

/// A lasting fault takes this many times as long as all brief ones together.
const LONGER: u64 = 4;
/// Its minimum duration, which leaves time to check a cell that takes long to adapt.
const SHORTEST_MS: u64 = 32_000;
/// Time before the fault, in which replicas that have just started connect to each other.
const CALM_MS: u64 = 3_000;
/// How often the conditions are sampled.
const SAMPLE_MS: u64 = 250;
/// The time limits with default timing and fast disks.
const BOUNDS: Bounds =
    Bounds { adapt_ms: 6_000, adapt_impaired_ms: 20_000, window_ms: 5_000, give_up_ms: 12_000 };
/// What the timeouts for distant replicas add to the time to adapt: two more elections.
const FAR_APART_MS: u64 = 10_000;
/// How many syncs an election and a write may wait for.
const SYNCS: u64 = 10;
/// One election is allowed for this long after links have become slower.
const SETTLE_MS: u64 = 15_000;
/// When a leader with much worse links must have handed over.
const HAND_OVER_MS: u64 = 30_000;

impl Storm {
    /// Runs each fault, one after the other.
    pub(super) fn run_lasting_faults(&mut self, faults: &[Box<dyn Fault>]) {
        for fault in faults {
            // After a change of the members, a cell may be too small to survive anything.
            if self.voters().len() >= 3 {
                self.run_lasting_fault(fault.as_ref(), faults);
            }
        }
    }

    fn run_lasting_fault(&mut self, fault: &dyn Fault, all: &[Box<dyn Fault>]) {
        let successes = Successes::default();
        let voters = self.voter_indexes();
        let prober = self.start_client(None, |it| probes::run(it, voters, Arc::clone(&successes)));
        self.run_for(CALM_MS);
        let starts: Vec<u64> = self.replicas.iter().map(|replica| replica.starts).collect();
        let lasts_ms = (self.plan.seconds * 1_000 * LONGER).max(SHORTEST_MS);
        self.lasting_until_ms = self.now_ms() + lasts_ms;
        let Some(what) = self.strike(fault) else { return self.engine.kill(prober) };
        let mut struck = vec![what];
        let mut second = None;
        // Each change restarts the time to adapt, so a short run would check nothing.
        let has_time =
            lasts_ms >= 2 * self.bounds().first_check_ms(&self.sample_conditions(&starts).conditions);
        if has_time && !fault.strikes_alone() {
            self.plan_leader_crash(lasts_ms);
            let other = all[self.random.random_range(0..all.len())].as_ref();
            if !other.strikes_alone() && other.name() != fault.name() && self.random.random_bool(0.5) {
                second = Some((self.now_ms() + self.random.random_range(0..lasts_ms / 3), other));
            }
        }
        let mut samples = Vec::new();
        while self.time_left_ms() > 0 {
            if let Some((_, other)) = second.take_if(|(at_ms, _)| *at_ms <= self.now_ms()) {
                struck.extend(self.strike(other));
            }
            samples.push(self.sample_conditions(&starts));
            self.run_for(SAMPLE_MS);
        }
        self.engine.kill(prober);
        let report = liveness::check(&samples, &successes.lock(), self.bounds());
        self.fired_if("service during a fault", report.checked > 0);
        for anomaly in report.anomalies {
            self.watch.report(format!("{anomaly} ({})", struck.join("; ")));
        }
        self.heal();
        self.timeline.note(None, Kind::Healed, &format!("{} is over", fault.name()));
        self.wait_for_recovery(&format!("after the fault \"{}\"", fault.name()));
    }

    fn bounds(&self) -> Bounds {
        let disks_ms = SYNCS * self.sync_ms;
        let more_ms = disks_ms + if self.plan.far_apart { FAR_APART_MS } else { 0 };
        Bounds {
            adapt_ms: BOUNDS.adapt_ms + more_ms,
            adapt_impaired_ms: BOUNDS.adapt_impaired_ms + more_ms,
            window_ms: BOUNDS.window_ms + disks_ms,
            give_up_ms: BOUNDS.give_up_ms + more_ms,
        }
    }

    /// In two cases of three the leader crashes about halfway, and in half of these it starts again.
    fn plan_leader_crash(&mut self, lasts_ms: u64) {
        if self.random.random_ratio(1, 3) {
            return;
        }
        let after_ms = self.random.random_range(lasts_ms / 3..lasts_ms / 2);
        self.later(after_ms, move |storm| {
            let Some(leader) = storm.newest_leader() else { return };
            if storm.random.random_bool(0.5) {
                storm.kill(leader);
            } else {
                storm.cut_power(leader);
            }
            if storm.random.random_bool(0.5) {
                let away_ms = storm.random.random_range(5..lasts_ms / 4);
                storm.restart_later(leader, away_ms);
            }
        });
    }

    /// How much longer the present lasting fault takes.
    pub fn time_left_ms(&self) -> u64 {
        self.lasting_until_ms.saturating_sub(self.now_ms())
    }

    /// Whether the members know each other by host names.
    pub fn has_host_names(&self) -> bool {
        self.plan.host_names
    }

    /// Whether the replicas have the default heartbeat and election timeouts.
    pub fn has_default_timing(&self) -> bool {
        !self.plan.far_apart
    }

    /// The voters: the leader first, and the others in a random order.
    pub fn leader_first(&mut self) -> Vec<usize> {
        let leader = self.newest_leader();
        let mut voters = self.voter_indexes();
        voters.sort_by_cached_key(|replica| (Some(*replica) != leader, self.random.random::<u32>()));
        voters
    }

    /// Changes the links from each replica of one group to each of another.
    pub fn change_links(&mut self, from: &[usize], to: &[usize], change: impl Fn(&mut Link)) {
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
            if from != to {
                self.network().set_link(self.host_of(from), self.host_of(to), &change);
            }
        }
    }

    /// Changes the links between two groups of replicas in both directions.
    pub fn change_both_ways(&mut self, one: &[usize], other: &[usize], change: impl Fn(&mut Link)) {
        self.change_links(one, other, &change);
        self.change_links(other, one, &change);
    }

    /// Changes the links of one replica, mostly the leader, with some or all others, in one or both directions.
    /// Returns a description of these links.
    pub fn change_some_links(&mut self, change: impl Fn(&mut Link)) -> String {
        let mut others = self.leader_first();
        let one = others.remove(usize::from(self.random.random_ratio(1, 4)));
        if self.random.random_ratio(1, 3) {
            others.truncate(self.random.random_range(1..others.len()));
        }
        let numbers: Vec<usize> = others.iter().map(|replica| replica + 1).collect();
        match self.random.random_range(0..3) {
            0 => {
                self.change_links(&[one], &others, change);
                format!("from replica {} to {numbers:?}", one + 1)
            }
            1 => {
                self.change_links(&others, &[one], change);
                format!("from replicas {numbers:?} to {}", one + 1)
            }
            _ => {
                self.change_both_ways(&[one], &others, change);
                format!("between replica {} and {numbers:?}", one + 1)
            }
        }
    }

    /// Breaks all connections between two groups of replicas, so that they must connect again.
    pub fn reset_between(&mut self, one: &[usize], other: &[usize]) {
        for (one, other) in one.iter().flat_map(|one| other.iter().map(move |other| (*one, *other))) {
            if one != other {
                self.network().reset(self.host_of(one), self.host_of(other));
            }
        }
    }

    /// Changes how all voters connect to each other. Their connections break soon after, so that this matters.
    pub fn hinder_connecting(&mut self, change: impl Fn(&mut Link)) {
        let voters = self.voter_indexes();
        self.change_links(&voters, &voters, change);
        let after_ms = self.random.random_range(0..self.time_left_ms() / 8);
        self.later(after_ms, move |storm| storm.reset_between(&voters, &voters));
    }

    /// The fault has had an effect if this count has grown at its end.
    pub fn fires_with(&mut self, fault: &'static str, count: fn(Counts) -> u64) {
        let before = count(self.network().counts());
        self.later(self.time_left_ms(), move |storm| {
            storm.fired_if(fault, count(storm.network().counts()) > before);
        });
    }

    /// Makes the log of a replica wait for its disk until the fault ends.
    pub fn hang_disk(&mut self, replica: usize) {
        self.replicas[replica].disk.hang_until(self.lasting_until_ms);
    }

    /// Allows one election while the cell adapts to the fault, and none from then on.
    pub fn forbid_elections(&mut self, during: String) {
        let before = self.watch.reigns();
        self.later(SETTLE_MS, move |storm| {
            let settled = storm.watch.reigns();
            storm.later(storm.time_left_ms(), move |storm| {
                let early = settled - before;
                let late = storm.watch.reigns() - settled;
                if early > 1 || late > 0 {
                    storm.watch.report(format!(
                        "there were needless elections: {early} in the first {SETTLE_MS} ms and {late} later, while {during}"
                    ));
                }
            });
        });
    }

    /// Allows no election until the fault ends.
    pub fn expect_no_election(&mut self, during: String) {
        let before = self.watch.reigns();
        self.later(self.time_left_ms(), move |storm| {
            if storm.watch.reigns() > before {
                storm.watch.report(format!("there was a needless election while {during}"));
            }
        });
    }

    /// Demands that another replica leads soon, and until the fault ends.
    pub fn expect_hand_over(&mut self, leader: usize, during: String) {
        for after_ms in [HAND_OVER_MS, self.time_left_ms()] {
            let during = during.clone();
            self.later(after_ms, move |storm| {
                if storm.newest_leader().is_none_or(|newest| newest == leader) {
                    storm
                        .watch
                        .report(format!("no other replica leads after {after_ms} ms in which {during}"));
                }
            });
        }
    }

    /// Of the running replicas that lead in their own view, the one with the newest term.
    pub(super) fn newest_leader(&self) -> Option<usize> {
        let term = |replica: usize| {
            let leadership = self.replicas[replica].cell()?.leadership().borrow().clone();
            let runs = self.engine.host(self.host_of(replica)).pace() != Pace::Stopped;
            (leadership.here && runs).then_some((leadership.term, replica))
        };
        (0..self.replicas.len()).filter_map(term).max().map(|(_, replica)| replica)
    }
}
