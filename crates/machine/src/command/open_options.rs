//! What an opening does besides what the released [`OpenNode`] can say (guarantees L-12, N-4).

use std::num::NonZeroU32;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::OpenNode;
use crate::names::path::Path;
use crate::names::principal::Principal;
use crate::results::outcome::Refusal;
use crate::sessions::handle::{MAX_OWNER_BYTES, MAX_PERMITS};
use crate::sessions::lock::HandleKey;
use crate::state::State;

/// An option of an opening. A new one goes last, because the order is part of the durable format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OpenOption {
    /// Also acquire the lock if it is free.
    Acquire {
        /// Whether to share it.
        shared: bool,
    },
    /// The directories that are created for an ephemeral node are ephemeral too.
    EphemeralParents,
    /// While the handle is open, at most so many handles share the lock.
    Permits(NonZeroU32),
    /// Which user of the session the handle is for.
    Owner(Arc<str>),
}

impl OpenOption {
    /// An opening has no more options than there are variants.
    pub(crate) const KINDS: usize = 4;

    pub(crate) fn check(&self, state: &State, open: &OpenNode, principal: &Principal) -> Result<(), Refusal> {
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
    pub(crate) fn apply(&self, state: &mut State, who: HandleKey, first_new: u64) {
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

    /// Whether the lock is to be shared, if it is to be acquired.
    pub fn acquires(&self) -> Option<bool> {
        if let OpenOption::Acquire { shared } = self { Some(*shared) } else { None }
    }
}

#[cfg(test)]
mod tests {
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
        let mut responses =
            crate::apply::respond(&mut cell.state, entry, 1, &mut cell.events, &mut Default::default());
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
