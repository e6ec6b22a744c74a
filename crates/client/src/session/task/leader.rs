//! What the client knows of the cell's leader, and when the session may move because of it.

use std::time::Duration;

use bramah_wire::v1;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;

/// The session stays at a replica for at least this long before it moves to the leader, so that it does not move back
/// and forth.
const SHORTEST_STAY: Duration = Duration::from_millis(200);
/// How long after a failed move to the leader the client tries again.
const FAILED_MOVE_BACKOFF: Duration = Duration::from_secs(10);
/// The client looks for another replica when the current one has known of no leader for this long. Most elections
/// take less.
const LEADERLESS: Duration = Duration::from_secs(1);
/// The longest wait after a failed search for a replica that knows of a leader. Half of it is random.
const SEARCH_BACKOFF: Duration = Duration::from_millis(500);

/// The cell's leader, as the replicas report it.
pub(super) struct KnownLeader {
    leader: Option<v1::Leader>,
    next_move: Instant,
    /// Since when the current replica has known of no leader.
    leaderless_since: Option<Instant>,
    next_search: Instant,
}

/// What a replica's report about the leader changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderUpdate {
    /// The replica knows of no leader.
    NoLeader,
    /// It reports the same leader, or an earlier one.
    NothingNew,
    /// It reports the first leader that this client hears of.
    First,
    /// It reports a leader that replaces another one.
    Changed,
}

impl KnownLeader {
    pub(super) fn new(now: Instant) -> Self {
        Self { leader: None, next_move: now, leaderless_since: None, next_search: now }
    }

    pub(super) fn get(&self) -> Option<&v1::Leader> {
        self.leader.as_ref()
    }

    pub(super) fn learn(&mut self, leader: v1::Leader, now: Instant) -> LeaderUpdate {
        if leader.replica == 0 {
            self.leaderless_since.get_or_insert(now);
            return LeaderUpdate::NoLeader;
        }
        self.leaderless_since = None;
        self.learn_from_other(leader, now)
    }

    /// Takes the leader that a replica other than the current one names.
    pub(super) fn learn_from_other(&mut self, leader: v1::Leader, now: Instant) -> LeaderUpdate {
        let learned = match &self.leader {
            Some(known) if known.term > leader.term || *known == leader => return LeaderUpdate::NothingNew,
            Some(_) => LeaderUpdate::Changed,
            None => LeaderUpdate::First,
        };
        self.next_move = self.next_move.min(now + SHORTEST_STAY);
        self.leader = Some(leader);
        learned
    }

    /// The earliest time at which the session may move to the leader.
    pub(super) fn next_move(&self) -> Instant {
        self.next_move
    }

    /// When to look for a replica that reaches a leader; `None` if the current one does. From `unserved` on it does not,
    /// whatever it reports.
    pub(super) fn next_search(&self, unserved: Option<Instant>) -> Option<Instant> {
        let leaderless = self.leaderless_since.map(|since| since + LEADERLESS);
        Some(self.next_search.max(leaderless.into_iter().chain(unserved).min()?))
    }

    pub(super) fn move_failed(&mut self, now: Instant) {
        self.next_move = now + FAILED_MOVE_BACKOFF;
    }

    pub(super) fn search_failed(&mut self, now: Instant, random: &mut StdRng) {
        self.next_search = now + SEARCH_BACKOFF.mul_f64(random.random_range(0.5..1.0));
    }

    /// To be called when the session is at another replica, which has not reported yet whether it knows of a leader.
    pub(super) fn connected(&mut self, now: Instant) {
        self.next_move = now + SHORTEST_STAY;
        self.leaderless_since = None;
    }

    pub(super) fn disconnected(&mut self) {
        self.leaderless_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(replica: u64, term: u64) -> v1::Leader {
        v1::Leader { replica, term, address: format!("replica-{replica}:1") }
    }

    #[test]
    fn an_earlier_leader_changes_nothing() {
        let now = Instant::now();
        let mut known = KnownLeader::new(now);
        let reports = [(leader(1, 5), LeaderUpdate::First), (leader(1, 5), LeaderUpdate::NothingNew)];
        let later = [(leader(2, 6), LeaderUpdate::Changed), (leader(1, 5), LeaderUpdate::NothingNew)];
        for (report, expected) in reports.into_iter().chain(later) {
            assert_eq!(known.learn(report, now), expected);
        }
        assert_eq!(known.get(), Some(&leader(2, 6)));
    }

    #[test]
    fn a_replica_without_a_leader_is_given_time_for_an_election() {
        let now = Instant::now();
        let mut known = KnownLeader::new(now);
        known.learn(leader(1, 5), now);
        assert_eq!(known.next_search(None), None);
        assert_eq!(known.learn(v1::Leader::default(), now), LeaderUpdate::NoLeader);
        assert_eq!(known.next_search(None), Some(now + LEADERLESS));
        assert_eq!(known.get(), Some(&leader(1, 5)), "the last known leader");
        known.learn(leader(1, 5), now);
        assert_eq!(known.next_search(None), None);
    }
}
