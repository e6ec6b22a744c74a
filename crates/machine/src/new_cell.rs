//! Turns a copy of a state into the state of a new cell, although the old cell may have gone further.

use std::sync::Arc;

use crate::{Command, ExpireSession, Identity, Moment, Refusal, Request, SessionId, State};

/// How far each count is moved ahead: further than it can have grown in the entries that are lost. Programs
/// that store numbers as floating point still represent sums of many of these exactly.
const COUNT_GAP: u64 = 10_000_000_000;

/// More changes than a cell can make in a millisecond.
const CHANGES_PER_MS: u64 = 100;

/// Ten years. A state that seems older comes from a machine with a wrong clock.
const MAX_LOST_MS: u64 = 10 * 365 * 24 * 3_600_000;

impl State {
    /// Makes this the state of a new cell. Newer entries of the old cell may be lost. Therefore
    ///
    /// - all sessions end, as if their clients had died: none of them can know which of its handles and locks
    ///   are lost;
    /// - all counts move ahead, so that no revision, generation, instance or sequencer of the old cell is
    ///   used again.
    ///
    /// # Errors
    /// If a session cannot be ended, which the invariants rule out.
    pub fn begin_new_cell(&mut self) -> Result<(), Refusal> {
        self.begin_new_cell_after(0)
    }

    /// The same for a state after which the old cell may have continued for this long, in milliseconds. The
    /// counts move further ahead for each of them.
    ///
    /// # Errors
    /// As [`State::begin_new_cell`].
    pub fn begin_new_cell_after(&mut self, lost_ms: u64) -> Result<(), Refusal> {
        let gap = COUNT_GAP + lost_ms.min(MAX_LOST_MS) * CHANGES_PER_MS;
        let moment = Moment { time_ms: self.time_ms, term: self.highest_term };
        let sessions: Vec<SessionId> = self.sessions().map(|(session, _)| session).collect();
        for session in sessions {
            let command = Command::ExpireSession(ExpireSession { session, term: moment.term });
            self.apply(Request { identity: Identity::Anonymous, command }, moment, &mut Vec::new())?;
        }
        self.keyspace.begin_new_cell(gap, self.time_ms);
        self.tree.quotas.keyspace_bytes = self.keyspace.bytes();
        let revisions = &mut self.tree.revisions.newest;
        for count in [
            revisions,
            &mut self.tree.instances,
            &mut self.sessions.opened,
            &mut self.handles.opened,
            &mut self.locks.tickets,
        ] {
            *count += gap;
        }
        let leapt = self.tree.nodes.iter().map(|(path, node)| {
            let mut node = (**node).clone();
            node.content_generation += gap;
            node.lock_generation += gap;
            node.acl_generation += gap;
            (path.clone(), Arc::new(node))
        });
        self.tree.nodes = leapt.collect();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::*;
    use crate::{Answer, HandleId, OpenNode, Sequencer};

    fn sequencer(cell: &Cell, session: SessionId, handle: HandleId) -> Sequencer {
        cell.state.sequencer_of(cell.state.handle(session, handle).unwrap()).expect("it holds the lock")
    }

    /// Whoever was told something by the old cell is not told the same of something else by the new one.
    #[test]
    fn nothing_that_was_told_is_told_again() {
        let mut cell = Cell::with(&["/d"]);
        cell.run(set("/d/f", "old")).unwrap();
        cell.run(increment("/hits", 7)).unwrap();
        let mut begun = cell.state.clone();
        // What is lost with the others.
        let session = cell.open_session();
        let handle = cell.open(session, "/d/f");
        cell.acquire(session, handle).unwrap();
        let lost = sequencer(&cell, session, handle);
        let Ok(Answer::Written { generation, revision, .. }) = cell.run(set("/d/f", "lost")) else {
            panic!("it is written")
        };

        begun.begin_new_cell().unwrap();
        begun.check_invariants().unwrap();
        cell.state = begun;
        assert_eq!(cell.value("/hits"), 7);
        assert_eq!(cell.state.get_contents(&path("/d/f")).unwrap().contents, "old");
        assert!(cell.state.revision() > revision);
        assert!(cell.run(set_with("/d/f", "late", Some(generation), false)).is_err());
        let next = cell.open_session();
        assert!(next > session);
        let handle = cell.open(next, "/d/f");
        cell.acquire(next, handle).unwrap();
        let held = sequencer(&cell, next, handle);
        assert!(held.generation > lost.generation);
        cell.state.check_sequencer(&held).unwrap();
        cell.state.check_sequencer(&lost).unwrap_err();
    }

    /// The old cell can go further in a week than in the moment before its disks were lost.
    #[test]
    fn counts_move_further_for_an_older_state() {
        let cell = Cell::with(&["/d"]);
        let week_ms = 7 * 24 * 3_600_000;
        let begun = |lost_ms| {
            let mut state = cell.state.clone();
            state.begin_new_cell_after(lost_ms).unwrap();
            state.check_invariants().unwrap();
            state.revision()
        };
        assert_eq!(begun(0), cell.state.revision() + COUNT_GAP);
        assert!(begun(week_ms) > begun(0) + 50 * week_ms);
        assert_eq!(begun(u64::MAX), begun(MAX_LOST_MS));
    }

    /// Sessions end with all that is theirs, and a lock whose holder had asked for a delay stays blocked for it.
    #[test]
    fn sessions_end_and_locks_are_delayed() {
        let mut cell = Cell::new();
        let (first, second) = (cell.open_session(), cell.open_session());
        cell.open_ephemeral(first, "/gone");
        let Command::OpenNode(open) = open_node("/lock", Some(file())) else { panic!("it opens") };
        let held = opened(cell.by(first, Command::OpenNode(OpenNode { lock_delay_ms: 10_000, ..open })));
        cell.acquire(first, held).unwrap();
        let waiting = cell.open(second, "/lock");
        cell.acquire(second, waiting).unwrap();

        cell.state.begin_new_cell().unwrap();
        cell.state.check_invariants().unwrap();
        assert_eq!(cell.state.session_count(), 0);
        assert!(cell.state.node(&path("/gone")).is_none());
        let next = cell.open_session();
        let handle = cell.open(next, "/lock");
        assert!(cell.try_acquire(next, handle).is_err());
        cell.moment.time_ms += 10_000;
        cell.try_acquire(next, handle).unwrap();
    }
}
