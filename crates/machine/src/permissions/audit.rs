//! Lists what a principal may do in each store (guarantee A-11).

use bytes::Bytes;

use super::groups::uses_groups;
use super::refusals::NameUse;
use super::{Permissions, READ};
use crate::consul::{ROOT, folder_of};
use crate::keyspace::KeyRange;
use crate::names::path::Path;
use crate::names::principal::{Principal, READERS, Right};
use crate::names::scope::Scope;
use crate::names::store::Store;
use crate::results::stat::NodeKind;
use crate::state::State;
use crate::tree::node::Node;

/// A principal's rights in a part of a store. They apply to all of that part, except where a later one names less of it.
/// Those in etcd's keys add up instead.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entitlement {
    /// The part, for people: `/apps/shop`, `vault/*` or `*`.
    pub part: String,
    /// [`Right::ChangeAcl`] stands for administration.
    pub rights: Vec<Right>,
    /// The node whose ACLs give the rights.
    node: Option<Path>,
}

const ALL_KEYS: &str = "*";
const RIGHTS: [Right; 3] = [Right::Read, Right::Write, Right::ChangeAcl];

impl Entitlement {
    fn new(part: String, has: [bool; 3], node: Option<&Path>) -> Entitlement {
        let rights = RIGHTS.into_iter().zip(has).filter_map(|(right, has)| has.then_some(right)).collect();
        Entitlement { part, rights, node: node.cloned() }
    }

    fn of_all_keys(has_all_rights: bool) -> Entitlement {
        Entitlement::new(ALL_KEYS.to_owned(), [has_all_rights; 3], None)
    }
}

/// What a principal may do in a store. The first item is about all of it. This may go through the whole tree.
pub fn entitlements<'a>(
    state: &'a State,
    principal: &'a Principal,
    store: Store,
) -> Box<dyn Iterator<Item = Entitlement> + 'a> {
    let permissions = state.permissions(principal);
    match store {
        Store::Tree => Box::new(permissions.in_tree()),
        Store::Etcd => Box::new(permissions.in_keyspace().into_iter()),
        Store::Consul => Box::new(permissions.in_consul().into_iter()),
    }
}

/// Whether an administrator may learn of an entitlement. Where everybody is one, ACLs and etcd's Auth still hide names.
pub fn may_learn(state: &State, administrator: &Principal, entitlement: &Entitlement) -> bool {
    let permissions = state.permissions(administrator);
    permissions.manages(&Path::root())
        || match &entitlement.node {
            Some(node) => node.parent().is_none_or(|directory| permissions.permit(&directory, READ).is_ok()),
            None => entitlement.rights.is_empty() || state.permit_import(administrator, None).is_ok(),
        }
}

/// Whether a principal may learn of one of its own entitlements. One without rights may name a node that is hidden from it.
pub fn may_learn_own(state: &State, principal: &Principal, entitlement: &Entitlement) -> bool {
    let node = entitlement.node.as_ref().and_then(|path| Some((path, state.node(path)?)));
    entitlement.part == ALL_KEYS
        || node.is_none_or(|(path, node)| state.permissions(principal).knows(path, node, NameUse::Otherwise))
}

/// Whether a principal is an administrator of a cell in which not everybody is one.
pub fn manages_cell(state: &State, principal: &Principal) -> bool {
    state.permissions(principal).manages(&Path::root())
}

impl Permissions<'_> {
    fn by_acls(self, node: &Node) -> [bool; 3] {
        RIGHTS.map(|right| self.may(&node.acl, right))
    }

    /// Nobody changes a mirror, whatever its ACLs say.
    fn on_node(self, path: &Path, node: &Node) -> [bool; 3] {
        let is_mirrored =
            self.state.mirrors().any(|mirror| mirror.target.contains(&Scope::Tree(path.clone())));
        let [read, write, change_acl] = self.by_acls(node);
        [read, write && !is_mirrored, change_acl && !is_mirrored]
    }

    fn in_tree(self) -> impl Iterator<Item = Entitlement> {
        // Siblings follow each other, so their directory is looked up once.
        let mut directory: Option<(Path, [bool; 3])> = None;
        self.state.nodes().filter(|(path, _)| !path.is_internal()).filter_map(move |(path, node)| {
            if directory.as_ref().is_none_or(|(directory, _)| !path.is_child_of(directory)) {
                directory = path.parent().and_then(|parent| {
                    let rights = self.on_node(&parent, self.state.node(&parent)?);
                    Some((parent, rights))
                });
            }
            let rights = self.on_node(path, node);
            let differs = directory.as_ref().is_none_or(|(_, above)| *above != rights);
            differs.then(|| Entitlement::new(path.as_str().to_owned(), rights, Some(path)))
        })
    }

    fn in_keyspace(self) -> Vec<Entitlement> {
        let is_unlimited = self.state.permit_import(self.principal, None).is_ok();
        let auth = self.state.keyspace.auth();
        let user = auth.user(self.principal.name()).ok().filter(|_| auth.is_enabled() && !is_unlimited);
        let roles = user.into_iter().flat_map(|user| &user.roles).filter_map(|name| auth.role(name).ok());
        let granted = roles.flat_map(|role| &role.grants).map(|grant| {
            Entitlement::new(describe_keys(&grant.range), [grant.read, grant.write, false], None)
        });
        let is_reader =
            uses_groups(self.state) && self.state.tree.acls.allows(self.principal, READERS, self.state.rules);
        let of_all = Entitlement::new(
            ALL_KEYS.to_owned(),
            [is_unlimited || is_reader, is_unlimited, is_unlimited],
            None,
        );
        std::iter::once(of_all).chain(granted).collect()
    }

    fn in_consul(self) -> Vec<Entitlement> {
        let root = Path::internal(ROOT);
        let on_directory = |path: &Path| {
            self.state
                .node(path)
                .filter(|node| node.kind.tag() == NodeKind::Directory)
                .map(|node| self.by_acls(node))
        };
        let Some(on_root) = on_directory(&root) else {
            return vec![Entitlement::of_all_keys(!self.state.uses_acls() || self.principal.is_superuser())];
        };
        let exceptions = self.state.tree.below(&root, usize::MAX).into_iter().filter_map(|path| {
            let rights = on_directory(&path)?;
            let part = format!("{}/*", folder_of(&path)?);
            (on_directory(&path.parent()?)? != rights).then(|| Entitlement::new(part, rights, Some(&path)))
        });
        std::iter::once(Entitlement::new(ALL_KEYS.to_owned(), on_root, Some(&root)))
            .chain(exceptions)
            .collect()
    }
}

/// A range of keys for people, such as `/app/*`.
pub fn describe_keys(range: &KeyRange) -> String {
    let text = |key: &Bytes| String::from_utf8_lossy(key).escape_debug().to_string();
    let start = text(&range.start);
    if range.is_open() && matches!(*range.start, [] | [0]) {
        ALL_KEYS.to_owned()
    } else if *range == KeyRange::prefix(range.start.clone()) {
        format!("{start}*")
    } else if range.is_key() {
        start
    } else if range.is_open() {
        format!("from {start} on")
    } else {
        format!("from {start} until before {}", text(&range.end))
    }
}
