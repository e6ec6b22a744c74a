//! Who may do what in a cell, and who learns what about it (guarantees ): the rules of
//! `docs/permissions.md`.
//!
//! The state machine checks permissions here before it applies a command, and every front reads the state
//! through this module. The main rule: a principal that may not read a node learns only its name and kind,
//! and only if it may read the directory of the node.
//!
//! Nothing here changes the state, or authenticates a caller.

pub(crate) mod acl_names;
pub(crate) mod groups;
pub(crate) mod ownership;
mod refusals;
mod lockout;
mod commands;
mod reading;
pub(crate) mod audit;
pub(crate) mod gaps;
pub(crate) mod closed_cell;
#[cfg(test)]
mod group_tests;
#[cfg(test)]
mod tests;

pub(crate) use commands::check_identity;
pub use reading::{Readable, descendants};

use crate::names::path::Path;
use crate::names::principal::{AclNames, Principal, Right};
use crate::results::outcome::Refusal;
use crate::state::State;
use crate::tree::node::Node;

/// What a principal may do with a state, and see of it.
#[derive(Clone, Copy, Debug)]
pub struct Permissions<'a> {
    state: &'a State,
    principal: &'a Principal,
    /// Whether the newest rules apply. For reads, they always do. For commands, the cell must have the rule
    /// `hides_nodes_in_refusals`, because all replicas must reach the same outcome.
    newest: bool,
    /// Whether a refusal names the path that was asked for. As for `newest`, only commands depend on the cell version.
    refuses_asked_paths: bool,
}

/// The right that is needed for a name.
#[derive(Clone, Copy, Debug)]
struct RequiredRight {
    /// The right on the node.
    right: Right,
    /// If the node does not exist: one of these rights on the nearest existing directory.
    of_missing: &'static [Right],
}

const READ: RequiredRight = RequiredRight { right: Right::Read, of_missing: &[Right::Read] };
/// For writing or creating a node.
const WRITE: RequiredRight = RequiredRight { right: Right::Write, of_missing: &[Right::Write] };

impl RequiredRight {
    /// For changing an existing node. Only a principal that may know whether the node exists is told that it
    /// does not.
    fn existing(right: Right) -> RequiredRight {
        RequiredRight { right, of_missing: &[Right::Read, Right::Write] }
    }
}

impl State {
    /// Whether a principal has a right on a node with these ACLs. An ACL whose file is missing allows nobody.
    pub fn may(&self, principal: &Principal, acl: &AclNames, right: Right) -> bool {
        let name = acl.of(right);
        name.is_empty() || self.tree.acls.allows(principal, name, self.rules)
    }

    /// Whether an ACL allows any principal at all.
    pub(crate) fn allows_anybody(&self, acl: &str) -> bool {
        acl.is_empty() || self.tree.acls.lists_anybody(acl)
    }

    /// Whether any node has ACL names. If not, everybody may do everything.
    pub fn uses_acls(&self) -> bool {
        self.tree.guarded > 0
    }

    /// What a principal may see of this state.
    pub fn permissions<'a>(&'a self, principal: &'a Principal) -> Permissions<'a> {
        Permissions { state: self, principal, newest: true, refuses_asked_paths: true }
    }

    /// What a principal may do with this state by a command. All replicas of the cell must decide this in the
    /// same way.
    pub(crate) fn permissions_of_command<'a>(&'a self, principal: &'a Principal) -> Permissions<'a> {
        Permissions {
            state: self,
            principal,
            newest: self.rules.hides_nodes_in_refusals(),
            refuses_asked_paths: self.rules.refuses_asked_paths(),
        }
    }
}

impl Permissions<'_> {
    /// Refuses a principal that may not change the cell's membership. This needs the right to change the ACL
    /// of `/`.
    pub fn permit_administration(&self) -> Result<(), Refusal> {
        self.permit(&Path::root(), RequiredRight::existing(Right::ChangeAcl))
    }

    /// Whether the principal may read the metrics and the health of a replica. Everybody may: they contain counts
    /// and times, and neither names nor contents. So scrapers and probes need no token, as for the status.
    pub fn may_monitor(&self) -> bool {
        true
    }

    /// Whether the principal may have a copy of the whole state, which contains all nodes, regardless of
    /// their ACLs. Once any node has ACL names, or etcd's Auth is enabled, only a superuser may.
    pub fn may_read_everything(&self) -> bool {
        !(self.state.uses_acls() || self.state.keyspace.auth().is_enabled()) || self.principal.is_superuser()
    }

    /// Whether the principal has a right on a node with these ACL names.
    pub fn may(&self, acl: &AclNames, right: Right) -> bool {
        (self.newest && self.principal.is_superuser()) || self.state.may(self.principal, acl, right)
    }

    /// Whether the principal manages a directory, and so may know how much it contains. If everybody may
    /// change its ACL, nobody manages it.
    fn manages(&self, directory: &Path) -> bool {
        let named = |node: &Node| !node.acl.change_acl.is_empty() || self.principal.is_superuser();
        self.state.node(directory).is_some_and(|node| named(node) && self.may(&node.acl, Right::ChangeAcl))
    }

    fn has_any(&self, node: &Node, rights: &[Right]) -> bool {
        rights.iter().any(|right| self.may(&node.acl, *right))
    }

    fn permit(&self, path: &Path, required: RequiredRight) -> Result<(), Refusal> {
        if !self.state.uses_acls() {
            return Ok(());
        }
        self.permit_found(path, self.state.node(path), required)
    }

    /// Checks a right for a caller that has already looked for the node at `path`.
    fn permit_found(&self, path: &Path, node: Option<&Node>, required: RequiredRight) -> Result<(), Refusal> {
        let allowed = match node {
            _ if !self.state.uses_acls() => true,
            Some(node) => self.may(&node.acl, required.right),
            None => self.nearest(path).is_none_or(|(_, node)| self.has_any(node, required.of_missing)),
        };
        if allowed { Ok(()) } else { Err(self.not_permitted(path, required.right)) }
    }

    /// The node, or the nearest existing directory above it.
    fn nearest(&self, path: &Path) -> Option<(Path, &Node)> {
        let mut way = std::iter::successors(Some(path.clone()), Path::parent);
        way.find_map(|path| self.state.node(&path).map(|node| (path, node)))
    }
}
