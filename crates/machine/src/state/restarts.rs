//! Notes a start of all replicas, for clients that cannot name a [timeline](crate::cells::timeline) (guarantee E-3), and for
//! the cells and the etcd that may have taken over meanwhile (guarantees M-4, V-7).

use super::State;
use crate::cells::embargoes::RESTART_WAIT_MS;
use crate::cells::timeline::{BeginTimeline, RECENT_MS, Restart};
use crate::names::id::SessionId;
use crate::planted::{self, Bug};

impl State {
    pub(crate) fn begin_timeline(&mut self, begin: BeginTimeline) {
        let revision = self.revision();
        if begin.after_restart && !self.timelines.contains(begin.id) {
            let wait_ms = if planted::is(Bug::RestartWaitsLong) { RECENT_MS } else { RESTART_WAIT_MS };
            self.await_holders(self.time_ms.saturating_add(wait_ms));
            self.doubt_fence_of_etcd();
            self.timelines.restart = Some(Restart {
                revision: self.recent_restart().map_or(revision, |earlier| earlier.revision),
                newest_session: self.sessions.opened,
                until_ms: self.time_ms.saturating_add(RECENT_MS),
                is_rollback: self.rollback_delay().is_some(),
            });
            self.derive_embargoes();
        }
        self.timelines.begin(begin.id, [revision, self.keyspace.store().revision().unsigned_abs()]);
    }

    pub(crate) fn recent_restart(&self) -> Option<Restart> {
        self.timelines.restart.filter(|restart| self.time_ms < restart.until_ms)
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
