//! Turns a copy of a state into the state of a new cell, although the old cell may have gone further.

use std::sync::Arc;

use crate::apply::Moment;
use crate::cells::timeline::Timelines;
use crate::command::{Command, ExpireSession, Request};
use crate::names::history::History;
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::results::outcome::Refusal;
use crate::sessions::idempotency::Keys;
use crate::sessions::session::Identity;
use crate::state::State;

impl State {
    /// Makes this the state of a new cell, with a [`History`] of its own. Newer entries of the old cell may be lost,
    /// and other cells may have continued from it. Therefore
    ///
    /// - all sessions end, as if their clients had died: none of them can know which of its handles and locks
    ///   are lost;
    /// - its mounts are closed, because they may have been removed, and its mirrors are paused, because they would undo a restore;
    /// - the leases of the keyspace get new ids, so that their holders cannot renew them. Their keys stay for one
    ///   more time to live;
    /// - revisions, generations and all other counts continue at the time of day in microseconds, which no earlier
    ///   history has reached. If the clock is evidently behind, they continue far ahead of those in this state.
    ///
    /// `random` is not 0.
    ///
    /// # Errors
    /// If the state violates its invariants.
    #[doc(hidden)]
    pub fn begin_history(&mut self, random: u64, now_ms: u64) -> Result<(), Refusal> {
        self.continue_at(self.count_after(self.highest_count(), now_ms), random)
    }

    pub(crate) fn continue_at(&mut self, count: u64, random: u64) -> Result<(), Refusal> {
        let moment = Moment { time_ms: self.time_ms, term: self.highest_term };
        let sessions: Vec<SessionId> = self.sessions().map(|(session, _)| session).collect();
        for session in sessions {
            let command = Command::ExpireSession(ExpireSession { session, term: moment.term });
            self.apply(Request { identity: Identity::Anonymous, command }, moment, &mut Vec::new())?;
        }
        self.nonces = Keys::of_openings();
        self.timelines = Timelines::default();
        self.derive_embargoes();
        self.spares.clear();
        self.roster = Default::default();
        self.close_mounts();
        self.pause_mirrors();
        self.doubt_etcd_link();
        // The ends of the sessions have counted, too.
        let count = count.max(self.next_free_count());
        // Older rules allow an import only at the first revision.
        let moves = self.rules.has_history() || self.keyspace.store.revision > 1;
        let continued = self.keyspace.begin_new_cell(moves.then_some(count as i64), random, self.time_ms);
        continued.map_err(|error| Refusal::invalid(error.to_string()))?;
        self.count_keyspace();
        if let Some(table) = self.consul.take() {
            self.set_consul(Arc::new(Arc::unwrap_or_clone(table).continued_at(count)));
        }
        self.renumber(&Path::root(), count);
        self.sessions.opened = count;
        self.handles.opened = count;
        self.locks.tickets = count;
        self.continue_tree_at(&Path::root(), count);
        // Under older rules, the first leader names the history when it raises the version.
        if self.rules.has_history() {
            self.history = History { id: random, began_empty: false };
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::OpenNode;
    use crate::names::id::HandleId;
    use crate::names::sequencer::Sequencer;
    use crate::results::outcome::Answer;
    use crate::state::counts::COUNT_GAP;
    use crate::testing::*;

    const NOW_MS: u64 = 1_800_000_000_000;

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

        begun.begin_history(7, NOW_MS).unwrap();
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

    /// The old cell may have created it after the backup.
    #[test]
    fn a_new_node_has_generations_that_no_earlier_history_had() {
        let mut cell = Cell::newest();
        cell.state.begin_history(7, NOW_MS).unwrap();
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        cell.state = State::read_snapshot(&mut &bytes[..]).unwrap();
        assert_eq!(cell.state.history(), History { id: 7, began_empty: false });
        for (at, command) in [("/f", set("/f", "new")), ("/d", create_directories("/d"))] {
            let Ok(Answer::Written { generation, .. }) = cell.run(command) else { panic!("it is created") };
            assert_eq!(generation, cell.state.node(&path(at)).unwrap().content_generation);
        }
        assert!(cell.run(set_with("/f", "late", Some(1), false)).is_err());
        assert!(cell.state.node(&path("/f")).unwrap().lock_generation > 1_000_000_000);
    }

    #[test]
    fn counts_rise_from_restore_to_restore_whichever_backup_it_is() {
        let restored = |state: &State, now_ms| {
            let mut state = state.clone();
            state.begin_history(7, now_ms).unwrap();
            state.check_invariants().unwrap();
            state
        };
        let old = Cell::newest().state;
        let first = restored(&old, NOW_MS);
        let second = restored(&first, NOW_MS + 1_000);
        let third = restored(&old, NOW_MS + 2_000);
        assert!(first.revision() < second.revision() && second.revision() < third.revision());
        assert_eq!(third.keyspace().store().revision() as u64, third.revision());
        for wrong_ms in [0, NOW_MS - 1, u64::MAX] {
            assert_eq!(restored(&first, wrong_ms).revision(), first.revision() + COUNT_GAP, "{wrong_ms}");
        }
    }

    /// Guarantee M-3.
    #[test]
    fn a_successor_of_a_cell_that_knew_others_is_fenced() {
        let restored = |name: &str, version| {
            let mut cell = Cell::newest();
            cell.state.rules = crate::rules::Rules::of(version);
            let text = "self east 0\ncell west 9 w:1\n".into();
            crate::testing::execute(
                &mut cell.state,
                None,
                crate::command::map_change::WriteMap { text, if_generation: Some(0) },
            )
            .unwrap();
            cell.state.fence_as(name);
            cell.state.begin_history(7, NOW_MS).unwrap();
            let mut bytes = Vec::new();
            cell.state.write_snapshot(&mut bytes).unwrap();
            cell.state = State::read_snapshot(&mut &bytes[..]).unwrap();
            cell
        };
        assert!(!restored("trial", 6).state.is_fenced());
        for has_served in [false, true] {
            let mut cell = restored("east", 5);
            if has_served {
                cell.run(set("/f", "x")).unwrap();
            }
            cell.run(Command::RaiseVersion(crate::command::RaiseVersion { to: 6 })).unwrap();
            assert_eq!(cell.state.is_fenced(), !has_served);
        }
        let mut cell = restored("east", 6);
        cell.moment.time_ms += 3_600_000;
        let session = cell.open_session();
        assert!(cell.refused(set("/f", "x")).to_string().contains("bramah cell resume"));
        cell.by(session, open_node("/lock", Some(file()))).unwrap_err();
        cell.run(create_directory("/services")).unwrap();
        cell.state.lift_fence();
        cell.run(set("/f", "x")).unwrap();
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

        cell.state.begin_history(7, NOW_MS).unwrap();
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
