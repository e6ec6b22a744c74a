//! Finds all principals in the ACL files and in etcd's Auth, with what was granted to each.
//!
//! The cell stores no grants besides these, so an edit by hand or with `etcdctl` shows here too.

use std::collections::{BTreeMap, BTreeSet};

use bramah_machine::internal::access::{
    ADMINS, AclLine, DISCOVERY, EVERYBODY, READERS, describe_keys, members, uses_groups,
};
use bramah_machine::keyspace::{ACL as ETCD, Auth, Grant, KeyRange, ROOT};
use bramah_machine::{Kind, Path, Principal, Refusal, Right, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::privilege::{ALL_SERVICES, Privilege, PrivilegeKind, SERVICES, acl_of, etcd_role_of, parse_acl};
use crate::identity::revocation::REVOKED_TOKENS;

/// Who has rights in a cell.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct Principals {
    /// Whether ACL files can include others, so that no grant copies the names of the administrators.
    pub uses_groups: bool,
    /// Those in `/acl/admins`, and in the files that it includes.
    pub administrators: Vec<String>,
    /// In the order of their names.
    pub principals: Vec<Holder>,
    /// The services that everybody may look up.
    pub public: Vec<Privilege>,
    /// Some ACL files, or etcd's users, are hidden from the caller.
    pub partial: bool,
}

/// A principal with what it was given.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct Holder {
    /// Besides principals, there can be `*` for everybody, and `#include NAME` for a group.
    pub name: String,
    pub privileges: Vec<Privilege>,
    /// In a cell without groups: what it has only because its name was copied for one of its privileges.
    pub copies: Vec<Privilege>,
    /// The ACL files and etcd roles that give it something for which there is no grant.
    pub other: Vec<String>,
    /// Whether it can sign in to etcd's Auth.
    pub has_password: bool,
}

/// All principals, for an administrator or a reader.
pub fn principals(state: &State, caller: &Principal) -> Result<Principals, Refusal> {
    let readers = members(state, READERS);
    if !(uses_groups(state) && (readers.contains(caller.name()) || readers.contains(EVERYBODY))) {
        state.permissions(caller).permit_administration()?;
    }
    let mut survey = Survey { state, lists: BTreeMap::new(), holders: BTreeMap::new(), is_partial: false };
    survey.read_lists(caller)?;
    survey.add_lists();
    let auth = state.keyspace().auth();
    let may_see_users = state.permit_import(caller, None).is_ok()
        || state.keyspace_access(caller, None).is_ok_and(|access| access.reads_everything());
    if may_see_users {
        survey.add_users(auth);
    }
    Ok(Principals {
        uses_groups: uses_groups(state),
        administrators: Vec::from_iter(members(state, ADMINS)),
        public: public_services(state),
        partial: survey.is_partial || (auth.is_enabled() && !may_see_users),
        principals: survey.holders.into_values().map(|holder| finished(holder, uses_groups(state))).collect(),
    })
}

struct Survey<'a> {
    state: &'a State,
    /// The lines of each ACL file.
    lists: BTreeMap<&'a str, BTreeSet<AclLine>>,
    holders: BTreeMap<String, Holder>,
    is_partial: bool,
}

/// What a principal's line in an ACL file stands for.
enum Meaning {
    Privilege(Privilege),
    /// It belongs to a privilege that another file shows, or has no effect.
    Nothing,
    Other,
}

impl Survey<'_> {
    fn read_lists(&mut self, caller: &Principal) -> Result<(), Refusal> {
        let state = self.state;
        let directory = Path::parse("/acl").expect("a valid name");
        state.permissions(caller).read(&directory)?;
        for (path, node) in state.children(&directory) {
            match &node.kind {
                _ if path.as_str() == REVOKED_TOKENS => {}
                Kind::File(_) if !state.permissions(caller).may(&node.acl, Right::Read) => {
                    self.is_partial = true
                }
                Kind::File(file) => {
                    drop(self.lists.insert(path.name(), AclLine::all_in(file.contents()).collect()))
                }
                Kind::Directory { .. } | Kind::Counter(_) => {}
            }
        }
        Ok(())
    }

    fn add_lists(&mut self) {
        let mut found = Vec::new();
        for (acl, lines) in &self.lists {
            for line in lines {
                let meaning = match line {
                    AclLine::Name(name) if Principal::named(name).is_ok() => self.meaning(acl, line),
                    AclLine::Include(group) if !uses_groups(self.state) || is_standard(acl, group) => {
                        Meaning::Nothing
                    }
                    AclLine::Name(_) | AclLine::Include(_) => Meaning::Other,
                };
                found.push((*acl, line.to_string(), meaning));
            }
        }
        for (acl, name, meaning) in found {
            match meaning {
                Meaning::Privilege(privilege) => self.holder(&name).privileges.push(privilege),
                Meaning::Nothing => {}
                Meaning::Other => self.holder(&name).other.push(format!("/acl/{acl}")),
            }
        }
    }

    fn meaning(&self, acl: &str, line: &AclLine) -> Meaning {
        let of = |kind| Meaning::Privilege(Privilege::of(kind));
        match acl {
            ADMINS => of(PrivilegeKind::Admin),
            READERS if uses_groups(self.state) => of(PrivilegeKind::Reader),
            DISCOVERY => of(PrivilegeKind::Discovery),
            ALL_SERVICES => of(PrivilegeKind::AllServices),
            ETCD if self.state.keyspace().auth().is_enabled() => Meaning::Nothing,
            ETCD => of(PrivilegeKind::AllKeys),
            _ => parse_acl(acl).map_or(Meaning::Other, |(right, path)| self.meaning_at(&path, right, line)),
        }
    }

    /// The meaning of a line in one of the two ACLs that a grant of this directory writes.
    fn meaning_at(&self, path: &str, right: Right, line: &AclLine) -> Meaning {
        let is_in = |acl: &str| self.lists.get(acl).is_some_and(|lines| lines.contains(line));
        let Some(node) = Path::parse(path).ok().and_then(|path| self.state.node(&path)) else {
            return Meaning::Other;
        };
        let has = |right| node.acl.of(right) == acl_of(right, path) && is_in(node.acl.of(right));
        let is_grantable = !path.ends_with('*') && !matches!(path.split('/').nth(1), Some("" | "acl" | "ls"));
        let service =
            path.strip_prefix("/services/").filter(|name| !name.contains('/') && !name.starts_with('.'));
        match (right, service) {
            _ if !is_grantable || !has(right) => Meaning::Other,
            // A release wrote these for `--directory /services`. They do not reach services with ACLs of their own.
            (Right::Write, _) if path == SERVICES => {
                if is_in(ALL_SERVICES) {
                    Meaning::Nothing
                } else {
                    Meaning::Other
                }
            }
            (Right::Read, _) if has(Right::Write) && path != SERVICES => Meaning::Nothing,
            (Right::Read, _) => Meaning::Privilege(Privilege::of_directory(path, true)),
            _ if has(Right::Read) => Meaning::Privilege(Privilege::of_directory(path, false)),
            (_, Some(name)) => Meaning::Privilege(Privilege::named(PrivilegeKind::Service, name, false)),
            (_, None) => Meaning::Other,
        }
    }

    fn add_users(&mut self, auth: &Auth) {
        for (name, user) in auth.users() {
            let holder = self.holder(name);
            holder.has_password = user.password.is_some();
            if user.roles.is_empty() {
                holder.other.push("an etcd user without a role".to_owned());
            }
            let is_grantable = auth.is_enabled() && name != ROOT && Principal::named(name).is_ok();
            for role in &user.roles {
                if is_grantable && role == ROOT {
                    holder.privileges.push(Privilege::of(PrivilegeKind::AllKeys));
                } else if is_grantable && *role == etcd_role_of(name) {
                    for grant in auth.role(role).into_iter().flat_map(|role| &role.grants) {
                        match privilege_of(grant) {
                            Some(privilege) => holder.privileges.push(privilege),
                            None => holder.other.push(format!("etcd's keys {}", describe_keys(&grant.range))),
                        }
                    }
                } else {
                    holder.other.push(format!("etcd's role {}", role.escape_debug()));
                }
            }
        }
    }

    fn holder(&mut self, name: &str) -> &mut Holder {
        let name = name.replace(char::is_control, "\u{fffd}");
        self.holders.entry(name).or_insert_with_key(|name| Holder { name: name.clone(), ..Holder::default() })
    }
}

/// Whether `bramah init` and the grants put this `#include` line into this file.
fn is_standard(acl: &str, group: &str) -> bool {
    match group {
        ADMINS => true,
        READERS => !acl.starts_with("write:") && ![ADMINS, ALL_SERVICES, ETCD].contains(&acl),
        ALL_SERVICES => acl.starts_with("write:services"),
        _ => false,
    }
}

fn privilege_of(Grant { range, read, write }: &Grant) -> Option<Privilege> {
    if *read && !*write && range.is_open() && *range.start == [0] {
        return Some(Privilege::named(PrivilegeKind::AllKeys, "", true));
    }
    let prefix = str::from_utf8(&range.start)
        .ok()
        .filter(|it| !it.ends_with('*') && !it.contains(char::is_control))?;
    (*read && *range == KeyRange::prefix(range.start.clone()))
        .then(|| Privilege::named(PrivilegeKind::Keys, prefix, !*write))
}

/// Sorts the privileges, and tells them from their copies.
fn finished(mut holder: Holder, uses_groups: bool) -> Holder {
    holder.privileges.sort();
    holder.privileges.dedup();
    if !uses_groups {
        let copied = Vec::from_iter(holder.privileges.iter().filter(|it| it.name.is_empty()).cloned());
        let is_copy = |privilege: &mut Privilege| copied.iter().any(|it| it.is_copied_as(privilege));
        holder.copies = holder.privileges.extract_if(.., is_copy).collect();
    }
    holder
}

fn public_services(state: &State) -> Vec<Privilege> {
    let registry = Path::parse(SERVICES).expect("a valid name");
    if state.node(&registry).is_some_and(|node| node.acl.read.is_empty()) {
        return vec![Privilege::of(PrivilegeKind::AllServices)];
    }
    let public = state
        .children(&registry)
        .filter(|(path, node)| node.acl.read.is_empty() && !path.name().starts_with('.'));
    public.map(|(path, _)| Privilege::named(PrivilegeKind::Service, path.name(), false)).collect()
}
