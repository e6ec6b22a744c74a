//! Detects that this replica cannot keep its state current, so that the fronts can send their clients elsewhere.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::replica::Replica;
use crate::storage::log::Space;

/// The interval between two checks. Time is counted in checks, so a pause of this process is not an outage.
const TICK: Duration = Duration::from_millis(250);

/// How long a problem must last to be an outage, and to be a lasting one, beyond the time for an election.
const BEGINS_AFTER: Duration = Duration::from_secs(1);
const LASTING_AFTER: Duration = Duration::from_secs(3);

/// An election takes this many round trips if a packet is lost. The limit keeps one bad link from hiding an outage.
const ROUND_TRIPS: u32 = 4;
const MAX_LINK_ALLOWANCE: Duration = Duration::from_secs(2);

/// A write that takes this long counts as a hung disk even if no entry is known to be missing: openraft learns of no
/// commits while it waits for a vote to be stored.
const HUNG_DISK: Duration = Duration::from_secs(3);

/// This replica has been unable to keep its state current for longer than an election takes. Its clients
/// should use another replica. It displays as a human-readable sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outage {
    /// What is wrong.
    pub cause: OutageCause,
    /// The outage has lasted for several seconds, so even clients that can wait should switch to another
    /// replica.
    pub is_lasting: bool,
}

/// Why a replica cannot keep its state current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OutageCause {
    /// It knows no leader.
    NoLeader,
    /// It has a leader, but cannot write the entries to its disk.
    Disk,
    /// It has a leader, but the committed entries do not arrive.
    MissingEntries,
    /// It has a leader, but is near its memory limit, and falls behind until it has written a snapshot.
    Memory,
}

impl Outage {
    /// Whether the replica has a leader but is not applying entries. In that case the rest of the cell is
    /// probably healthy.
    pub fn is_stall(&self) -> bool {
        self.cause != OutageCause::NoLeader
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self.cause {
            OutageCause::NoLeader => "this replica knows no leader",
            OutageCause::Disk => "this replica is not applying entries, because its disk is stalled or full",
            OutageCause::Memory => {
                "this replica is behind, because it is writing a snapshot near its memory limit"
            }
            OutageCause::MissingEntries => {
                "this replica is not applying entries, because it is waiting for them or for a snapshot from \
                 the leader"
            }
        })
    }
}

/// The result of one check.
#[derive(Clone, Copy, Debug, Default)]
struct Observation {
    has_leader: bool,
    elections: u64,
    applied: u64,
    /// Why entries that should be applied are not.
    obstacle: Option<OutageCause>,
}

/// How long each kind of problem has lasted without a break.
#[derive(Default)]
struct Detector {
    last: Observation,
    leaderless: Duration,
    stalled: Duration,
}

impl Detector {
    /// Takes an observation that was made `passed` after the previous one.
    fn note(&mut self, now: Observation, passed: Duration) {
        let last = std::mem::replace(&mut self.last, now);
        if now.has_leader || last.has_leader || now.elections != last.elections {
            self.leaderless = Duration::ZERO;
        } else {
            self.leaderless += passed;
        }
        // Slow progress does not help the clients of a replica that falls further behind.
        let progresses = now.applied != last.applied && now.obstacle != Some(OutageCause::Memory);
        if now.obstacle.is_none() || last.obstacle.is_none() || progresses {
            self.stalled = Duration::ZERO;
        } else if now.has_leader {
            self.stalled += passed;
        }
    }

    fn has_problem(&self) -> bool {
        !(self.leaderless.is_zero() && self.stalled.is_zero())
    }

    /// `allowance` is the time that an election or a retransmission may take.
    fn outage(&self, allowance: Duration) -> Option<Outage> {
        let outage = |cause, lasted: Duration| {
            let is_lasting = lasted >= LASTING_AFTER + allowance;
            (lasted >= BEGINS_AFTER + allowance).then_some(Outage { cause, is_lasting })
        };
        let leaderless = outage(OutageCause::NoLeader, self.leaderless);
        let stalled = self.last.obstacle.and_then(|cause| outage(cause, self.stalled));
        // On a tie, the last one wins.
        [stalled, leaderless].into_iter().flatten().max_by_key(|outage| outage.is_lasting)
    }
}

fn observe(replica: &Replica) -> Observation {
    let committed = replica.raft.metrics().borrow_watched().cluster_committed.map_or(0, |id| id.index);
    let applied = *replica.machine.applied_index().borrow();
    let disk_wait = replica.log.longest_wait();
    // A long entry delays all replicas alike, so moving would not help.
    let is_held_up =
        (committed > applied || disk_wait >= HUNG_DISK) && !replica.machine.long_entries().is_applying();
    // A leader holds writes back before it commits them, so it rarely falls behind.
    let pressure = &replica.machine.pressure;
    let falls_behind =
        pressure.has_waiting_entry() || (pressure.throttled_for().is_some() && !replica.leads());
    let obstacle = is_held_up.then(|| match () {
        () if disk_wait >= TICK || replica.log.space() != Space::Enough => OutageCause::Disk,
        () if falls_behind => OutageCause::Memory,
        () => OutageCause::MissingEntries,
    });
    let leadership = replica.leadership.borrow();
    Observation {
        has_leader: leadership.leader.is_some(),
        elections: leadership.elections,
        applied,
        obstacle,
    }
}

/// The time for an election on these links.
fn allowance(replica: &Replica) -> Duration {
    let round_trip = replica.network.links.all().iter().filter_map(|link| link.status().round_trip).max();
    replica.config.tuning.election_max
        + (round_trip.unwrap_or_default() * ROUND_TRIPS).min(MAX_LINK_ALLOWANCE)
}

/// Publishes the outage of this replica, for as long as it is polled.
pub(crate) async fn watch_outage(replica: Arc<Replica>, published: watch::Sender<Option<Outage>>) {
    let mut detector = Detector::default();
    let mut leadership = replica.leadership.clone();
    loop {
        let before = *published.borrow();
        let ends_by_progress = before.is_some_and(|outage| outage.cause != OutageCause::Memory);
        // The end of an outage is published at once, because the fronts refuse calls until then.
        let passed = tokio::select! {
            biased;
            Ok(()) = leadership.changed(), if before.is_some() => Duration::ZERO,
            Ok(()) = async { replica.machine.applied_index().changed().await }, if ends_by_progress => Duration::ZERO,
            () = sleep(TICK) => TICK,
        };
        detector.note(observe(&replica), passed);
        let outage = if detector.has_problem() { detector.outage(allowance(&replica)) } else { None };
        if outage != before {
            log_change(before, outage);
            published.send_replace(outage);
        }
    }
}

/// A missing leader is logged where its cause is known.
fn log_change(before: Option<Outage>, now: Option<Outage>) {
    match (before.filter(Outage::is_stall), now) {
        (None, Some(outage)) if outage.is_stall() => {
            tracing::warn!("{outage}; its clients are told to use another replica")
        }
        (Some(_), None) => tracing::info!("this replica is applying entries again"),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WELL: Observation = Observation { has_leader: true, elections: 1, applied: 7, obstacle: None };
    const LEADERLESS: Observation = Observation { has_leader: false, ..WELL };
    const BEHIND: Observation = Observation { obstacle: Some(OutageCause::MissingEntries), ..WELL };

    /// The cause of the outage, and whether it is lasting, after the same observation for this many ticks.
    fn after(detector: &mut Detector, ticks: u32, observation: Observation) -> Option<(OutageCause, bool)> {
        (0..ticks).for_each(|_| detector.note(observation, TICK));
        detector.outage(TICK).map(|outage| (outage.cause, outage.is_lasting))
    }

    #[test]
    fn an_election_is_no_outage_but_a_longer_time_without_a_leader_is() {
        let mut detector = Detector::default();
        for elections in 1..10 {
            assert_eq!(after(&mut detector, 5, Observation { elections, ..LEADERLESS }), None);
        }
        assert_eq!(after(&mut detector, 1, WELL), None);
        assert_eq!(after(&mut detector, 6, LEADERLESS), Some((OutageCause::NoLeader, false)));
        assert_eq!(after(&mut detector, 8, LEADERLESS), Some((OutageCause::NoLeader, true)));
        assert_eq!(after(&mut detector, 1, WELL), None);
    }

    #[test]
    fn a_replica_that_catches_up_is_not_stalled() {
        let mut detector = Detector::default();
        for applied in 10..100 {
            assert_eq!(after(&mut detector, 5, Observation { applied, ..BEHIND }), None);
        }
        assert_eq!(after(&mut detector, 100, WELL), None, "it is idle");
        assert_eq!(after(&mut detector, 6, BEHIND), Some((OutageCause::MissingEntries, false)));
        assert_eq!(after(&mut detector, 8, BEHIND), Some((OutageCause::MissingEntries, true)));
        assert_eq!(after(&mut detector, 1, Observation { applied: 8, ..BEHIND }), None);
    }

    #[test]
    fn a_replica_that_falls_behind_for_lack_of_memory_is_stalled() {
        let (mut detector, obstacle) = (Detector::default(), Some(OutageCause::Memory));
        let outages =
            [1, 2].map(|applied| after(&mut detector, 3, Observation { applied, obstacle, ..WELL }));
        assert_eq!(outages, [None, Some((OutageCause::Memory, false))]);
    }

    #[test]
    fn time_without_a_leader_neither_begins_nor_ends_a_stall() {
        let mut detector = Detector::default();
        let both = Observation { has_leader: false, ..BEHIND };
        assert_eq!(after(&mut detector, 100, both), Some((OutageCause::NoLeader, true)));
        assert_eq!(after(&mut detector, 1, BEHIND), None);
        assert_eq!(after(&mut detector, 100, BEHIND), Some((OutageCause::MissingEntries, true)));
        assert_eq!(after(&mut detector, 6, both), Some((OutageCause::MissingEntries, true)));
    }
}
