//! What `bramah acl grant` can give, and the names of the ACL files and etcd roles in which it does so.

use bramah_machine::Right;
use bramah_machine::internal::access::Store;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::denial::shell_word;

/// The directory of the registry.
pub const SERVICES: &str = "/services";
const CONSUL: &str = "/consul";

/// The ACL of those who may register any service. The write ACLs of the registry and of each service include it.
pub const ALL_SERVICES: &str = "all:services";

/// Each kind is a flag of `bramah acl grant`.
// Privileges are taken away in this order, so that an administrator who leaves can finish the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PrivilegeKind {
    Keys,
    AllKeys,
    Directory,
    Consul,
    Service,
    AllServices,
    Discovery,
    Reader,
    Admin,
}

/// What one flag of `bramah acl grant` gives.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Privilege {
    pub kind: PrivilegeKind,
    /// The directory, prefix, folder or service. It is empty for the other kinds.
    pub name: String,
    pub read_only: bool,
}

impl Privilege {
    /// One of a kind that has no name.
    pub fn of(kind: PrivilegeKind) -> Privilege {
        Privilege::named(kind, "", false)
    }

    pub fn named(kind: PrivilegeKind, name: &str, read_only: bool) -> Privilege {
        Privilege { kind, name: name.to_owned(), read_only }
    }

    /// The privilege for a directory of the tree. Those of the registry and of Consul's keys have kinds of their own.
    pub fn of_directory(path: &str, read_only: bool) -> Privilege {
        match path.strip_prefix(CONSUL).filter(|rest| rest.is_empty() || rest.starts_with('/')) {
            Some(rest) => Privilege::named(
                PrivilegeKind::Consul,
                &format!("{}/", rest.trim_start_matches('/')),
                read_only,
            ),
            None if path == SERVICES && read_only => Privilege::of(PrivilegeKind::Discovery),
            None if path == SERVICES => Privilege::of(PrivilegeKind::AllServices),
            None => Privilege::named(PrivilegeKind::Directory, path, read_only),
        }
    }

    /// The directory that gets ACLs of its own for it.
    pub fn directory(&self) -> Option<String> {
        match self.kind {
            PrivilegeKind::Directory => Some(self.name.clone()),
            PrivilegeKind::Consul => Some(format!("{CONSUL}/{}", self.name).trim_end_matches('/').to_owned()),
            PrivilegeKind::Service => Some(format!("{SERVICES}/{}", self.name)),
            _ => None,
        }
    }

    /// `None` if it is about all stores.
    pub fn store(&self) -> Option<Store> {
        match self.kind {
            PrivilegeKind::Keys | PrivilegeKind::AllKeys => Some(Store::Etcd),
            PrivilegeKind::Consul => Some(Store::Consul),
            PrivilegeKind::Directory
            | PrivilegeKind::Service
            | PrivilegeKind::AllServices
            | PrivilegeKind::Discovery => Some(Store::Tree),
            PrivilegeKind::Reader | PrivilegeKind::Admin => None,
        }
    }

    /// Whether both are about the same thing, and this one allows at least as much.
    pub fn implies(&self, other: &Privilege) -> bool {
        let is_same = (self.kind, &self.name) == (other.kind, &other.name)
            || (self.directory().is_some() && self.directory() == other.directory());
        is_same && (other.read_only || !self.read_only)
    }

    /// Whether a cell without groups gives this privilege by also listing its holder for the other one.
    pub fn is_copied_as(&self, other: &Privilege) -> bool {
        match self.kind {
            PrivilegeKind::Admin => ![PrivilegeKind::Admin, PrivilegeKind::Keys].contains(&other.kind),
            PrivilegeKind::AllServices => other.kind == PrivilegeKind::Service,
            _ => false,
        }
    }

    /// As `bramah acl grant` takes it.
    pub fn flags(&self) -> String {
        let name = shell_word(&self.name);
        let flag = match self.kind {
            PrivilegeKind::Keys => format!("--keys {name}"),
            PrivilegeKind::AllKeys => "--all-keys".to_owned(),
            PrivilegeKind::Directory => format!("--directory {name}"),
            PrivilegeKind::Consul => format!("--consul {name}"),
            PrivilegeKind::Service => format!("--service {name}"),
            PrivilegeKind::AllServices => "--all-services".to_owned(),
            PrivilegeKind::Discovery => "--discovery".to_owned(),
            PrivilegeKind::Reader => "--reader".to_owned(),
            PrivilegeKind::Admin => "--admin".to_owned(),
        };
        if self.read_only { flag + " --read-only" } else { flag }
    }
}

/// The ACL of a granted directory, such as `write:apps:shop`. `right` is the right to read or to write.
pub fn acl_of(right: Right, directory: &str) -> String {
    format!("{right}{}", directory.replace('%', "%25").replace(':', "%3A").replace('/', ":"))
}

/// The right and the directory for which [`acl_of`] gives this name.
pub fn parse_acl(acl: &str) -> Option<(Right, String)> {
    let (_, names) = acl.split_once(':')?;
    let directory = format!("/{}", names.replace(':', "/").replace("%3A", ":").replace("%25", "%"));
    let right = [Right::Read, Right::Write].into_iter().find(|right| acl_of(*right, &directory) == acl)?;
    Some((right, directory))
}

/// The role with a principal's prefixes. A role with just its name may exist, and belong to others.
pub fn etcd_role_of(principal: &str) -> String {
    format!("grant:{principal}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_found_again_from_its_acl_and_its_privilege() {
        for path in
            ["/apps/shop", "/a:b/100%/%3A", "/consul", "/consul/a/b", "/consulting", "/services/.checks"]
        {
            assert_eq!(parse_acl(&acl_of(Right::Write, path)), Some((Right::Write, path.to_owned())));
            assert_eq!(Privilege::of_directory(path, false).directory().as_deref(), Some(path));
        }
        for other in ["admins", "read", "all:services", "read:100%"] {
            assert_eq!(parse_acl(other), None, "{other}");
        }
    }
}
