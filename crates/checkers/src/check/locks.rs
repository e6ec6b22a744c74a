//! Checks locks: an exclusive lock has one holder, holders know how long they hold it, the queue is served in
//! order, and the lock of a dead holder is kept for its lock-delay (guarantees L-1 to L-5; Chubby §2.4).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Report;
use crate::history::Seconds;

/// How long a client relied on a lock. All records use the same clock, in nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The lock.
    pub lock: Arc<str>,
    /// A name for messages.
    pub who: String,
    /// The instance of the node and the lock generation, from the sequencer.
    pub sequencer: (u64, u64),
    /// Whether it shared the lock.
    pub shared: bool,
    /// When it learned that it holds the lock.
    pub from: u64,
    /// When it stopped relying on it: before it asked to release the lock, or when its status was no longer
    /// certain.
    pub until: u64,
}

/// The holders and the queue of a lock at one time, in the state of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    /// A number for messages.
    pub replica: u64,
    /// The last applied entry.
    pub applied: u64,
    /// The lock, and the instance of its node.
    pub lock: (Arc<str>, u64),
    /// The session and handle of each holder.
    pub holders: Vec<(u64, u64)>,
    /// The same for each waiting handle, with its number in the queue, in the order in which they are served.
    pub waiters: Vec<(u64, u64, u64)>,
}

/// When the session of a holder died, and when the lock was next acquired. The clock is that of [`Hold`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delay {
    /// The lock.
    pub lock: Arc<str>,
    /// The latest time at which the session died.
    pub died: u64,
    /// The earliest time at which the lock was next acquired.
    pub next: u64,
    /// The lock-delay in nanoseconds.
    pub delay: u64,
}

/// Checks how clients relied on locks: no conflicting holders at the same time, and no sequencer twice.
pub fn check_holds(holds: &[Hold]) -> Report {
    let mut report = Report::new("locks are exclusive or shared");
    report.checked = holds.len() as u64;
    let mut of_lock: BTreeMap<&str, Vec<&Hold>> = BTreeMap::new();
    for hold in holds {
        of_lock.entry(&hold.lock).or_default().push(hold);
    }
    for holds in of_lock.values_mut() {
        holds.sort_by_key(|hold| hold.from);
        check_overlaps(holds, &mut report);
        check_sequencers(holds, &mut report);
    }
    report
}

/// Sorted by their beginnings: each is compared with the longest one so far of those that share, and of those
/// that do not.
fn check_overlaps(holds: &[&Hold], report: &mut Report) {
    let mut alone: Option<&Hold> = None;
    let mut sharing: Option<&Hold> = None;
    for &hold in holds {
        let others = if hold.shared { [alone, None] } else { [alone, sharing] };
        for other in others.into_iter().flatten().filter(|other| other.until > hold.from) {
            report.anomaly(|| {
                format!("{} held {} while {} held it", described(hold), hold.lock, described(other))
            });
        }
        let longest = if hold.shared { &mut sharing } else { &mut alone };
        if longest.is_none_or(|longest| longest.until < hold.until) {
            *longest = Some(hold);
        }
    }
}

fn check_sequencers(holds: &[&Hold], report: &mut Report) {
    let mut known: BTreeMap<(u64, u64), &Hold> = BTreeMap::new();
    for &hold in holds {
        let other = *known.entry(hold.sequencer).or_insert(hold);
        let both_share = other.shared && hold.shared;
        if !both_share && !std::ptr::eq(other, hold) {
            report.anomaly(|| {
                format!(
                    "{} and {} had the same sequencer of {}",
                    described(other),
                    described(hold),
                    hold.lock
                )
            });
        }
    }
}

fn described(hold: &Hold) -> String {
    let mode = if hold.shared { "shared" } else { "alone" };
    let (instance, generation) = hold.sequencer;
    let from = Seconds(hold.from);
    let until = Seconds(hold.until);
    format!("{} ({mode}, {instance}.{generation}, {from} s to {until} s)", hold.who)
}

/// Checks queues: if a handle acquired a lock after waiting, no handle that came before it is still waiting.
/// The samples of each replica must be in the order in which they were taken.
pub fn check_queues(samples: &[Sample]) -> Report {
    let mut report = Report::new("locks are given to the first in the queue");
    let mut before: BTreeMap<(u64, &str, u64), &Sample> = BTreeMap::new();
    for sample in samples {
        report.checked += 1;
        let key = (sample.replica, &*sample.lock.0, sample.lock.1);
        if let Some(earlier) = before.insert(key, sample)
            && earlier.applied <= sample.applied
        {
            check_turn(earlier, sample, &mut report);
        }
    }
    report
}

fn check_turn(before: &Sample, now: &Sample, report: &mut Report) {
    let still: BTreeSet<u64> = now.waiters.iter().map(|(_, _, ticket)| *ticket).collect();
    let passed_by = before.waiters.iter().find(|(_, _, ticket)| still.contains(ticket));
    let Some((session, handle, ticket)) = passed_by else { return };
    let given = |&&(session, handle, later): &&(u64, u64, u64)| {
        later > *ticket && now.holders.contains(&(session, handle)) && !still.contains(&later)
    };
    if let Some((other_session, other_handle, _)) = before.waiters.iter().find(given) {
        report.anomaly(|| {
            format!(
                "handle {other_handle} of session {other_session} got {} before handle {handle} of session {session}, which was first (replica {}, entry {})",
                now.lock.0, now.replica, now.applied
            )
        });
    }
}

/// Checks lock-delays. The clock of the cell may have another rate than that of the checker, and both times
/// were observed late, so only half of the delay is required.
pub fn check_delays(delays: &[Delay]) -> Report {
    let mut report = Report::new("the lock of a dead holder is kept for its lock-delay");
    for delay in delays {
        report.checked += 1;
        let passed = delay.next.saturating_sub(delay.died);
        if passed < delay.delay / 2 {
            report.anomaly(|| {
                format!(
                    "{} was given away {} s after the session of its holder died, despite a lock-delay of {} s",
                    delay.lock,
                    Seconds(passed),
                    Seconds(delay.delay)
                )
            });
        }
    }
    report
}
