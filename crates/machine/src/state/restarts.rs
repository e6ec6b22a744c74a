//! Tells of a recent start of all replicas, which may have been a rollback (guarantees E-3, M-4).

use super::State;
use crate::cells::timeline::Restart;
use crate::names::id::SessionId;

impl State {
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
    use crate::command::BeginTimeline;

    #[test]
    fn sessions_from_before_a_restart_may_have_lost_later_revisions_until_their_leases_are_over() {
        let mut state = State::default();
        let mut begin = |id, after_restart, revision, time_ms| {
            (state.tree.revisions.newest, state.time_ms) = (revision, time_ms);
            state.sessions.opened = id;
            crate::testing::execute(&mut state, None, BeginTimeline { id, after_restart }).unwrap();
            [(2, 10), (2, 11), (3, 11)].map(|(session, seen)| state.may_have_lost(SessionId(session), seen))
        };
        assert_eq!(begin(1, false, 5, 0), [false; 3]);
        assert_eq!(begin(2, true, 10, 1), [false, true, false]);
        assert_eq!(begin(3, true, 20, 2), [false, true, true], "the first restart still counts");
        assert_eq!(begin(4, false, 30, 120_002), [false; 3]);
    }
}
