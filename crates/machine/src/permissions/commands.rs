//! Which principal may send which command, and on which nodes. Each command names its [`Sender`].

use super::refusals::NameUse;
use super::{Permissions, READ, RequiredRight, WRITE};
use crate::cells::map::CellMap;
use crate::command::definition::Sender;
use crate::command::{Command, DeleteTree, Guard, OnHandle, OpenNode, Verb};
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::names::principal::{AclNames, Right};
use crate::op::Op;
use crate::results::invalid::Invalid;
use crate::results::outcome::Refusal;
use crate::sessions::handle::Handle;
use crate::sessions::session::Identity;
use crate::state::State;

/// Refuses a request with an identity that its command does not allow. Such a refusal is not kept.
pub(crate) fn check_identity(identity: &Identity, allowed: Sender<'_>) -> Result<(), Refusal> {
    let refused = match (allowed, identity) {
        (Sender::Replica, _) if *identity != Identity::Anonymous => Invalid::LeadersAlone,
        (Sender::Sessionless, Identity::Session { .. }) => Invalid::SessionOpensSession,
        (Sender::Session(own), Identity::Session { session, .. }) if *session != own => Invalid::EndsAnother,
        _ => return Ok(()),
    };
    Err(Refusal::Invalid(refused))
}

impl State {
    /// Refuses operations through a handle that was opened without the right to them, and ACL names that
    /// would lock everybody out.
    pub(crate) fn permit_verb(&self, session: SessionId, on: &OnHandle) -> Result<&Handle, Refusal> {
        match &on.verb {
            Verb::SetContents { .. }
            | Verb::Increment { .. }
            | Verb::ResetCounter { .. }
            | Verb::Delete { .. } => Ok(self.through_handle(session, on.handle, Right::Write)?.0),
            Verb::SetAcl { names, .. } => {
                let (handle, _) = self.through_handle(session, on.handle, Right::ChangeAcl)?;
                let principal = self.principal_of(session)?;
                self.permissions_of_command(&principal).permit_names(&handle.path, names, None)?;
                Ok(handle)
            }
        }
    }
}

impl Permissions<'_> {
    /// Refuses a principal that does not have the rights for a command.
    pub(crate) fn permit_sender(&self, allowed: Sender<'_>) -> Result<(), Refusal> {
        match allowed {
            Sender::Reader(path) => self.permit(path, READ),
            Sender::Writer(path) => self.permit(path, WRITE),
            Sender::Deleter(path) => self.permit_existing(path, Right::Write),
            Sender::Manager(path, names) => {
                self.permit_existing(path, Right::ChangeAcl)?;
                names.map_or(Ok(()), |names| self.permit_names(path, names, None))
            }
            Sender::MirrorManager(target) => self.state.permit_managing_mirror(self.principal, target),
            Sender::Administrator => self.permit_administration(),
            // `check_identity` has decided about these.
            Sender::Replica | Sender::Sessionless | Sender::Session(_) => Ok(()),
            Sender::Anybody | Sender::ClientOf(_) => Ok(()),
        }
    }

    /// Refuses to tell a stranger that a node exists, where the conditions of a command expected another one.
    pub(crate) fn permit_mismatch(&self, op: &Op, path: &Path) -> Result<(), Refusal> {
        match op {
            Op::Plain(Command::Txn(_)) => self.permit(path, READ),
            Op::WriteMap(_) => self.permit(&CellMap::path(), WRITE),
            _ => self.permit_sender(op.facts().sender),
        }
    }

    /// Refuses a principal that may not change a node, which must exist.
    fn permit_existing(&self, path: &Path, right: Right) -> Result<(), Refusal> {
        if !self.newest && self.state.node(path).is_none() {
            return Ok(());
        }
        self.permit(path, RequiredRight::existing(right))
    }

    /// Refuses a principal that may not delete the top node of a tree.
    pub(crate) fn permit_tree(&self, tree: &DeleteTree) -> Result<(), Refusal> {
        self.permit_existing(&tree.path, Right::Write)
    }

    /// Refuses a principal that may not delete one of the nodes below it.
    pub(crate) fn permit_below(&self, below: &[Path]) -> Result<(), Refusal> {
        let kept = below
            .iter()
            .find(|path| self.state.node(path).is_some_and(|node| !self.may(&node.acl, Right::Write)));
        kept.map_or(Ok(()), |path| Err(self.not_permitted_below(path, Right::Write)))
    }

    /// Guards on a node need the right to read it; for a guard on a lock, the right to write the node is
    /// enough.
    pub(crate) fn permit_guard(&self, guard: &Guard) -> Result<(), Refusal> {
        match guard {
            Guard::Exists(path)
            | Guard::Absent(path)
            | Guard::Generation(path, _)
            | Guard::Counter(path, ..) => self.permit(path, READ),
            Guard::Held(sequencer) => self.permit_fencing(&sequencer.path),
        }
    }

    /// Refuses to say whether a sequencer is valid, unless the principal may read or write the node. A
    /// principal that may only write can acquire the lock, and must be able to fence its writes by it
    /// (guarantee L-4).
    pub fn permit_fencing(&self, path: &Path) -> Result<(), Refusal> {
        let reading = self.permit(path, READ);
        reading.or_else(|refusal| self.permit(path, WRITE).map_err(|_| refusal))
    }

    /// Refuses to open a handle that could not be used as requested, on the existing node or on the one to
    /// create.
    pub(crate) fn permit_opening(&self, open: &OpenNode) -> Result<(), Refusal> {
        if let Some(node) = self.state.node(&open.path) {
            let Some(lacks) = open.mode.rights().find(|right| !self.may(&node.acl, *right)) else {
                return Ok(());
            };
            // A principal that may not know whether the node exists gets the same refusal as one that may not
            // create it.
            let makes =
                open.create.is_some() && self.newest && !self.knows(&open.path, node, NameUse::ToWrite);
            return Err(self.not_permitted(&open.path, if makes { Right::Write } else { lacks }));
        }
        let Some(creation) = &open.create else {
            // A principal that may not read the directory must not learn which names it contains.
            return self.permit(&open.path, READ);
        };
        self.permit(&open.path, WRITE)?;
        let (parent, _) = self.state.tree.ancestors(&open.path, creation.parents)?;
        if let Some(given) = &creation.acl {
            self.permit_names(&open.path, given, Some(&creation.contents))?;
        }
        let inherited = || self.state.node(&parent).map(|parent| &*parent.acl);
        let acl = creation.acl.as_ref().or_else(inherited);
        acl.map_or(Ok(()), |acl| self.permit_created(open, acl))
    }

    /// Refuses the handle if the ACLs of the new node would not allow it.
    fn permit_created(&self, open: &OpenNode, acl: &AclNames) -> Result<(), Refusal> {
        let lacks = open.mode.rights().find(|right| !self.may(acl, *right));
        lacks.map_or(Ok(()), |right| Err(self.refusal_of(open.path.clone(), right, acl)))
    }

    /// Whether a handle still has the rights with which it was opened (guarantee A-3). A handle whose node
    /// was deleted cannot be used anyway.
    pub(crate) fn allows(&self, handle: &Handle) -> bool {
        let node = self.state.node(&handle.path).filter(|node| node.instance == handle.instance);
        node.is_none_or(|node| handle.mode.rights().all(|right| self.may(&node.acl, right)))
    }
}
