//! Who may use which keys (guarantee V-5).
//!
//! While etcd's Auth is enabled, its users and roles decide. Otherwise the keyspace is open to everybody, unless the
//! cell has ACLs: then it is open only to the principals in the ACL [`ACL`]. A superuser may always do everything.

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

/// What one caller may do with one state of the keyspace.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    keyspace: &'a Keyspace,
    /// `None`: the caller may do everything.
    user: Option<(&'a str, Option<&'a User>)>,
}

impl<'a> Access<'a> {
    /// Without a token, the name of the principal is that of the user. `acls_allow` is asked only if Auth is disabled.
    pub(crate) fn of(
        keyspace: &'a Keyspace,
        principal: &'a Principal,
        token: Option<&'a Token>,
        acls_allow: impl FnOnce() -> bool,
    ) -> Result<Access<'a>, Error> {
        let auth = &keyspace.auth;
        let everything = Access { keyspace, user: None };
        if principal.is_superuser() {
            return Ok(everything);
        }
        if !auth.is_enabled {
            return if acls_allow() { Ok(everything) } else { Err(Error::PermissionDenied) };
        }
        let name = token.map_or(principal.name(), |token| &token.user);
        let user = auth.user(name).ok();
        match token {
            None if name.is_empty() => Err(Error::UserEmpty),
            Some(token) if user.is_none_or(|user| user.password_revision > token.revision) => {
                Err(Error::InvalidToken)
            }
            _ if user.is_some_and(|user| user.has_role(ROOT)) => Ok(everything),
            _ => Ok(Access { keyspace, user: Some((name, user)) }),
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
        permitted(self.covers(range, |grant| grant.read))
    }

    /// Refuses a caller that may not read all keys of a lease.
    pub fn permit_reading_lease(&self, lease: i64) -> Result<(), Error> {
        self.keys_of(lease).try_for_each(|key| self.permit_read(&key))
    }

    pub(super) fn permit_write(&self, range: &KeyRange) -> Result<(), Error> {
        permitted(self.covers(range, |grant| grant.write))
    }

    pub(super) fn permit_using_lease(&self, lease: i64) -> Result<(), Error> {
        self.keys_of(lease).try_for_each(|key| self.permit_write(&key))
    }

    /// Whether the caller may do everything, so that nothing needs to be checked.
    pub fn is_unlimited(&self) -> bool {
        self.user.is_none()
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
