//! Keeps the keys in the hands of the cell's administrators when etcd's users and roles arrive.
//!
//! In a cell with groups, `/acl/admins` applies whatever Auth says. Any other needs a user with the role `root` for each.

use std::collections::BTreeSet;

use bramah_client::Code;
use bramah_etcd::keyspace::ROOT;
use bramah_server::internal::Principal;
use bramah_server::internal::access::{ADMINS, AclLine};

use super::roles::Roles;
use crate::cli::{EtcdUser, Shared};
use crate::command::helpers::connect::with_client;
use crate::command::helpers::etcd_connection::Connection;
use crate::output::Failure;

/// The administrators that need a user. There are none if the caller may not know them.
pub(super) async fn needing_users(shared: &Shared) -> Result<Vec<String>, Failure> {
    with_client(shared, async |client| {
        let list = match client.get(format!("/acl/{ADMINS}")).await {
            Err(error) if matches!(error.code(), Code::NotFound | Code::PermissionDenied) => {
                return Ok(Vec::new());
            }
            file => file?.contents,
        };
        let status = client.status().await?;
        // Without ACLs, anybody could have written the list.
        let is_needed = !status.uses_groups && status.uses_acls == Some(true);
        let names = AclLine::all_in(&list).filter_map(|line| match line {
            AclLine::Name(name) if is_needed && Principal::named(&name).is_ok() => Some(name),
            _ => None,
        });
        Ok(BTreeSet::from_iter(names).into_iter().collect())
    })
    .await
}

pub(super) fn added(name: &str) -> String {
    format!("the administrator {name} is now a user with the role root, and without a password")
}

/// The role would also go to whoever knows the password of that user.
pub(super) fn left_out(name: &str) -> String {
    format!(
        "WARNING: the administrator {name} has only the roles of etcd's user {name}; `bramah acl convert` gives it all keys"
    )
}

/// Adds the users after a live move, and returns what to tell. During the move, users cannot change.
pub(super) async fn add_after_move(shared: &Shared, user: &EtcdUser) -> Result<Vec<String>, Failure> {
    let mut roles = Roles::on(Connection::to_cell(shared).await?.signed_in(user).await?);
    let mut lines = Vec::new();
    for name in needing_users(shared).await? {
        match roles.roles_of(&name).await? {
            None => lines.push(roles.give_role(&name, ROOT).await.map(|()| added(&name))?),
            Some(present) if present.iter().any(|role| role == ROOT) => {}
            Some(_) => lines.push(left_out(&name)),
        }
    }
    Ok(lines)
}
