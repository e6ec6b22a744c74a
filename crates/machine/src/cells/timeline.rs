//! Tells whether a revision that a client has seen is part of the cell's past (guarantee E-3).
//!
//! A cell whose disks were wiped or rolled back reaches the same revisions again, with other changes. But that restarts
//! all replicas, and each process gives a random id to the *timeline* that begins with its first entry as the leader.

use imbl::Vector;
use serde::{Deserialize, Serialize};

/// How many timelines the state remembers. A client that last saw an earlier one gets a gap.
pub(crate) const MAX_TIMELINES: usize = 256;

/// For how long a restart is recent. A new leader starts a lease again, once (guarantee S-10).
pub(crate) const RECENT_MS: u64 = 2 * crate::limits::MAX_LEASE_MS as u64;

/// The last start of all replicas, which may have been a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restart {
    pub(crate) revision: u64,
    pub(crate) newest_session: u64,
    /// By then, each of those sessions has resumed its watches or has expired.
    pub(crate) until_ms: u64,
    /// Under cell version 6, another cell has shown that it was one.
    pub(crate) is_rollback: bool,
}

impl Restart {
    pub(crate) fn began_ms(self) -> u64 {
        self.until_ms.saturating_sub(RECENT_MS)
    }
}

/// How far a cell has come. Under cell version 6, other cells kept this for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct Progress {
    /// The id of the history.
    pub history: u64,
    /// The id of the timeline.
    pub timeline: u64,
    /// The revision of the tree, which each grant of a lock raises.
    pub revision: u64,
    /// The revision of the keyspace.
    pub key_revision: u64,
    /// The longest time to live that a lock of etcd has had, in seconds.
    pub lock_ttl: i64,
}

/// The timelines that led to a state.
#[derive(Clone, Debug, Default)]
pub struct Timelines {
    /// The id of each timeline, and the revisions of the tree and the keyspace after which it began. The oldest comes first.
    pub(crate) begun: Vector<(u64, [u64; 2])>,
    pub(crate) restart: Option<Restart>,
}

impl Timelines {
    /// The id of the newest timeline, or 0.
    pub fn current(&self) -> u64 {
        self.begun.last().map_or(0, |(id, _)| *id)
    }

    /// Whether the state remembers this timeline.
    pub fn contains(&self, id: u64) -> bool {
        self.begun.iter().rev().any(|(known, _)| *known == id)
    }

    /// Whether the cell has lost a revision that it had reached in this timeline, although it may have passed that number
    /// again. The timeline 0 proves nothing.
    pub fn have_lost(&self, id: u64, revision: u64) -> bool {
        self.end_before(id, |[tree, _]| tree < revision)
    }

    /// The same for a revision of the keyspace.
    pub(crate) fn have_lost_keys(&self, id: u64, revision: u64) -> bool {
        self.end_before(id, |[_, keyspace]| keyspace < revision)
    }

    fn end_before(&self, id: u64, is_early: impl Fn([u64; 2]) -> bool) -> bool {
        let mut since = self.begun.iter().skip_while(|(known, _)| *known != id);
        id != 0 && (since.next().is_none() || since.next().is_some_and(|(_, end)| is_early(*end)))
    }

    pub(crate) fn begin(&mut self, id: u64, revisions: [u64; 2]) {
        if !self.contains(id) {
            self.begun.push_back((id, revisions));
        }
        if self.begun.len() > MAX_TIMELINES {
            self.begun.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_is_lost_if_its_timeline_ended_before_it_or_is_unknown() {
        let mut timelines = Timelines::default();
        [(7, 0), (8, 10), (7, 15), (9, 20)]
            .into_iter()
            .for_each(|(id, after)| timelines.begin(id, [after, 0]));
        assert_eq!(timelines.current(), 9);
        let lost = [(7, 10), (7, 11), (8, 20), (8, 21), (9, 99), (5, 1), (0, 99)];
        let lost = lost.map(|(id, revision)| timelines.have_lost(id, revision));
        assert_eq!(lost, [false, true, false, true, false, true, false]);
        (100..).take(MAX_TIMELINES - 1).for_each(|id| timelines.begin(id, [30, 0]));
        assert_eq!([8, 9].map(|id| timelines.have_lost(id, 1)), [true, false], "the oldest are forgotten");
    }
}
