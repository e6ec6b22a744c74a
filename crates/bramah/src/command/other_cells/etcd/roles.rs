//! Gives a principal prefixes of keys, as an etcd user without a password and with a role of its own.

use bramah_etcd::keyspace::{Error, KeyRange, ROOT};
use bramah_etcd::methods::{
    AUTH_ENABLE, ROLE_ADD, ROLE_GET, ROLE_GRANT_PERMISSION, Typed, USER_ADD, USER_GRANT_ROLE,
};
use bramah_etcd::pb;
use bramah_etcd::pb::permission::Type;
use prost::Message;

use crate::cli::Shared;
use crate::command::helpers::etcd_connection::Connection;
use crate::output::Failure;

pub(crate) struct Roles {
    cell: Connection,
    principal: String,
}

impl Roles {
    pub(crate) async fn of(shared: &Shared, principal: &str) -> Result<Roles, Failure> {
        if principal == ROOT {
            return Err(Failure::usage(
                "etcd's user root may use all keys; give the application another name",
            ));
        }
        Ok(Roles { cell: Connection::to_cell(shared).await?, principal: principal.to_owned() })
    }

    /// The principals that may do everything so far get the role `root`, so that they keep their access.
    pub(crate) async fn enable_auth(&self, unlimited: &[String]) -> Result<(), Failure> {
        for user in unlimited.iter().map(String::as_str).chain([ROOT]) {
            self.add_user(user, ROOT).await?;
        }
        self.ensure(AUTH_ENABLE, pb::Empty {}).await
    }

    pub(crate) async fn grant(&self, prefixes: &[String], is_read_only: bool) -> Result<(), Failure> {
        // A role with just the name of the principal may exist, and belong to others.
        let role = format!("grant:{}", self.principal);
        self.ensure(ROLE_ADD, pb::Name { name: role.clone() }).await?;
        let present = self.cell.call(ROLE_GET, &pb::RoleName { role: role.clone() }).await;
        let present = present.map_err(|status| self.cell.failure(&status))?.perm;
        for prefix in prefixes {
            let KeyRange { start, end } = KeyRange::prefix(prefix.clone().into());
            let mut permission =
                pb::Permission { perm_type: Type::Readwrite.into(), key: start, range_end: end };
            if is_read_only && !present.contains(&permission) {
                permission.set_perm_type(Type::Read);
            }
            self.ensure(
                ROLE_GRANT_PERMISSION,
                pb::GrantPermissionRequest { name: role.clone(), perm: Some(permission) },
            )
            .await?;
        }
        self.add_user(&self.principal, &role).await
    }

    async fn add_user(&self, user: &str, role: &str) -> Result<(), Failure> {
        let options = Some(pb::UserOptions { no_password: true });
        self.ensure(USER_ADD, pb::UserAddRequest { name: user.to_owned(), options, ..Default::default() })
            .await?;
        self.ensure(USER_GRANT_ROLE, pb::GrantRoleRequest { user: user.to_owned(), role: role.to_owned() })
            .await
    }

    /// Makes a change, unless it was made before.
    async fn ensure<Q: Message>(&self, method: Typed<Q, pb::Done>, request: Q) -> Result<(), Failure> {
        match self.cell.call(method, &request).await {
            Err(status) if ![Error::UserExists.into(), Error::RoleExists.into()].contains(&status) => {
                Err(self.cell.failure(&status))
            }
            _ => Ok(()),
        }
    }
}
