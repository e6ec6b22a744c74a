//! Principals, rights, and the names of ACLs (guarantees; Chubby §2.3).

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::names::path::Path;

/// The directory of the ACL files.
pub(crate) const ACL_DIRECTORY: &str = "/acl";
/// The line of an ACL file that stands for everybody.
pub const EVERYBODY: &str = "*";

/// The ACL of those who decide about access and members.
pub const ADMINS: &str = "admins";
/// In a cell with groups, the ACL of those who may read everything but its secrets.
pub const READERS: &str = "cell-readers";
/// No other principal has a name that begins with `#`: see [`Principal::named`].
const SUPERUSER: &str = "#superuser";
/// Maximum length of a principal's name in bytes.
pub const MAX_PRINCIPAL_BYTES: usize = 256;

/// A caller's authenticated name. Anonymous callers have the empty name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Principal(Arc<str>);

impl Principal {
    /// A principal with a name that was checked.
    pub(crate) fn with_checked_name(name: &str) -> Principal {
        Principal(Arc::from(name))
    }

    /// The principal of unauthenticated callers.
    pub fn anonymous() -> Principal {
        Principal::default()
    }

    /// The principal that may do everything, whatever the ACLs say. No ACL can list it, and no ordinary token names it.
    pub fn superuser() -> Principal {
        Principal(Arc::from(SUPERUSER))
    }

    /// Whether this principal may do everything.
    pub fn is_superuser(&self) -> bool {
        &*self.0 == SUPERUSER
    }

    /// The name, which is empty for anonymous callers.
    pub fn name(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if self.0.is_empty() { "anonymous" } else { self.0.trim_start_matches('#') })
    }
}

/// The ACLs of a node. Each is the name of a file in `/acl` that lists principals, one per line. An empty
/// name allows everybody.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct AclNames {
    /// Who may read and watch the node.
    pub read: Arc<str>,
    /// Who may write, lock and delete the node, and create nodes in it.
    pub write: Arc<str>,
    /// The ACL for changing these names.
    pub change_acl: Arc<str>,
}

impl AclNames {
    /// The name of the ACL for this right.
    pub fn of(&self, right: Right) -> &str {
        match right {
            Right::Read => &self.read,
            Right::Write => &self.write,
            Right::ChangeAcl => &self.change_acl,
        }
    }
}

/// What a principal may do with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Right {
    /// Read and watch it.
    Read,
    /// Write, lock and delete it, and create nodes in it.
    Write,
    /// Change the ACL names of the node.
    ChangeAcl,
}

impl fmt::Display for Right {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Right::Read => "read",
            Right::Write => "write",
            Right::ChangeAcl => "change the ACL of",
        })
    }
}

/// Whether this is the path of an ACL file.
pub(crate) fn is_acl_file(path: &Path) -> bool {
    path.parent().is_some_and(|parent| parent.as_str() == ACL_DIRECTORY)
}
