//! Derives the conditions for the checker of liveness from the faults that are active.

use bramah_checkers::check::liveness::{Conditions, Health, Reach, Sample};

use super::Storm;
use crate::engine::Pace;
use crate::engine::network::{Link, Lookup};

/// The longest round trip of a good link in milliseconds: 300, and jitter.
const GOOD_ROUND_TRIP_MS: u64 = 360;
/// The highest loss of a good link.
const GOOD_LOSS: f64 = 0.05;

impl Storm {
    /// `starts`: how often each replica had been started when the faults began.
    pub(super) fn sample_conditions(&self, starts: &[u64]) -> Sample {
        let voters = self.voter_indexes();
        let network = self.network();
        let direction = |from: usize, to: usize| Direction {
            link: network.link(self.host_of(from), self.host_of(to)),
            was_up: [from, to].iter().all(|it| self.replicas[*it].starts == starts[*it]),
        };
        let pairs = voters.iter().flat_map(|one| voters.iter().map(move |other| (*one, *other)));
        let links = pairs.filter(|(one, other)| one < other);
        let conditions = Conditions {
            voters: voters.iter().map(|replica| (*replica, self.health(*replica))).collect(),
            links: links
                .map(|(one, other)| ((one, other), reach([direction(one, other), direction(other, one)])))
                .collect(),
        };
        let named = |replica: &usize| {
            let leader = self.replicas[*replica].cell()?.leadership().borrow().leader.as_ref()?.0;
            Some((*replica, leader as usize - 1))
        };
        Sample { at_ms: self.now_ms(), conditions, leaders: voters.iter().filter_map(named).collect() }
    }

    fn health(&self, replica: usize) -> Health {
        let replica = &self.replicas[replica];
        let host = self.engine.host(replica.host);
        if !host.is_up() || host.pace() == Pace::Stopped {
            Health::Stopped
        } else if replica.disk.hangs(self.now_ms()) || replica.lost_at.is_some() {
            Health::Impaired
        } else {
            Health::Well
        }
    }
}

/// One direction of the link between two replicas.
struct Direction {
    link: Link,
    /// Whether the two processes were connected before the faults began.
    was_up: bool,
}

/// Slow handshakes and look-ups excuse nothing. Neither does a DNS that gives no right address, if the processes know
/// one from before.
fn reach(directions: [Direction; 2]) -> Reach {
    let is_impaired = |Direction { link, was_up }: &Direction| {
        let has_address = *was_up || matches!(link.lookup, Lookup::Right | Lookup::SilentFirst);
        link.loss > GOOD_LOSS || link.largest_bytes.is_some() || link.refuses || !has_address
    };
    let round_trip_ms: u64 = directions.iter().map(|it| it.link.delay_ms.1).sum();
    if directions.iter().any(|it| it.link.blocks > 0) {
        Reach::Cut
    } else if round_trip_ms > GOOD_ROUND_TRIP_MS || directions.iter().any(is_impaired) {
        Reach::Impaired
    } else {
        Reach::Good
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_way(was_up: bool, change: impl FnOnce(&mut Link)) -> Reach {
        let mut link = Link::default();
        change(&mut link);
        reach([Link::default(), link].map(|link| Direction { link, was_up }))
    }

    #[test]
    fn a_link_is_as_bad_as_its_worse_direction() {
        assert_eq!(one_way(true, |link| link.block(true)), Reach::Cut);
        assert_eq!(one_way(true, |link| link.delay_ms = (300, 330)), Reach::Good);
        assert_eq!(one_way(true, |link| link.delay_ms = (300, 400)), Reach::Impaired);
        assert_eq!(one_way(true, |link| link.loss = 0.05), Reach::Good);
        assert_eq!(one_way(true, |link| link.loss = 0.1), Reach::Impaired);
        assert_eq!(one_way(true, |link| link.largest_bytes = Some(1_000)), Reach::Impaired);
        assert_eq!(one_way(true, |link| link.refuses = true), Reach::Impaired);
    }

    #[test]
    fn the_dns_excuses_only_new_processes_that_get_no_right_address() {
        for lookup in [Lookup::Fails, Lookup::Wrong(0)] {
            assert_eq!(one_way(true, |link| link.lookup = lookup), Reach::Good);
            assert_eq!(one_way(false, |link| link.lookup = lookup), Reach::Impaired);
        }
        assert_eq!(one_way(false, |link| link.lookup = Lookup::SilentFirst), Reach::Good);
        assert_eq!(one_way(false, |link| link.lookup_ms = 3_000), Reach::Good);
        assert_eq!(one_way(false, |link| link.handshake_ms = 1_000), Reach::Good);
    }
}
