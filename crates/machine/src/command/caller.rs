//! The sender of a command, as the command sees it.

use std::cell::{Cell, RefCell};

use crate::limits::MAX_DELETED;
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::names::principal::Principal;
use crate::results::invalid::Invalid;
use crate::results::outcome::Refusal;
use crate::state::State;
use crate::tree::event::Event;

/// The sender of a command.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) session: Option<SessionId>,
    pub(crate) principal: Principal,
    /// How many nodes below others the command may still delete. All operations of a transaction share one limit.
    pub(crate) may_delete: Cell<usize>,
    /// The directories in which a transaction has deleted something. They are checked at its end, because an ephemeral
    /// directory that is empty in between may get another child. `None` outside a transaction, where they are checked
    /// at once.
    emptied: Option<RefCell<Vec<Path>>>,
}

impl Caller {
    pub(crate) fn new(session: Option<SessionId>, principal: Principal) -> Caller {
        Caller { session, principal, may_delete: Cell::new(MAX_DELETED), emptied: None }
    }

    pub(crate) fn sessionless(principal: Principal) -> Caller {
        Caller::new(None, principal)
    }

    /// The same sender, within a transaction.
    pub(crate) fn in_txn(&self) -> Caller {
        Caller { emptied: Some(RefCell::default()), ..self.clone() }
    }

    /// Something was deleted in this directory, which may be ephemeral and empty now.
    pub(crate) fn emptied(&self, directory: Option<Path>, state: &mut State, events: &mut Vec<Event>) {
        let Some(directory) = directory else { return };
        match &self.emptied {
            Some(emptied) => emptied.borrow_mut().push(directory),
            None => state.delete_if_unused(directory, events),
        }
    }

    /// The transaction is complete: checks the directories in which it has deleted something.
    pub(crate) fn end_txn(self, state: &mut State, events: &mut Vec<Event>) {
        let emptied = self.emptied.map(RefCell::into_inner).unwrap_or_default();
        emptied.into_iter().for_each(|directory| state.delete_if_unused(directory, events));
    }

    /// The session that sends the command.
    pub(crate) fn session(&self) -> Result<SessionId, Refusal> {
        self.session.ok_or(Refusal::Invalid(Invalid::NoSession))
    }
}
