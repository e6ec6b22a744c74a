//! etcd's users and roles, and the commands that change them.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::error::Error;
use super::key_range::KeyRange;

/// The name of the user, and of the role, that may do everything.
pub const ROOT: &str = "root";

/// Maximum length of a user name, role name or password hash.
pub const MAX_NAME_BYTES: usize = 1_024;
/// Maximum number of users, and of roles.
const MAX_NAMES: usize = 100_000;
/// About how much memory a user or a role takes besides its lists, and an item of a list besides its text.
const ENTRY_BYTES: u64 = 256;
const ITEM_BYTES: usize = 64;
/// Maximum number of roles of a user.
const MAX_ROLES: usize = 1_000;
/// Maximum size of a role with its grants.
const MAX_ROLE_BYTES: u64 = 1 << 20;

/// The users and roles.
#[derive(Clone)]
pub struct Auth {
    pub(crate) is_enabled: bool,
    pub(crate) revision: u64,
    pub(crate) users: OrdMap<String, Arc<User>>,
    pub(crate) roles: OrdMap<String, Arc<Role>>,
    pub(crate) token_key: Option<[u8; 32]>,
    /// The size of all users and roles.
    pub(super) bytes: u64,
}

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct User {
    /// The bcrypt password hash; `None` if the user signs in only by certificate.
    pub password: Option<Bytes>,
    /// The roles, in their order.
    pub roles: Vec<String>,
    /// The revision of [`Auth`] that set the password. Older tokens are invalid.
    pub password_revision: u64,
}

/// A role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Role {
    /// What it allows, in the order of the first keys.
    pub grants: Vec<Grant>,
}

/// The permission to use a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Grant {
    /// The keys.
    pub range: KeyRange,
    /// Whether they may be read and watched.
    pub read: bool,
    /// Whether they may be put and deleted.
    pub write: bool,
}

/// A change of users or roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each is the call of etcd with this name")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum AuthChange {
    Enable,
    Disable,
    AddUser { name: String, password: Option<Bytes> },
    DeleteUser { name: String },
    ChangePassword { name: String, password: Bytes },
    GrantRole { user: String, role: String },
    RevokeRole { user: String, role: String },
    AddRole { name: String },
    DeleteRole { name: String },
    GrantPermission { role: String, grant: Grant },
    RevokePermission { role: String, range: KeyRange },
}

impl Default for Auth {
    fn default() -> Auth {
        Auth {
            is_enabled: false,
            revision: 1,
            users: OrdMap::new(),
            roles: OrdMap::new(),
            token_key: None,
            bytes: 0,
        }
    }
}

impl fmt::Debug for Auth {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The passwords and the key are left out.
        let mut shown = formatter.debug_struct("Auth");
        shown.field("is_enabled", &self.is_enabled).field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl Auth {
    /// Whether callers must be users.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Grows with each change of a user or role.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A user.
    pub fn user(&self, name: &str) -> Result<&User, Error> {
        self.users.get(name).map(|user| &**user).ok_or(Error::UserNotFound)
    }

    /// A role.
    pub fn role(&self, name: &str) -> Result<&Role, Error> {
        self.roles.get(name).map(|role| &**role).ok_or(Error::RoleNotFound)
    }

    /// All users, in the order of their names.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (&**name, &**user))
    }

    /// All roles, in the order of their names.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &Role)> {
        self.roles.iter().map(|(name, role)| (&**name, &**role))
    }

    /// The secret with which all replicas sign tokens; `None` until somebody has signed in.
    pub fn token_key(&self) -> Option<&[u8; 32]> {
        self.token_key.as_ref()
    }

    pub(super) fn change(&mut self, change: AuthChange) -> Result<(), Error> {
        let protects = |name: &str| self.is_enabled && name == ROOT;
        match change {
            AuthChange::Enable => return self.enable(),
            AuthChange::Disable if !self.is_enabled => return Ok(()),
            AuthChange::Disable => (self.is_enabled, self.token_key) = (false, None),
            AuthChange::DeleteUser { name } | AuthChange::DeleteRole { name } if protects(&name) => {
                return Err(Error::InvalidAuthChange);
            }
            AuthChange::RevokeRole { user, role } if protects(&user) && protects(&role) => {
                return Err(Error::InvalidAuthChange);
            }
            AuthChange::AddUser { name, password } => {
                self.add_user(
                    name,
                    User { password, roles: Vec::new(), password_revision: self.revision + 1 },
                )?;
            }
            AuthChange::DeleteUser { name } => {
                self.bytes -= self.users.remove(&name).ok_or(Error::UserNotFound)?.bytes(&name)
            }
            AuthChange::ChangePassword { name, password } => {
                let user = self.user(&name)?.clone();
                let password = user.password.map(|_| password);
                self.set_user(name, User { password, password_revision: self.revision + 1, ..user })?;
            }
            AuthChange::GrantRole { user: name, role } => {
                let mut user = self.user(&name)?.clone();
                if role != ROOT {
                    self.role(&role)?;
                }
                let Err(place) = user.roles.binary_search(&role) else { return Ok(()) };
                user.roles.insert(place, role);
                self.set_user(name, user)?;
            }
            AuthChange::RevokeRole { user: name, role } => {
                let mut user = self.user(&name)?.clone();
                user.roles.remove(user.roles.binary_search(&role).map_err(|_| Error::RoleNotGranted)?);
                self.set_user(name, user)?;
            }
            AuthChange::AddRole { name } => self.add_role(name, Role::default())?,
            AuthChange::DeleteRole { name } => self.delete_role(&name)?,
            AuthChange::GrantPermission { role, grant } => self.grant(role, grant)?,
            AuthChange::RevokePermission { role: name, range } => {
                let mut role = self.role(&name)?.clone();
                let granted = role.grants.iter().position(|grant| grant.range == range);
                role.grants.remove(granted.ok_or(Error::PermissionNotGranted)?);
                self.set_role(name, role)?;
            }
        }
        self.revision += 1;
        Ok(())
    }

    pub(crate) fn enable(&mut self) -> Result<(), Error> {
        if !self.user(ROOT).map_err(|_| Error::NoRootUser)?.has_role(ROOT) {
            return Err(Error::NoRootRole);
        }
        self.is_enabled = true;
        Ok(())
    }

    pub(crate) fn add_user(&mut self, name: String, user: User) -> Result<(), Error> {
        match () {
            () if name.is_empty() => Err(Error::UserEmpty),
            () if self.users.contains_key(&name) => Err(Error::UserExists),
            () if self.users.len() >= MAX_NAMES => Err(Error::NoSpace),
            () => self.set_user(name, user),
        }
    }

    fn set_user(&mut self, name: String, user: User) -> Result<(), Error> {
        let texts =
            user.roles.iter().chain([&name]).map(String::len).chain(user.password.as_ref().map(Bytes::len));
        if texts.max() > Some(MAX_NAME_BYTES) || user.roles.len() > MAX_ROLES {
            return Err(Error::TooLarge);
        }
        self.bytes += user.bytes(&name);
        self.bytes -= self.users.insert(name.clone(), Arc::new(user)).map_or(0, |old| old.bytes(&name));
        Ok(())
    }

    pub(crate) fn add_role(&mut self, name: String, role: Role) -> Result<(), Error> {
        match () {
            () if name.is_empty() => Err(Error::RoleEmpty),
            () if self.roles.contains_key(&name) => Err(Error::RoleExists),
            () if self.roles.len() >= MAX_NAMES => Err(Error::NoSpace),
            () => self.set_role(name, role),
        }
    }

    fn set_role(&mut self, name: String, role: Role) -> Result<(), Error> {
        if name.len() > MAX_NAME_BYTES || role.bytes(&name) > MAX_ROLE_BYTES {
            return Err(Error::TooLarge);
        }
        self.bytes += role.bytes(&name);
        self.bytes -= self.roles.insert(name.clone(), Arc::new(role)).map_or(0, |old| old.bytes(&name));
        Ok(())
    }

    fn delete_role(&mut self, role: &str) -> Result<(), Error> {
        self.bytes -= self.roles.remove(role).ok_or(Error::RoleNotFound)?.bytes(role);
        for (name, user) in self.users.clone().into_iter().filter(|(_, user)| user.has_role(role)) {
            let roles = user.roles.iter().filter(|other| *other != role).cloned().collect();
            self.set_user(name, User { roles, ..(*user).clone() })?;
        }
        Ok(())
    }

    fn grant(&mut self, name: String, grant: Grant) -> Result<(), Error> {
        if grant.range.start.is_empty() || grant.range.is_empty() {
            return Err(Error::InvalidAuthChange);
        }
        let mut role = self.role(&name)?.clone();
        match role.grants.iter_mut().find(|old| old.range == grant.range) {
            Some(old) => *old = grant,
            None => role
                .grants
                .insert(role.grants.partition_point(|old| old.range.start <= grant.range.start), grant),
        }
        self.set_role(name, role)
    }
}

impl Role {
    fn bytes(&self, name: &str) -> u64 {
        let grants =
            self.grants.iter().map(|grant| ITEM_BYTES + grant.range.start.len() + grant.range.end.len());
        ENTRY_BYTES + (name.len() + grants.sum::<usize>()) as u64
    }
}

impl User {
    fn bytes(&self, name: &str) -> u64 {
        let roles = self.roles.iter().map(|role| ITEM_BYTES + role.len()).sum::<usize>();
        ENTRY_BYTES + (name.len() + self.password.as_ref().map_or(0, Bytes::len) + roles) as u64
    }

    /// Whether the user has a role.
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|own| own == role)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_roles_have_limits() {
        let mut auth = Auth::default();
        let (longest, too_long) = ("n".repeat(1_024), "n".repeat(1_025));
        let with_roles = |count| User { roles: vec!["role".to_owned(); count], ..User::default() };
        let grant = Grant { range: KeyRange::prefix(vec![1; 1 << 20].into()), read: true, write: true };
        assert_eq!(auth.add_user(too_long.clone(), User::default()), Err(Error::TooLarge));
        assert_eq!(auth.add_user(longest.clone(), with_roles(1_001)), Err(Error::TooLarge));
        assert_eq!(auth.add_role(too_long, Role::default()), Err(Error::TooLarge));
        assert_eq!(auth.add_role(longest.clone(), Role { grants: vec![grant] }), Err(Error::TooLarge));
        assert_eq!(auth.add_user(longest.clone(), with_roles(1_000)), Ok(()));
        assert_eq!(auth.add_role(longest, Role::default()), Ok(()));
        for number in 2..=100_001 {
            let expected = if number <= 100_000 { Ok(()) } else { Err(Error::NoSpace) };
            assert_eq!(auth.add_user(number.to_string(), User::default()), expected);
            assert_eq!(auth.add_role(number.to_string(), Role::default()), expected);
        }
    }
}
