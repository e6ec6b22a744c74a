//! The users and roles of etcd's Auth in the cell. A principal is the user of the same name, and has its prefixes in a role of its
//! own. Each change can be repeated.

use bramah_etcd::keyspace::{Error, KeyRange, ROOT};
use bramah_etcd::methods::{
    AUTH_ENABLE, AUTHENTICATE, ROLE_ADD, ROLE_DELETE, ROLE_GET, ROLE_GRANT_PERMISSION,
    ROLE_REVOKE_PERMISSION, Typed, USER_ADD, USER_CHANGE_PASSWORD, USER_DELETE, USER_GET, USER_GRANT_ROLE,
    USER_REVOKE_ROLE,
};
use bramah_etcd::pb::permission::Type;
use bramah_etcd::{Status, pb};
use bramah_server::internal::rights::etcd_role_of;
use prost::Message;

use crate::cli::Shared;
use crate::command::helpers::etcd_connection::Connection;
use crate::output::Failure;

pub(crate) struct Roles {
    cell: Connection,
    has_changed: bool,
}

impl Roles {
    pub(crate) async fn connect(shared: &Shared) -> Result<Roles, Failure> {
        Ok(Roles::on(Connection::to_cell(shared).await?))
    }

    pub(super) fn on(cell: Connection) -> Roles {
        Roles { cell, has_changed: false }
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// The `unlimited` principals get the role `root` first, so that they keep their access.
    pub(crate) async fn enable_auth(&mut self, unlimited: &[String]) -> Result<(), Failure> {
        for user in unlimited.iter().map(String::as_str).chain([ROOT]) {
            self.give_role(user, ROOT).await?;
        }
        self.change(AUTH_ENABLE, pb::Empty {}).await
    }

    /// A missing user is created without a password.
    pub(crate) async fn give_role(&mut self, user: &str, role: &str) -> Result<(), Failure> {
        match self.roles_of(user).await? {
            Some(roles) if roles.iter().any(|it| it == role) => return Ok(()),
            Some(_) => {}
            None => {
                let options = Some(pb::UserOptions { no_password: true });
                self.change(
                    USER_ADD,
                    pb::UserAddRequest { name: user.to_owned(), options, ..Default::default() },
                )
                .await?;
            }
        }
        self.change(USER_GRANT_ROLE, pb::GrantRoleRequest { user: user.to_owned(), role: role.to_owned() })
            .await
    }

    /// A user goes with its last role, because it could still use leases.
    pub(crate) async fn take_role(&mut self, user: &str, role: &str) -> Result<(), Failure> {
        match self.roles_of(user).await?.unwrap_or_default() {
            roles if roles == [role] => self.change(USER_DELETE, pb::Name { name: user.to_owned() }).await,
            roles if roles.iter().any(|it| it == role) => {
                self.change(
                    USER_REVOKE_ROLE,
                    pb::RevokeRoleRequest { name: user.to_owned(), role: role.to_owned() },
                )
                .await
            }
            _ => Ok(()),
        }
    }

    /// The empty prefix stands for all keys. This never narrows a permission.
    pub(crate) async fn give_prefix(
        &mut self,
        user: &str,
        prefix: &str,
        read_only: bool,
    ) -> Result<(), Failure> {
        let role = etcd_role_of(user);
        let present = match self.permissions_of(&role).await? {
            Some(present) => present,
            None => self.change(ROLE_ADD, pb::Name { name: role.clone() }).await.map(|()| Vec::new())?,
        };
        let wanted = match type_in(&present, prefix) {
            None | Some(Type::Read) if read_only => permission(prefix, Type::Read),
            _ => permission(prefix, Type::Readwrite),
        };
        if !present.contains(&wanted) {
            self.change(
                ROLE_GRANT_PERMISSION,
                pb::GrantPermissionRequest { name: role.clone(), perm: Some(wanted) },
            )
            .await?;
        }
        self.give_role(user, &role).await
    }

    pub(crate) async fn take_prefix(
        &mut self,
        user: &str,
        prefix: &str,
        keeps_reading: bool,
    ) -> Result<(), Failure> {
        let role = etcd_role_of(user);
        let present = self.permissions_of(&role).await?.unwrap_or_default();
        let reading = permission(prefix, Type::Read);
        match type_in(&present, prefix) {
            None => Ok(()),
            Some(_) if keeps_reading => {
                self.change(
                    ROLE_GRANT_PERMISSION,
                    pb::GrantPermissionRequest { name: role, perm: Some(reading) },
                )
                .await
            }
            Some(_) if present.len() == 1 => {
                self.take_role(user, &role).await?;
                self.change(ROLE_DELETE, pb::RoleName { role }).await
            }
            Some(_) => {
                let pb::Permission { key, range_end, .. } = reading;
                self.change(ROLE_REVOKE_PERMISSION, pb::RevokePermissionRequest { role, key, range_end })
                    .await
            }
        }
    }

    pub(crate) async fn remove_user(&mut self, user: &str) -> Result<(), Failure> {
        // The role comes first, because the caller may be this user.
        let role = etcd_role_of(user);
        if self.permissions_of(&role).await?.is_some() {
            self.change(ROLE_DELETE, pb::RoleName { role }).await?;
        }
        if self.roles_of(user).await?.is_some() {
            self.change(USER_DELETE, pb::Name { name: user.to_owned() }).await?;
        }
        Ok(())
    }

    /// Auth must be enabled, and the user must exist.
    pub(crate) async fn set_password(&mut self, user: &str, password: &str) -> Result<(), Failure> {
        let credentials =
            pb::Password { name: user.to_owned(), password: password.to_owned(), ..Default::default() };
        match self.cell.call(AUTHENTICATE, &credentials).await {
            // The same password again would end the tokens of those who have signed in.
            Ok(_) => Ok(()),
            Err(status) if status == Status::AUTH_FAILED => {
                self.change(USER_CHANGE_PASSWORD, credentials).await
            }
            // As in etcd, a user that was created without a password can never get one.
            Err(status) if status == Status::NO_PASSWORD => {
                let roles = self.roles_of(user).await?.unwrap_or_default();
                self.change(USER_DELETE, pb::Name { name: user.to_owned() }).await?;
                let pb::Password { name, password, .. } = credentials;
                self.change(USER_ADD, pb::UserAddRequest { name, password, ..Default::default() }).await?;
                for role in roles {
                    self.give_role(user, &role).await?;
                }
                Ok(())
            }
            Err(status) => Err(self.cell.failure(&status)),
        }
    }

    /// `None` if there is no such user.
    pub(super) async fn roles_of(&self, user: &str) -> Result<Option<Vec<String>>, Failure> {
        let found = self.find(USER_GET, pb::Name { name: user.to_owned() }, Error::UserNotFound).await?;
        Ok(found.map(|response| response.roles))
    }

    async fn permissions_of(&self, role: &str) -> Result<Option<Vec<pb::Permission>>, Failure> {
        let found = self.find(ROLE_GET, pb::RoleName { role: role.to_owned() }, Error::RoleNotFound).await?;
        Ok(found.map(|response| response.perm))
    }

    async fn find<Q: Message, R: Message + Default>(
        &self,
        method: Typed<Q, R>,
        request: Q,
        missing: Error,
    ) -> Result<Option<R>, Failure> {
        match self.cell.call(method, &request).await {
            Err(status) if status == missing.into() => Ok(None),
            found => found.map(Some).map_err(|status| self.cell.failure(&status)),
        }
    }

    async fn change<Q: Message>(&mut self, method: Typed<Q, pb::Done>, request: Q) -> Result<(), Failure> {
        match self.cell.call(method, &request).await {
            Ok(_) => self.has_changed = true,
            // Another command has just done the same.
            Err(status) if [Error::UserExists.into(), Error::RoleExists.into()].contains(&status) => {}
            Err(status) => return Err(self.cell.write_failure(&status)),
        }
        Ok(())
    }
}

fn permission(prefix: &str, kind: Type) -> pb::Permission {
    let KeyRange { start, end } = KeyRange::prefix(prefix.to_owned().into());
    // etcd has no empty key, and begins the range of all keys with a zero byte.
    let key = if start.is_empty() { vec![0].into() } else { start };
    pb::Permission { perm_type: kind.into(), key, range_end: end }
}

fn type_in(present: &[pb::Permission], prefix: &str) -> Option<Type> {
    [Type::Read, Type::Write, Type::Readwrite]
        .into_iter()
        .find(|kind| present.contains(&permission(prefix, *kind)))
}
