//! Links that stay slow or lossy.

use rand::RngExt;

use crate::storm::{Fault, Storm};

/// The delays of a slow link in one direction, in milliseconds.
const SLOW_MS: [u64; 6] = [70, 100, 150, 300, 1_000, 3_000];
/// Round trips with which the default timing must work, in milliseconds.
const ROUND_TRIPS_MS: [u64; 6] = [2, 20, 70, 150, 300, 300];

pub(super) struct Slow;

impl Fault for Slow {
    fn name(&self) -> &'static str {
        "slow links"
    }

    fn why(&self) -> &'static str {
        "a late answer is an answer, and replicas with good links must not wait for one with bad links"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let delay_ms = SLOW_MS[storm.random().random_range(0..SLOW_MS.len())];
        let links = storm.change_some_links(|link| link.delay_ms = (delay_ms, delay_ms + delay_ms / 10));
        storm.fires_with(self.name(), |counts| counts.delayed);
        Some(format!("packets {links} take {delay_ms} ms"))
    }
}

pub(super) struct Lossy;

impl Fault for Lossy {
    fn name(&self) -> &'static str {
        "lossy links"
    }

    fn why(&self) -> &'static str {
        "a leader whose connections stall again and again must make way for one whose connections do not"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let percent = storm.random().random_range(2..=60u32);
        let links = storm.change_some_links(|link| link.loss = f64::from(percent) / 100.0);
        storm.fires_with(self.name(), |counts| counts.lost);
        Some(format!("{percent} % of packets {links} are lost"))
    }
}

pub(super) struct LargePacketsDropped;

impl Fault for LargePacketsDropped {
    fn name(&self) -> &'static str {
        "dropped large packets"
    }

    fn why(&self) -> &'static str {
        "heartbeats pass where entries do not, so a leader that commits nothing must hand over"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let links = storm.change_some_links(|link| link.largest_bytes = Some(1_000));
        storm.fires_with(self.name(), |counts| counts.too_large);
        Some(format!("packets of more than 1,000 bytes {links} are dropped"))
    }
}

pub(super) struct WideArea;

impl Fault for WideArea {
    fn name(&self) -> &'static str {
        "wide-area links"
    }

    fn why(&self) -> &'static str {
        "the default timing must work with round trips of up to 300 ms, jitter and 5 % loss, without needless elections"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_default_timing() {
            return None;
        }
        let round_trip_ms = ROUND_TRIPS_MS[storm.random().random_range(0..ROUND_TRIPS_MS.len())];
        let delay_ms = round_trip_ms / 2;
        let voters = storm.leader_first();
        storm.change_links(&voters, &voters, |link| {
            link.delay_ms = (delay_ms - delay_ms / 5, delay_ms + delay_ms / 5);
            link.loss = 0.05;
        });
        storm.fires_with(self.name(), |counts| counts.lost);
        let what = format!("round trips take {round_trip_ms} ms ± 20 %, and 5 % of packets are lost");
        storm.forbid_elections(what.clone());
        Some(what)
    }

    fn strikes_alone(&self) -> bool {
        true
    }
}

pub(super) struct DistantLeader;

impl Fault for DistantLeader {
    fn name(&self) -> &'static str {
        "distant leader"
    }

    fn why(&self) -> &'static str {
        "every write waits for the leader's links, so a leader whose links are much worse than another replica's must hand over"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        if !storm.has_default_timing() {
            return None;
        }
        let voters = storm.leader_first();
        let delay_ms = storm.random().random_range(70..=150);
        storm.change_both_ways(&voters[..1], &voters[1..], |link| link.delay_ms = (delay_ms, delay_ms + 5));
        storm.fires_with(self.name(), |counts| counts.delayed);
        let what = format!("packets to and from the leader, replica {}, take {delay_ms} ms", voters[0] + 1);
        storm.expect_hand_over(voters[0], what.clone());
        Some(what)
    }

    fn strikes_alone(&self) -> bool {
        true
    }
}
