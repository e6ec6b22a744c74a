//! What an opening does besides what the released [`OpenNode`] can say (guarantees L-12, N-4).

use std::sync::Arc;

use crate::command::Acquire;
use crate::command::OpenNode;
use crate::command::definition::{Context, Definition};
use crate::command::metering::{check_work, metered};
use crate::names::path::Path;
use crate::names::principal::Principal;
use crate::results::outcome::Answer;
use crate::results::outcome::Refusal;
use crate::results::reply::{Opened, Reply};
use crate::results::response::Response;
use crate::sessions::handle::{MAX_OWNER_BYTES, MAX_PERMITS};
use crate::sessions::lock::HandleKey;
use crate::sessions::open_option::OpenOption;
use crate::state::State;
use crate::state::counts::has_moved;

impl OpenNode {
    /// Opens a handle, and does what the options say.
    pub(super) fn open_with_options(mut self, mut context: Context<'_>) -> Response {
        let Context { caller, options, .. } = context;
        options.iter().try_for_each(|option| option.check(context.state, &self, &caller.principal))?;
        let mut acquire = options.iter().find_map(OpenOption::acquires);
        if let Some(shared) = self.acquires().filter(|_| context.state.rules.opens_with_lock()) {
            acquire = Some(shared);
            self.within = None;
        }
        let has_moved = has_moved(context.state, &self.path);
        let first_new = context.state.tree.instances + 1;

        let makes_parents = self.create.as_ref().is_some_and(|creation| creation.parents);
        check_work(context.state, makes_parents.then_some(&self.path))?;
        let reply = metered(context.part(), |Context { state, events, .. }| {
            Ok(self.open_handle(state, caller.session()?, events)?.into())
        })?;
        let Reply::Plain(Answer::NodeOpened { handle, instance, created }) = reply else { return Ok(reply) };
        let session = caller.session()?;
        options.iter().for_each(|option| option.apply(context.state, (session, handle), first_new));
        // The client learns why it cannot have the lock when it asks for it again.
        let acquired =
            acquire.and_then(|shared| match (Acquire { handle, shared, wait: false }).apply(context) {
                Ok(Reply::Plain(Answer::LockAcquired { generation, shared })) => Some((generation, shared)),
                _ => None,
            });
        Ok(Reply::Opened(Opened { handle, instance, created, acquired, has_moved }))
    }
}

impl OpenOption {
    fn check(&self, state: &State, open: &OpenNode, principal: &Principal) -> Result<(), Refusal> {
        let why = match self {
            OpenOption::Owner(owner) if owner.len() > MAX_OWNER_BYTES => {
                format!("the owner of a lock can have at most {MAX_OWNER_BYTES} bytes")
            }
            OpenOption::Permits(permits) if permits.get() > MAX_PERMITS => {
                format!("a semaphore can have 1 to {MAX_PERMITS} permits, not {permits}")
            }
            OpenOption::Permits(_) if !open.mode.write => {
                "a handle with permits needs the mode `write`".to_owned()
            }
            OpenOption::Permits(permits) => {
                let present = state.node(&open.path).and_then(|node| state.handles.permits_of(node.instance));
                let Some(other) = present.filter(|present| present != permits) else { return Ok(()) };
                state.permissions_of_command(principal).permit_opening(open)?;
                format!(
                    "clients are using {} with {other} permits, not {permits}: use the same number",
                    open.path
                )
            }
            OpenOption::Acquire { .. } | OpenOption::EphemeralParents | OpenOption::Owner(_) => return Ok(()),
        };
        Err(Refusal::invalid(why))
    }

    /// Applies it to a new handle. The nodes that the opening has created have instances from `first_new` on.
    fn apply(&self, state: &mut State, who: HandleKey, first_new: u64) {
        let Some(handle) = state.handles.table.get(&who).map(Arc::clone) else { return };
        match self {
            OpenOption::EphemeralParents
                if state.node(&handle.path).is_some_and(|node| node.ephemeral.is_some()) =>
            {
                let created = handle.instance.saturating_sub(first_new) as usize;
                for parent in std::iter::successors(handle.path.parent(), Path::parent).take(created) {
                    if let Some(node) = state.tree.node_mut(&parent) {
                        node.ephemeral = Some(0);
                    }
                }
            }
            OpenOption::Permits(permits) => {
                state.handles.permits.insert((handle.instance, who), *permits);
            }
            OpenOption::Owner(owner) => drop(state.handles.owners.insert(who, Arc::clone(owner))),
            OpenOption::Acquire { .. } | OpenOption::EphemeralParents => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::command::{Command, Creation, Request};
    use crate::encoding::batch::{BatchBuilder, LogEntry};
    use crate::encoding::conditions::Conditions;
    use crate::names::id::{HandleId, SessionId};
    use crate::results::reply::Reply;
    use crate::sessions::handle::Mode;
    use crate::state::{free_permit, owner_of};
    use crate::testing::{Cell, file, numbered, path};

    /// Opens an ephemeral file by way of an encoded entry, and continues with a snapshot of the state.
    fn open(cell: &mut Cell, session: SessionId, name: &str, option: OpenOption) -> Option<HandleId> {
        let (mode, create) =
            (Mode { write: true, ..Mode::default() }, Creation { ephemeral: true, parents: true, ..file() });
        let open = OpenNode { path: path(name), mode, create: Some(create), lock_delay_ms: 0, within: None };
        let number = cell.state.session(session).unwrap().highest + 1;
        let request =
            Request { identity: numbered(session, number, number - 1), command: Command::OpenNode(open) };
        let conditions =
            Conditions { opening: vec![OpenOption::Acquire { shared: true }, option], ..Conditions::NONE };
        let (mut batch, mut snapshot) = (BatchBuilder::new(), Vec::new());
        batch.push_encoded(&request.encode_with(&conditions).unwrap()).unwrap();
        let entry = LogEntry::decode(&batch.finish(cell.moment.time_ms)).unwrap();
        let mut responses = crate::apply::apply(&mut cell.state, entry, 1, &mut Default::default());
        cell.state.write_snapshot(&mut snapshot).unwrap();
        cell.state = State::read_snapshot(&mut &snapshot[..]).unwrap();
        if let Ok(Reply::Opened(opened)) = responses.remove(0) { Some(opened.handle) } else { None }
    }

    #[test]
    fn permits_limit_all_who_share_a_lock_while_a_handle_has_them() {
        let mut cell = Cell::newest();
        let (new, old) = (cell.open_session(), cell.open_session());
        let mut with =
            |permits| open(&mut cell, new, "/s", OpenOption::Permits(NonZeroU32::new(permits).unwrap()));
        let [None, Some(first), Some(second), None] = [MAX_PERMITS + 1, 2, 2, 3].map(&mut with) else {
            panic!()
        };
        assert_eq!(free_permit(&cell.state, new, first, 7), Ok(Some(1)));
        let waiting = [(); 3].map(|()| cell.open(old, "/s"));
        waiting.iter().for_each(|handle| drop(cell.share(old, *handle)));
        let holding = |cell: &Cell| waiting.map(|handle| cell.holds(old, handle));
        assert_eq!(holding(&cell), [false; 3]);
        cell.close(new, first).unwrap();
        assert_eq!(holding(&cell), [true, false, false]);
        cell.close(new, second).unwrap();
        assert_eq!(holding(&cell), [true; 3]);
    }

    #[test]
    fn only_the_parents_that_an_opening_creates_go_with_their_last_child() {
        let mut cell = Cell::newest();
        let session = cell.open_session();
        let plain = open(&mut cell, session, "/orders/x", OpenOption::Owner("a".into())).unwrap();
        assert_eq!(owner_of(&cell.state, session, plain), "a");
        cell.close(session, plain).unwrap();
        let names = ["/orders/7/a/pay", "/orders/7/ship"];
        let handles = names.map(|name| open(&mut cell, session, name, OpenOption::EphemeralParents).unwrap());
        let left = handles.map(|handle| {
            cell.close(session, handle).unwrap();
            ["/orders", "/orders/7", "/orders/7/a"].map(|name| cell.state.node(&path(name)).is_some())
        });
        assert_eq!(left, [[true, true, false], [true, false, false]]);
    }
}
