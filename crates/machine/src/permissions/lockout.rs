//! Refuses ACL names that would lock everybody out of a node permanently.

use bytes::Bytes;

use super::Permissions;
use crate::names::path::Path;
use crate::names::principal::AclNames;
use crate::permissions::acl_names::acl_file;
use crate::results::invalid::Invalid;
use crate::results::outcome::Refusal;
use crate::state::State;
use crate::tree::acl_text::lists_anybody;

/// How many ACLs are examined. No real cell has so many that list nobody and govern each other.
const MAX_ACLS: usize = 32;

impl Permissions<'_> {
    /// Refuses ACL names after which nobody could ever change the ACL of the node again: the ACL for that
    /// lists nobody, and nobody can change its file. `contents` are the contents of the node, if it is
    /// created with these names.
    pub(crate) fn permit_names(
        &self,
        path: &Path,
        names: &AclNames,
        contents: Option<&Bytes>,
    ) -> Result<(), Refusal> {
        if !self.newest || self.principal.is_superuser() {
            return Ok(());
        }
        names.check()?;
        let after = ChangedState { state: self.state, path, names, contents };
        if after.leads_to_somebody(&names.change_acl) {
            return Ok(());
        }
        let path = path.clone();
        let acl = names.change_acl.to_string();
        Err(Refusal::Invalid(Invalid::NobodyLeft { path, acl }))
    }
}

/// The state with the new names on the node.
struct ChangedState<'a> {
    state: &'a State,
    path: &'a Path,
    names: &'a AclNames,
    contents: Option<&'a Bytes>,
}

impl<'a> ChangedState<'a> {
    /// Whether an ACL lists somebody, or somebody may write its file, directly or after changing other ACLs.
    fn leads_to_somebody(&self, acl: &'a str) -> bool {
        let mut acls = vec![acl];
        let mut looked_at = 0;
        while looked_at < acls.len().min(MAX_ACLS) {
            let acl = acls[looked_at];
            if self.allows_anybody(acl) {
                return true;
            }
            let names = self.names_at(acl).into_iter().flat_map(|names| [&*names.write, &*names.change_acl]);
            for other in names {
                if !acls.contains(&other) {
                    acls.push(other);
                }
            }
            looked_at += 1;
        }
        false
    }

    fn allows_anybody(&self, acl: &str) -> bool {
        let created = self.contents.filter(|_| acl_file(acl).is_ok_and(|file| file == *self.path));
        created.map_or_else(|| self.state.allows_anybody(acl), |contents| lists_anybody(contents))
    }

    /// The ACL names of the file of an ACL, or of the directory in which the file would be created.
    fn names_at(&self, acl: &str) -> Option<&'a AclNames> {
        let mut way = std::iter::successors(acl_file(acl).ok(), Path::parent);
        way.find_map(|at| match at == *self.path {
            true => Some(self.names),
            false => self.state.node(&at).map(|node| &*node.acl),
        })
    }
}
