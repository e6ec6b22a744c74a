//! Using handles (guarantees H-3, H-6, L-4), and the limits on their number.

use super::State;
use crate::names::id::{HandleId, SessionId};
use crate::names::principal::Right;
use crate::results::outcome::Refusal;
use crate::sessions::handle::{HANDLE_LIMIT, Handle, MAX_HANDLES_PER_SESSION, NAME_LIMIT};
use crate::tree::node::Node;

/// The owner with which a handle was opened; empty if it has none.
pub fn owner_of(state: &State, session: SessionId, id: HandleId) -> &str {
    state.handles.owners.get(&(session, id)).map_or("", |owner| owner)
}

impl State {
    /// A handle of a session, if it is open.
    pub fn handle(&self, session: SessionId, id: HandleId) -> Option<&Handle> {
        self.handles.table.get(&(session, id)).map(|handle| &**handle)
    }

    /// The handles of a session, oldest first.
    pub fn handles_of(&self, session: SessionId) -> impl Iterator<Item = (HandleId, &Handle)> {
        self.handles.of(session).map(|(id, handle)| (id, &**handle))
    }

    /// The number of open handles.
    pub fn handle_count(&self) -> usize {
        self.handles.table.len()
    }

    /// The number of handles that wait for a lock.
    pub fn waiter_count(&self) -> usize {
        self.handles.waiting
    }

    /// A handle with its node, if it may be used for this now (guarantees H-3, H-6, L-4).
    pub fn through_handle(
        &self,
        session: SessionId,
        id: HandleId,
        right: Right,
    ) -> Result<(&Handle, &Node), Refusal> {
        let (handle, node) = self.usable_handle(session, id)?;
        if !handle.mode.has(right) {
            return Err(Refusal::HandleLacksRight { path: handle.path.clone(), right });
        }
        Ok((handle, node))
    }

    /// A handle with its node, if it may be used at all now.
    pub(crate) fn usable_handle(
        &self,
        session: SessionId,
        id: HandleId,
    ) -> Result<(&Handle, &Node), Refusal> {
        if self.session(session).is_none() {
            return Err(Refusal::SessionExpired { session });
        }
        let handle = self.handles.find(session, id)?;
        let node = self.check_alive(handle, id)?;
        if let Some(sequencer) = &handle.sequencer {
            self.check_sequencer(sequencer)?;
        }
        Ok((handle, node))
    }

    /// The node that a handle was opened on, if it still exists (guarantee H-3).
    pub(crate) fn check_alive(&self, handle: &Handle, id: HandleId) -> Result<&Node, Refusal> {
        let node = self.node(&handle.path).filter(|node| node.instance == handle.instance);
        node.ok_or_else(|| Refusal::NodeDeleted { path: handle.path.clone(), handle: id })
    }

    /// Refuses another handle if this session has too many, or all sessions together have.
    pub(crate) fn check_room_for_handle(&self, session: SessionId) -> Result<(), Refusal> {
        let mine = self.session(session).ok_or(Refusal::SessionExpired { session })?.handles;
        if mine >= MAX_HANDLES_PER_SESSION {
            return Err(Refusal::TooManyHandles { handles: mine, whose: Some(session) });
        }
        self.check_room_for_names(session)?;
        let all = self.handle_count() as u64;
        let own = if self.rules.reserves_shares() { mine } else { u64::MAX };
        if !HANDLE_LIMIT.admits(own, all)
            || (self.is_crowded() && mine >= crate::sessions::handle::HANDLES_SHARE)
        {
            return Err(Refusal::TooManyHandles { handles: all, whose: None });
        }
        Ok(())
    }

    /// Refuses another name if those in the handles of this session take too much memory already.
    pub(crate) fn check_room_for_names(&self, session: SessionId) -> Result<(), Refusal> {
        let found = self.session(session).ok_or(Refusal::SessionExpired { session })?;
        if self.is_overcrowded() {
            return Err(Refusal::TooManyHandles { handles: self.handle_count() as u64, whose: None });
        }
        if !self.rules.limits_names_of_handles() || NAME_LIMIT.admits(found.names, self.sessions.names) {
            return Ok(());
        }
        Err(Refusal::TooManyHandles { handles: found.handles, whose: Some(session) })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::command::{CloseHandles, Command, EndSession};
    use crate::sessions::handle::MAX_HANDLES;
    use crate::testing::*;

    fn close(handles: Vec<HandleId>) -> Command {
        Command::CloseHandles(CloseHandles { handles })
    }

    /// Handles are bounded, a session's and all together; closing one makes room.
    #[test]
    fn bounds_the_handles() {
        let mut cell = Cell::with(&["/d"]);
        let (mine, other) = (cell.open_session(), cell.open_session());
        let first = cell.open(mine, "/d");
        let copy = Arc::clone(cell.state.handles.find(mine, first).unwrap());
        // By hand, and without the check of all of them after each command.
        let fill = |cell: &mut Cell, session, most: u64| {
            let more = (10..).take(most as usize - 1).map(|id| ((session, HandleId(id)), Arc::clone(&copy)));
            cell.state.handles.table.extend(more);
        };
        let apply = |cell: &mut Cell, session, command| {
            let number = cell.state.session(session).map_or(1, |it| it.highest.max(it.confirmed) + 1);
            let request =
                crate::command::Request { identity: numbered(session, number, number - 1), command };
            cell.state.apply(request, cell.moment, &mut cell.events)
        };
        fill(&mut cell, mine, MAX_HANDLES_PER_SESSION);
        cell.state.sessions.count_handles(mine, MAX_HANDLES_PER_SESSION as i64 - 1, 0);
        let refusal = Refusal::TooManyHandles { handles: MAX_HANDLES_PER_SESSION, whose: Some(mine) };
        assert_eq!(apply(&mut cell, mine, open_node("/d", None)), Err(refusal));
        apply(&mut cell, mine, close(vec![first])).unwrap();
        apply(&mut cell, mine, open_node("/d", None)).unwrap();
        let others = MAX_HANDLES as u64 - MAX_HANDLES_PER_SESSION + 1;
        fill(&mut cell, SessionId(1_000), others);
        let refusal = Refusal::TooManyHandles { handles: MAX_HANDLES as u64, whose: None };
        assert_eq!(apply(&mut cell, other, open_node("/d", None)), Err(refusal));
        apply(&mut cell, mine, close(vec![HandleId(10)])).unwrap();
        apply(&mut cell, other, open_node("/d", None)).unwrap();
        cell.state.rules = crate::rules::Rules::of(2);
        assert!(apply(&mut cell, mine, open_node("/d", None)).is_err());
        apply(&mut cell, other, open_node("/d", None)).expect("a few are there for each");
    }

    /// The names that handles keep are bounded in bytes, and take no memory of their own while their nodes are there.
    #[test]
    fn bounds_the_names_in_handles() {
        let mut cell = Cell::newest();
        let session = cell.open_session();
        let long = format!("/{}", "x".repeat(255)).repeat(15);
        cell.run(create_directories(&long)).unwrap();
        let first = cell.open(session, &long);
        let kept = cell.state.handle(session, first).unwrap().path.as_str().as_ptr();
        let (own, _) = cell.state.tree.nodes.get_key_value(&path(&long)).unwrap();
        assert_eq!(kept, own.as_str().as_ptr());
        let open = |cell: &mut Cell| {
            let number = cell.state.session(session).unwrap().highest + 1;
            let request = crate::command::Request {
                identity: numbered(session, number, number - 1),
                command: open_node(&long, None),
            };
            cell.state.apply(request, cell.moment, &mut cell.events)
        };
        // As if others had all of it.
        cell.state.sessions.names += crate::sessions::handle::MAX_HANDLE_NAMES_BYTES;
        opened(open(&mut cell));
        let refusal = Refusal::TooManyHandles { handles: 2, whose: Some(session) };
        assert_eq!(open(&mut cell), Err(refusal));
        cell.state.sessions.names -= crate::sessions::handle::MAX_HANDLE_NAMES_BYTES;
        opened(open(&mut cell));
        cell.state.check_invariants().unwrap();
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        assert_eq!(State::read_snapshot(&mut &bytes[..]).unwrap().sessions.names, 3 * long.len() as u64);
        cell.run(Command::EndSession(EndSession { session })).unwrap();
        assert_eq!(cell.state.sessions.names, 0);
    }
}
