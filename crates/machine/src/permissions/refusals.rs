//! What a refusal reveals: nothing that its reader may not know.

use super::{Permissions, Right};
use crate::names::path::Path;
use crate::names::principal::AclNames;
use crate::results::outcome::Refusal;
use crate::tree::node::Node;

const ALL: [Right; 3] = [Right::Read, Right::Write, Right::ChangeAcl];

/// How a caller came to ask for a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameUse {
    /// The caller gave the name itself, in order to write. A caller that may write a directory can find out
    /// by trying whether a name in it is taken.
    ToWrite,
    /// The caller wanted to read, or did not give the name.
    Otherwise,
}

impl Permissions<'_> {
    /// The refusal for a principal that lacks a right on a name that it gave. If it may not know whether the
    /// node exists, the refusal has the ACL of the nearest directory that it may know, and so is the same in both
    /// cases.
    pub(super) fn not_permitted(&self, path: &Path, right: Right) -> Refusal {
        let name_use = if right == Right::Write { NameUse::ToWrite } else { NameUse::Otherwise };
        match self.refuse(path, right, name_use) {
            Refusal::NotPermitted { principal, acl, .. } if self.refuses_asked_paths => {
                Refusal::NotPermitted { path: path.clone(), right, principal, acl }
            }
            refusal => refusal,
        }
    }

    /// The refusal for a principal that lacks a right on a node that it did not name.
    pub(super) fn not_permitted_below(&self, path: &Path, right: Right) -> Refusal {
        self.refuse(path, right, NameUse::Otherwise)
    }

    fn refuse(&self, path: &Path, right: Right, name_use: NameUse) -> Refusal {
        let mut way = std::iter::successors(Some(path.clone()), Path::parent);
        let known = way.find_map(|at| {
            let node = self.state.node(&at)?;
            (!self.newest || self.knows(&at, node, name_use)).then_some((at, node))
        });
        // The root always exists, and everybody may know it.
        let (at, acl) = known.map_or_else(
            || (path.clone(), AclNames::default()),
            |(at, node)| (at, AclNames::clone(&node.acl)),
        );
        // The refusal must be true: a principal that may write the directory is told that it may not read it.
        let lacks = if at == *path || !self.may(&acl, right) { right } else { Right::Read };
        self.refusal_of(at, lacks, &acl)
    }

    pub(super) fn refusal_of(&self, path: Path, right: Right, acl: &AclNames) -> Refusal {
        Refusal::NotPermitted {
            path,
            right,
            principal: self.principal.clone(),
            acl: acl.of(right).to_owned(),
        }
    }

    /// Whether the principal may know that this node exists.
    pub(super) fn knows(&self, path: &Path, node: &Node, name_use: NameUse) -> bool {
        let Some(directory) = path.parent() else { return true };
        let by_directory: &[Right] =
            if name_use == NameUse::ToWrite { &[Right::Read, Right::Write] } else { &[Right::Read] };
        self.has_any(node, &ALL)
            || self.state.node(&directory).is_some_and(|directory| self.has_any(directory, by_directory))
    }

    /// Removes from a refusal what its reader may not know. The reader had the right to try the command. A
    /// principal that may write a node may learn its kind, its generations, the value of a counter, and the
    /// state of the lock, because the answers to its commands contain all that.
    pub(crate) fn redacted(&self, refusal: Refusal) -> Refusal {
        if !self.newest || !self.state.uses_acls() {
            return refusal;
        }
        match refusal {
            Refusal::NotEmpty { path, .. } if !self.may_read_now(&path) => Refusal::NotEmpty { path, children: 0 },
            Refusal::QuotaExceeded { path, directory, what, allowed, .. } if !self.manages(&directory) => {
                Refusal::QuotaExceeded { path, directory, what, would_be: 0, allowed }
            }
            Refusal::InvalidArgument { .. }
            | Refusal::NotFound { .. }
            | Refusal::ParentNotFound { .. }
            | Refusal::AlreadyExists { .. }
            | Refusal::WrongKind { .. }
            | Refusal::NotEmpty { .. }
            | Refusal::GenerationMismatch { .. }
            | Refusal::ValueMismatch { .. }
            | Refusal::OutOfRange { .. }
            | Refusal::TooLarge { .. }
            | Refusal::RootImmutable
            | Refusal::SessionExpired { .. }
            | Refusal::StaleDuplicate { .. }
            | Refusal::TooManyUnconfirmed { .. }
            | Refusal::TooManyAnswers { .. }
            | Refusal::TooManyKeys { .. }
            | Refusal::TooManySessions { .. }
            | Refusal::Deposed { .. }
            | Refusal::UnknownHandle { .. }
            | Refusal::NodeDeleted { .. }
            | Refusal::HandleLacksRight { .. }
            | Refusal::NotPermitted { .. }
            | Refusal::LockHeld { .. }
            | Refusal::LockInUse { .. }
            | Refusal::LockNotHeld { .. }
            | Refusal::SequencerInvalid { .. }
            | Refusal::TooManyWaiters { .. }
            | Refusal::TooManyHandles { .. }
            | Refusal::Invalid(_)
            | Refusal::EntryFull
            // The inner refusal was checked when the operation was refused.
            | Refusal::TxnRefused { .. }
            | Refusal::QuotaExceeded { .. } => refusal,
        }
    }
}
