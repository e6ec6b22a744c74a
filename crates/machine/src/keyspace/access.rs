//! Who may use which keys (guarantee V-5).
//!
//! While etcd's Auth is enabled, its users and roles decide. Otherwise the keyspace is open to everybody, unless the
//! cell has ACLs: then it is open only to the principals in the ACL [`ACL`]. A superuser may always do everything.
//! In a cell with groups, administrators may do so too, and readers may read all keys.

use serde::{Deserialize, Serialize};

use super::Keyspace;
use super::auth::{Grant, ROOT, User};
use super::error::Error;
use super::key_range::KeyRange;
use crate::names::principal::Principal;

/// The name of the ACL that opens the keyspace in a cell that has ACLs.
pub const ACL: &str = "etcd";

/// The claims of a token whose signature is valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Token {
    /// The name of the user.
    pub user: String,
    /// The Auth revision at which the password was checked.
    pub revision: u64,
}

/// What the cell's ACL files give a caller, besides the roles of etcd's Auth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ByAcls {
    Nothing,
    Reading,
    Everything,
}

/// What one caller may do with one state of the keyspace.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    keyspace: &'a Keyspace,
    /// `None`: the caller may do everything.
    user: Option<(&'a str, Option<&'a User>)>,
    /// It may read all keys, whatever its roles are.
    is_reader: bool,
}

impl<'a> Access<'a> {
    /// Without a token, the name of the principal is that of the user.
    pub(crate) fn of(
        keyspace: &'a Keyspace,
        principal: &'a Principal,
        token: Option<&'a Token>,
        by_acls: ByAcls,
    ) -> Result<Access<'a>, Error> {
        let auth = &keyspace.auth;
        let everything = Access { keyspace, user: None, is_reader: false };
        if principal.is_superuser() || by_acls == ByAcls::Everything {
            return Ok(everything);
        }
        let is_reader = by_acls == ByAcls::Reading;
        if !auth.is_enabled {
            return permitted(is_reader).map(|()| Access { keyspace, user: Some(("", None)), is_reader });
        }
        let name = token.map_or(principal.name(), |token| &token.user);
        let user = auth.user(name).ok();
        match token {
            None if name.is_empty() && !is_reader => Err(Error::UserEmpty),
            Some(token) if user.is_none_or(|user| user.password_revision > token.revision) => {
                Err(Error::InvalidToken)
            }
            _ if user.is_some_and(|user| user.has_role(ROOT)) => Ok(everything),
            _ => Ok(Access { keyspace, user: Some((name, user)), is_reader }),
        }
    }

    /// Refuses a caller without the role `root`.
    pub fn permit_administration(&self) -> Result<(), Error> {
        permitted(self.user.is_none())
    }

    /// Refuses a caller that may not see a user: anybody but this user and `root`.
    pub fn permit_user(&self, name: &str) -> Result<(), Error> {
        permitted(self.user.is_none_or(|(own, _)| own == name))
    }

    /// Refuses a caller that has neither this role nor `root`.
    pub fn permit_role(&self, role: &str) -> Result<(), Error> {
        permitted(self.user.is_none_or(|(_, user)| user.is_some_and(|user| user.has_role(role))))
    }

    /// Refuses a caller that may not read all of a range.
    pub fn permit_read(&self, range: &KeyRange) -> Result<(), Error> {
        permitted(self.is_reader || self.covers(range, |grant| grant.read))
    }

    /// Refuses a caller that may not read all keys of a lease.
    pub fn permit_reading_lease(&self, lease: i64) -> Result<(), Error> {
        self.keys_of(lease).try_for_each(|key| self.permit_read(&key))
    }

    /// Refuses a caller that may not write all of a range.
    #[doc(hidden)]
    pub fn permit_write(&self, range: &KeyRange) -> Result<(), Error> {
        permitted(self.covers(range, |grant| grant.write))
    }

    /// Only its keys protect a lease, so a reader could otherwise end one that has none yet.
    pub(super) fn permit_changing_leases(&self) -> Result<(), Error> {
        permitted(!self.is_reader || self.user.is_some_and(|(_, user)| user.is_some()))
    }

    pub(super) fn permit_using_lease(&self, lease: i64) -> Result<(), Error> {
        self.keys_of(lease).try_for_each(|key| self.permit_write(&key))
    }

    /// Whether the caller may do everything, so that nothing needs to be checked.
    pub fn is_unlimited(&self) -> bool {
        self.user.is_none()
    }

    /// Whether the caller is an administrator or a reader of the cell, or has the role `root`.
    #[doc(hidden)]
    pub fn reads_everything(&self) -> bool {
        self.is_unlimited() || self.is_reader
    }

    fn keys_of(&self, lease: i64) -> impl Iterator<Item = KeyRange> {
        let keys = (!self.is_unlimited()).then(|| self.keyspace.store.keys_of_lease(lease));
        keys.into_iter().flatten().cloned().map(KeyRange::key)
    }

    /// Whether grants of the caller, which may belong to several roles, leave no gap in a range.
    fn covers(&self, range: &KeyRange, counts: impl Fn(&Grant) -> bool) -> bool {
        let Some((_, user)) = self.user else { return true };
        let roles = user
            .into_iter()
            .flat_map(|user| &user.roles)
            .filter_map(|role| self.keyspace.auth.role(role).ok());
        let mut granted =
            roles.flat_map(|role| &role.grants).filter(|grant| counts(grant)).map(|grant| &grant.range);
        if range.is_key() || range.is_empty() {
            return granted.any(|granted| granted.contains(&range.start));
        }
        let mut granted: Vec<_> = granted.collect();
        granted.sort_unstable();
        let mut reached = range.start.clone();
        for granted in granted {
            if granted.contains(&reached) {
                match granted.successor() {
                    Some(next) if range.contains(&next) => reached = next,
                    _ => return true,
                }
            }
        }
        false
    }
}

fn permitted(is_permitted: bool) -> Result<(), Error> {
    if is_permitted { Ok(()) } else { Err(Error::PermissionDenied) }
}
