//! Partitions that last.

use rand::RngExt;

use crate::storm::{Fault, Storm};

pub(super) struct OneWay;

impl Fault for OneWay {
    fn name(&self) -> &'static str {
        "lasting one-way partition"
    }

    fn why(&self) -> &'static str {
        "a leader that sends but does not receive must not keep the others from electing one that does"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let mut others = storm.leader_first();
        let one = others.remove(usize::from(storm.random().random_ratio(1, 3)));
        storm.fires_with(self.name(), |counts| counts.blocked);
        if storm.random().random_bool(0.5) {
            storm.change_links(&others, &[one], |link| link.block(true));
            Some(format!("replica {} receives nothing", one + 1))
        } else {
            storm.change_links(&[one], &others, |link| link.block(true));
            Some(format!("replica {} cannot send", one + 1))
        }
    }
}

pub(super) struct Partial;

impl Fault for Partial {
    fn name(&self) -> &'static str {
        "lasting partial partition"
    }

    fn why(&self) -> &'static str {
        "any majority whose members reach each other must serve, whoever else some of them reach"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let voters = storm.leader_first();
        let minority = (voters.len() - 1) / 2;
        // The replicas between the two sides reach both. The leader is on the first side.
        let (one, other) = match storm.random().random_range(0..4) {
            // A bridge between two minorities.
            0 => (&voters[..minority], &voters[minority + 1..]),
            // The leader reaches a minority, which is cut off with it.
            1 => voters.split_at(minority),
            // The leader reaches a minority, which the next leader may need.
            2 => (&voters[..1], &voters[minority..]),
            // The leader has lost one follower.
            _ => (&voters[..1], &voters[1..2]),
        };
        storm.change_both_ways(one, other, |link| link.block(true));
        storm.fires_with(self.name(), |counts| counts.blocked);
        let [one, other] = [one, other].map(|side| Vec::from_iter(side.iter().map(|replica| replica + 1)));
        Some(format!("replicas {one:?} and {other:?} cannot reach each other"))
    }
}

pub(super) struct Scattered;

impl Fault for Scattered {
    fn name(&self) -> &'static str {
        "scattered partition"
    }

    fn why(&self) -> &'static str {
        "links fail one by one, in patterns that nobody has thought of"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let voters = storm.leader_first();
        let mut cuts = Vec::new();
        for _ in 0..storm.random().random_range(1..voters.len()) {
            let place = storm.random().random_range(0..voters.len());
            let from = voters[place];
            let to = voters[(place + storm.random().random_range(1..voters.len())) % voters.len()];
            storm.change_links(&[from], &[to], |link| link.block(true));
            cuts.push(format!("from replica {} to {}", from + 1, to + 1));
        }
        storm.fires_with(self.name(), |counts| counts.blocked);
        Some(format!("nothing passes {}", cuts.join(", ")))
    }
}
