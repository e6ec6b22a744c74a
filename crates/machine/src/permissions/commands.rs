//! Which principal may send which command, and on which nodes. The matches are exhaustive, so a new command
//! does not compile until it is listed here.

use super::refusals::NameUse;
use super::{Permissions, READ, RequiredRight, WRITE};
use crate::cells::map::CellMap;
use crate::command::{
    Command, CreateDirectory, Delete, DeleteTree, Guard, Increment, OnHandle, OpenNode, ResetCounter, SetAcl,
    SetContents, SetQuota, Verb,
};
use crate::names::id::SessionId;
use crate::names::path::Path;
use crate::names::principal::{AclNames, Right};
use crate::op::Op;
use crate::results::invalid::Invalid;
use crate::results::outcome::Refusal;
use crate::sessions::handle::Handle;
use crate::sessions::session::Identity;
use crate::state::State;

/// Refuses commands that this kind of sender may not send.
pub(crate) fn check_sender(sender: &Identity, op: &Op) -> Result<(), Refusal> {
    match op {
        Op::Plain(command) => check_sender_of_plain(sender, command),
        Op::SetCapacity(_)
        | Op::NameHistory { .. }
        | Op::RevokeSession(_)
        | Op::RecordLapses(_)
        | Op::BeginTimeline(_)
        | Op::SetSpare(_)
        | Op::NoteMembers(_)
        | Op::SetPrefixQuota(_)
        | Op::RemoveUnusedService(_)
        | Op::NoteProgress(_)
        | Op::Move(_)
        | Op::LiftFence(_)
            if *sender != Identity::Anonymous =>
        {
            Err(Refusal::Invalid(Invalid::LeadersAlone))
        }
        Op::WriteMap(_)
        | Op::Consul(_)
        | Op::Mirror(_)
        | Op::MalformedMirror
        | Op::SetCapacity(_)
        | Op::NameHistory { .. }
        | Op::RevokeSession(_)
        | Op::RecordLapses(_)
        | Op::BeginTimeline(_)
        | Op::SetSpare(_)
        | Op::NoteMembers(_)
        | Op::SetPrefixQuota(_)
        | Op::RemoveUnusedService(_)
        | Op::NoteProgress(_)
        | Op::Move(_)
        | Op::LiftFence(_) => Ok(()),
    }
}

fn check_sender_of_plain(sender: &Identity, command: &Command) -> Result<(), Refusal> {
    let from_session = match sender {
        Identity::Session { session, .. } => Some(*session),
        Identity::Anonymous | Identity::Key(_) | Identity::Known { .. } => None,
    };
    let refused = match command {
        Command::OpenSession(_) if from_session.is_some() => Invalid::SessionOpensSession,
        Command::EndSession(end) if from_session.is_some_and(|session| session != end.session) => {
            Invalid::EndsAnother
        }
        Command::ExpireSession(_)
        | Command::RevokeHandle(_)
        | Command::PassTime
        | Command::RaiseVersion(_)
        | Command::ConfirmAnswers(_)
            if *sender != Identity::Anonymous =>
        {
            Invalid::LeadersAlone
        }
        Command::OpenSession(_)
        | Command::EndSession(_)
        | Command::ExpireSession(_)
        | Command::SetContents(_)
        | Command::CreateDirectory(_)
        | Command::Delete(_)
        | Command::Increment(_)
        | Command::ResetCounter(_)
        | Command::OpenNode(_)
        | Command::CloseHandles(_)
        | Command::RevokeHandle(_)
        | Command::Acquire(_)
        | Command::CancelAcquire(_)
        | Command::Release(_)
        | Command::SetSequencer(_)
        | Command::OnHandle(_)
        | Command::SetAcl(_)
        | Command::SetQuota(_)
        | Command::DeleteTree(_)
        | Command::Txn(_)
        | Command::PassTime
        | Command::RaiseVersion(_)
        | Command::ConfirmAnswers(_)
        | Command::DeclareCache(_)
        | Command::Keyspace(_) => return Ok(()),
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
    pub(crate) fn permit_op(&self, op: &Op) -> Result<(), Refusal> {
        match op {
            Op::Plain(command) => self.permit_command(command),
            Op::WriteMap(_) => self.permit_administration(),
            Op::Mirror(command) => match command.managed() {
                Some(target) => self.state.permit_managing_mirror(self.principal, target),
                // The leader sends the other actions.
                None => Ok(()),
            },
            // See `command::consul::Rights`.
            Op::Consul(_) => Ok(()),
            // It has no effect.
            Op::MalformedMirror => Ok(()),
            // See `check_sender`.
            Op::SetCapacity(_)
            | Op::NameHistory { .. }
            | Op::RevokeSession(_)
            | Op::RecordLapses(_)
            | Op::BeginTimeline(_)
            | Op::SetSpare(_)
            | Op::NoteMembers(_)
            | Op::SetPrefixQuota(_)
            | Op::RemoveUnusedService(_)
            | Op::NoteProgress(_)
            | Op::Move(_)
            | Op::LiftFence(_) => Ok(()),
        }
    }

    /// Refuses to tell a stranger that a node exists, where the conditions of a command expected another one.
    pub(crate) fn permit_mismatch(&self, op: &Op, path: &Path) -> Result<(), Refusal> {
        match op {
            Op::Plain(Command::Txn(_)) => self.permit(path, READ),
            Op::WriteMap(_) => self.permit(&CellMap::path(), WRITE),
            Op::Plain(_)
            | Op::Consul(_)
            | Op::Mirror(_)
            | Op::MalformedMirror
            | Op::SetCapacity(_)
            | Op::NameHistory { .. }
            | Op::RevokeSession(_)
            | Op::RecordLapses(_)
            | Op::BeginTimeline(_)
            | Op::SetSpare(_)
            | Op::NoteMembers(_)
            | Op::SetPrefixQuota(_)
            | Op::RemoveUnusedService(_)
            | Op::NoteProgress(_)
            | Op::Move(_)
            | Op::LiftFence(_) => self.permit_op(op),
        }
    }

    /// Refuses a command if the principal does not have the right to change the node.
    pub(crate) fn permit_command(&self, command: &Command) -> Result<(), Refusal> {
        match command {
            Command::SetContents(SetContents { path, .. })
            | Command::Increment(Increment { path, .. })
            | Command::ResetCounter(ResetCounter { path, .. })
            | Command::CreateDirectory(CreateDirectory { path, .. }) => self.permit(path, WRITE),
            Command::Delete(Delete { path, .. }) => self.permit_existing(path, Right::Write),
            Command::SetAcl(SetAcl { path, names, .. }) => {
                self.permit_existing(path, Right::ChangeAcl)?;
                self.permit_names(path, names, None)
            }
            Command::SetQuota(SetQuota { path, .. }) => self.permit_existing(path, Right::ChangeAcl),
            Command::DeclareCache(declare) => self.permit(&declare.path, READ),
            // The arguments of these are checked first. They then call `permit_tree`, `permit_opening`,
            // `permit_fencing`, or `permit_guard` and this function for each operation.
            Command::DeleteTree(_) | Command::OpenNode(_) | Command::SetSequencer(_) | Command::Txn(_) => {
                Ok(())
            }
            // The rights of a handle were checked when it was opened.
            Command::CloseHandles(_)
            | Command::Acquire(_)
            | Command::CancelAcquire(_)
            | Command::Release(_)
            | Command::OnHandle(_) => Ok(()),
            // See `State::keyspace_access`.
            Command::Keyspace(_) => Ok(()),
            // See `check_sender`.
            Command::OpenSession(_)
            | Command::EndSession(_)
            | Command::ExpireSession(_)
            | Command::RevokeHandle(_)
            | Command::PassTime
            | Command::RaiseVersion(_)
            | Command::ConfirmAnswers(_) => Ok(()),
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
