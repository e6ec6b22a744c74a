//! Notes a start of all replicas, for clients that cannot name a [timeline](crate::timeline) (guarantee E-3), and for
//! the holders of locks that a rollback has undone (guarantee M-5).

use super::State;
use crate::planted::{self, Bug};
use crate::timeline::{BeginTimeline, Progress, Restart};
use crate::{MAX_LEASE_MS, MAX_LOCK_DELAY_MS, SessionId};

/// A new leader starts a lease again, once (guarantee S-10).
const RECENT_MS: u32 = 2 * MAX_LEASE_MS;
const _: () = assert!(RECENT_MS >= MAX_LEASE_MS + MAX_LOCK_DELAY_MS, "a forgotten lock must be over by then");

impl State {
    pub(crate) fn begin_timeline(&mut self, begin: BeginTimeline) {
        let revision = self.revision();
        if begin.after_restart && !self.timelines.contains(begin.id) {
            self.await_holders();
            self.doubt_fence_of_etcd();
            self.timelines.restart = Some(Restart {
                revision: self.recent_restart().map_or(revision, |earlier| earlier.revision),
                newest_session: self.sessions.opened,
                until_ms: self.time_ms.saturating_add(RECENT_MS.into()),
                is_rollback: self.rollback_delay().is_some(),
            });
        }
        self.timelines.begin(begin.id, [revision, self.keyspace.store().revision().unsigned_abs()]);
    }

    pub(crate) fn recent_restart(&self) -> Option<Restart> {
        self.timelines.restart.filter(|restart| self.time_ms < restart.until_ms)
    }

    /// How far the cell has come.
    #[doc(hidden)]
    pub fn progress(&self) -> Progress {
        let (timeline, key_revision) =
            (self.timelines.current(), self.keyspace.store().revision().unsigned_abs());
        let (history, lock_ttl) = (self.history.id, self.longest_lock_ttl());
        Progress { history, timeline, revision: self.revision(), key_revision, lock_ttl }
    }

    /// Whether this history once came further. Before the first entry after a restart, the old timeline has no end yet.
    pub(crate) fn has_lost(&self, seen: Progress) -> bool {
        let now = self.progress();
        // A copy of etcd that an operator has discarded is no loss.
        let is_emptied = self.move_phase().is_some_and(|phase| phase.is_emptied());
        seen.history == now.history
            && (seen.revision > now.revision
                || (seen.key_revision > now.key_revision && !is_emptied)
                || self.timelines.have_lost(seen.timeline, seen.revision)
                || self.timelines.have_lost_keys(seen.timeline, seen.key_revision))
    }

    pub(crate) fn note_rollback(&mut self) {
        let Some(restart) =
            self.timelines.restart.as_mut().filter(|_| !planted::is(Bug::RollbackGrantsLocks))
        else {
            return;
        };
        restart.is_rollback = true;
        let since_ms = restart.until_ms.saturating_sub(RECENT_MS.into());
        self.await_leases(bytes::Bytes::new(), since_ms);
    }

    /// The cell time until which no lock is granted, because the cell was rolled back.
    #[doc(hidden)]
    pub fn rollback_delay(&self) -> Option<u64> {
        self.recent_restart().filter(|restart| restart.is_rollback).map(|restart| restart.until_ms)
    }

    /// Whether a client that names no timeline may have seen this revision before a rollback.
    #[doc(hidden)]
    pub fn may_have_lost(&self, session: SessionId, revision: u64) -> bool {
        self.recent_restart()
            .is_some_and(|restart| session.0 <= restart.newest_session && revision > restart.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_from_before_a_restart_may_have_lost_later_revisions_until_their_leases_are_over() {
        let mut state = State::default();
        let mut begin = |id, after_restart, revision, time_ms| {
            (state.tree.revisions.newest, state.time_ms) = (revision, time_ms);
            state.sessions.opened = id;
            state.begin_timeline(BeginTimeline { id, after_restart });
            [(2, 10), (2, 11), (3, 11)].map(|(session, seen)| state.may_have_lost(SessionId(session), seen))
        };
        assert_eq!(begin(1, false, 5, 0), [false; 3]);
        assert_eq!(begin(2, true, 10, 1), [false, true, false]);
        assert_eq!(begin(3, true, 20, 2), [false, true, true], "the first restart still counts");
        assert_eq!(begin(4, false, 30, 120_002), [false; 3]);
    }
}
