//! At which replica a session should be (guarantee F-4): a busy one at the leader, where writes take the shortest way, one that
//! is quiet or only reads at a near replica of its own choice, and none at a slow replica.

use std::ops::RangeInclusive;
use std::time::Duration;

use bramah_wire::v1;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio::time::Instant;

use crate::session::distances::Distances;
use crate::session::settings::Route;

/// A session is busy from this many writes in one period on, until a period has fewer.
const BUSY_WRITES: usize = 10;
const PERIOD: Duration = Duration::from_secs(30);

/// An answer to a KeepAlive is slow if it takes this much longer than three round trips. A replica gathers KeepAlives for a
/// tenth of a second.
const SLOW: Duration = Duration::from_millis(300);

/// A session leaves after a random number of such answers in a row, so that the first ones relieve the replica for the
/// others. It does so at most once in this time, because all replicas may be slow.
const SLOW_ANSWERS: RangeInclusive<u32> = 3..=10;
const LEAVE_EVERY: Duration = Duration::from_secs(120);

/// The first and the longest pause after a move that may have been in vain. Half of it is random.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));

/// Where a session should move, if not to the leader.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Destination<'a> {
    Address(&'a str),
    AnyOther,
}

struct Home {
    replica: u64,
    /// The address that the cell advertises, if any.
    advertised: Box<str>,
    /// The address at which the session began.
    given: Option<Box<str>>,
}

impl Home {
    fn address(&self) -> &str {
        self.given.as_ref().unwrap_or(&self.advertised)
    }
}

pub(super) struct Placement {
    /// `None`: the writes decide.
    route: Option<Route>,
    is_busy: bool,
    writes: usize,
    period_ends: Instant,
    /// The first period is over.
    has_settled: bool,
    /// The members in the order that this session prefers. The first near one is its home for quiet times.
    homes: Vec<Home>,
    /// The next replica that opens the session becomes its home.
    adopts_next: bool,
    slow_answers: u32,
    patience: u32,
    next_leave: Instant,
    next_move: Instant,
    backoff: Duration,
}

impl Placement {
    /// A session that `is_spread` begins as a quiet one, at a random address that is its home.
    pub(super) fn new(route: Option<Route>, is_spread: bool, now: Instant, random: &mut StdRng) -> Self {
        Self {
            route,
            is_busy: !is_spread,
            writes: 0,
            period_ends: now + PERIOD,
            has_settled: false,
            homes: Vec::new(),
            adopts_next: is_spread,
            slow_answers: 0,
            patience: random.random_range(SLOW_ANSWERS),
            next_leave: now,
            next_move: now,
            backoff: BACKOFF.0,
        }
    }

    pub(super) fn count_writes(&mut self, writes: usize, now: Instant) {
        if now >= self.period_ends {
            (self.is_busy, self.writes, self.period_ends) = (self.writes >= BUSY_WRITES, 0, now + PERIOD);
            self.has_settled = true;
        }
        self.writes += writes;
        self.is_busy |= self.writes >= BUSY_WRITES;
    }

    pub(super) fn has_settled(&self) -> bool {
        self.has_settled
    }

    pub(super) fn wants_leader(&self) -> bool {
        self.route.map_or(self.is_busy, |route| route == Route::Leader)
    }

    /// To be called when a replica has opened the session.
    pub(super) fn connected(&mut self, replica: u64, address: &str) {
        self.slow_answers = 0;
        if std::mem::take(&mut self.adopts_next) {
            self.homes = vec![Home { replica, advertised: Box::default(), given: Some(address.into()) }];
        }
    }

    /// New members come last, in a random order with the voters first.
    pub(super) fn learn_members(&mut self, members: &[v1::Member], random: &mut StdRng) {
        self.homes.retain_mut(|home| {
            let member = members.iter().find(|member| member.replica == home.replica);
            member.inspect(|member| home.advertised = member.client_address.as_str().into());
            member.is_some() && !home.address().is_empty()
        });
        let is_new = |member: &&v1::Member| self.homes.iter().all(|home| home.replica != member.replica);
        let mut new =
            Vec::from_iter(members.iter().filter(is_new).filter(|it| !it.client_address.is_empty()));
        new.shuffle(random);
        new.sort_by_key(|member| !member.voter);
        let home = |it: &v1::Member| Home {
            replica: it.replica,
            advertised: it.client_address.as_str().into(),
            given: None,
        };
        self.homes.extend(new.into_iter().map(home));
    }

    /// Prefers all other members to the one at this address.
    pub(super) fn pass_over(&mut self, address: &str) {
        self.homes.sort_by_key(|home| home.address() == address);
    }

    /// Notes how long the answer to a KeepAlive took. If the cell has stretched the lease, it is slow everywhere.
    pub(super) fn answered(&mut self, took: Duration, round_trip: Duration, is_stretched: bool) {
        let is_slow = took > SLOW + 3 * round_trip && !is_stretched;
        self.slow_answers = if is_slow { self.slow_answers + 1 } else { 0 };
    }

    /// Where the session should move now from this replica, unless it uses the leader. The task asks at least as often as
    /// it sends KeepAlives.
    pub(super) fn destination(
        &self,
        replica: u64,
        distances: &Distances,
        now: Instant,
    ) -> Option<Destination<'_>> {
        if self.is_leaving(now) {
            return Some(Destination::AnyOther);
        }
        let home = self.homes.iter().find(|home| distances.is_near(&home.advertised))?;
        let moves = self.route.is_none() && home.replica != replica && now >= self.next_move;
        moves.then_some(Destination::Address(home.address()))
    }

    fn is_leaving(&self, now: Instant) -> bool {
        self.slow_answers >= self.patience && now >= self.next_leave
    }

    /// To be called when the session begins such a move, or has lost its replica. Sessions then return to a replica that has
    /// failed or was slow one after the other, and seldom try one that stays away.
    pub(super) fn pause(&mut self, now: Instant, random: &mut StdRng) {
        let is_again = now < self.next_move + BACKOFF.0 * 2;
        if self.is_leaving(now) {
            self.next_leave = now + LEAVE_EVERY;
        }
        self.backoff = if is_again { (self.backoff * 2).min(BACKOFF.1) } else { BACKOFF.0 };
        self.next_move = now + self.backoff.mul_f64(random.random_range(0.5..1.0));
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn members() -> Vec<v1::Member> {
        let member = |replica| v1::Member {
            replica,
            client_address: format!("r{replica}:1"),
            voter: replica < 4,
            ..Default::default()
        };
        (1..=4).map(member).collect()
    }

    /// Guarantee F-4.
    #[test]
    fn quiet_sessions_spread_over_the_voters_and_busy_ones_go_to_the_leader() {
        let (now, mut random, mut homes) = (Instant::now(), StdRng::seed_from_u64(1), [0; 4]);
        for _ in 0..300 {
            let mut placement = Placement::new(None, false, now, &mut random);
            placement.learn_members(&members(), &mut random);
            placement.count_writes(BUSY_WRITES - 1, now);
            assert!(placement.wants_leader());
            let later = now + PERIOD;
            placement.count_writes(0, later);
            let (home, address) = (placement.homes[0].replica, placement.homes[0].address().to_owned());
            assert_eq!(
                placement.destination(9, &Distances::default(), later),
                Some(Destination::Address(&address))
            );
            assert_eq!(placement.destination(home, &Distances::default(), later), None);
            homes[home as usize - 1] += 1;
            placement.count_writes(BUSY_WRITES, later);
            placement.count_writes(0, later + PERIOD);
            assert!(placement.wants_leader(), "for the whole next period");
        }
        assert!(homes[..3].iter().all(|count| *count > 70) && homes[3] == 0, "{homes:?}");
    }

    /// Guarantee F-4.
    #[test]
    fn a_slow_replica_is_left_unless_the_whole_cell_is_slow() {
        let (now, mut random) = (Instant::now(), StdRng::seed_from_u64(1));
        let mut placement = Placement::new(None, true, now, &mut random);
        placement.connected(1, "r1:1");
        let answer = |placement: &mut Placement, round_trip, is_stretched| {
            (0..*SLOW_ANSWERS.end()).for_each(|_| placement.answered(SLOW * 2, round_trip, is_stretched));
            placement.destination(1, &Distances::default(), now) == Some(Destination::AnyOther)
        };
        assert!(!answer(&mut placement, Duration::ZERO, true) && !answer(&mut placement, SLOW, false));
        assert!(answer(&mut placement, Duration::ZERO, false));
        placement.pause(now, &mut random);
        placement.connected(2, "r2:1");
        assert_eq!(placement.destination(2, &Distances::default(), now), None);
        assert_eq!(
            placement.destination(2, &Distances::default(), now + BACKOFF.1),
            Some(Destination::Address("r1:1"))
        );
        assert!(!answer(&mut placement, Duration::ZERO, false), "it does not move on at once");
    }
}
