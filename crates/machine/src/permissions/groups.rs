//! The groups of a cell, as tools see them (guarantee A-13).

use std::collections::BTreeSet;

use crate::state::State;

/// In a cell with groups, the read ACL of whatever was not granted to anybody.
pub const ADMINS_AND_READERS: &str = "admins+readers";

/// The directories that readers do not get. Proxies keep their private keys in the first, and route tables can have
/// password hashes.
pub const SECRET_DIRECTORIES: [&str; 2] = ["/certificates", "/routes"];

/// Whether ACL files can include others, and the lists of administrators and readers apply to etcd's keys.
pub fn uses_groups(state: &State) -> bool {
    state.tree.acls.uses_groups()
}

/// The names that an ACL lists, also through other files. This checks no permission.
pub fn members(state: &State, acl: &str) -> BTreeSet<String> {
    state.tree.acls.members(acl)
}
