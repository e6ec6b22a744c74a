//! Finds permissions that are probably not what the operator has meant (guarantee A-11).

use super::acl_names::acl_file;
use super::audit::entitlements;
use crate::consul::{AGENTS, NODES, ROOT};
use crate::keyspace::ACL;
use crate::names::path::Path;
use crate::names::principal::{Principal, Right};
use crate::names::store::Store;
use crate::state::State;
use crate::tree::node::Node;

/// Whether anonymous callers may write somewhere in a store, or give themselves that right. This may go through the
/// whole tree.
pub fn is_open_to_anonymous(state: &State, store: Store) -> bool {
    let exists = store != Store::Consul || state.consul.is_some();
    exists
        && entitlements(state, &Principal::anonymous(), store)
            .flat_map(|it| it.rights)
            .any(|right| right != Right::Read)
}

/// The ACLs that include more files, or more deeply, than counts.
pub fn overlong_acls(state: &State) -> impl Iterator<Item = &str> {
    state.tree.acls.cut()
}

/// Whether a store has data that only a superuser can use, because the node with its ACLs is missing.
pub fn is_shut(state: &State, store: Store) -> bool {
    state.uses_acls()
        && match store {
            Store::Tree => false,
            Store::Etcd => {
                let keyspace = state.keyspace();
                let has_data = keyspace.store().key_count() > 0 || keyspace.leases().iter().next().is_some();
                has_data
                    && !keyspace.auth().is_enabled()
                    && acl_file(ACL).is_ok_and(|file| state.node(&file).is_none())
            }
            Store::Consul => {
                let has_data =
                    state.consul.as_ref().is_some_and(|it| it.keys.count() + it.sessions.count() > 0);
                has_data && state.tree.directory_node(&Path::internal(ROOT)).is_err()
            }
        }
}

/// Whether a cell with ACLs lets applications change the nodes of Consul's catalog, and so the services of others.
/// Applications are those who may create a service, unless only administrators may.
pub fn are_nodes_shared(state: &State) -> bool {
    let Some((root, services)) = state.node(&Path::root()).zip(state.node(&Path::internal("/services")))
    else {
        return false;
    };
    let everybody = state.permissions_of_everybody();
    let is_shared = |node: &Node| {
        everybody.has_any(node, &[Right::Write, Right::ChangeAcl])
            || (node.acl.write == services.acl.write && node.acl.write != root.acl.change_acl)
    };
    let has_shared = |name: &str| {
        let directory = Path::internal(&format!("/services/{name}"));
        is_shared(state.node(&directory).unwrap_or(services))
            || state
                .tree
                .below(&directory, usize::MAX)
                .iter()
                .filter_map(|path| state.node(path))
                .any(is_shared)
    };
    state.uses_acls() && state.consul.is_some() && [NODES, AGENTS].into_iter().any(has_shared)
}
