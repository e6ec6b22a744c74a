//! Finds out whether somebody has changed etcd's Auth since the cell copied it.
//!
//! The fence is closed by the cell's copy of Auth. A user that the copy lacks would keep its roles, and write past the fence.

use bramah_machine::keyspace::{Auth, ROOT};

use super::cell_user::CellUser;
use super::upstream::Upstream;
use crate::methods::{AUTH_STATUS, ROLE_GET, ROLE_LIST, USER_GET, USER_LIST};
use crate::{Status, pb};

/// The name of the user as which an operator passes the fence, and of the role that records how to undo it.
pub const NAME: &str = "bramah-fence";

/// What has happened to etcd's Auth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changed {
    /// Nothing has changed, as far as etcd tells.
    Nothing,
    /// The revision of Auth has risen, but the users and roles are equal. Either a password has changed, or a call of an earlier
    /// switch has arrived after the cell gave up on it.
    MaybePassword,
    /// The users, the roles or their permissions differ.
    UsersOrRoles,
}

/// The revision of etcd's Auth; 0 for etcd 3.4, which does not tell it.
pub async fn auth_revision(etcd: &Upstream) -> Result<u64, Status> {
    match etcd.is_oldest_version().await? {
        true => Ok(0),
        false => Ok(etcd.call(AUTH_STATUS, &pb::Empty {}).await?.auth_revision),
    }
}

/// Compares etcd with this Auth, which it had at this revision.
pub async fn compare_auth(etcd: &Upstream, auth: &Auth, revision: u64) -> Result<Changed, Status> {
    let now = auth_revision(etcd).await?;
    // etcd 3.4 tells no revision, and etcd may have been upgraded since the copy.
    let has_risen = (now != 0 && revision != 0).then_some(now != revision);
    if has_risen == Some(false) {
        return Ok(Changed::Nothing);
    }
    if !has_users_and_roles(etcd, auth).await? {
        return Ok(Changed::UsersOrRoles);
    }
    // etcd shows no passwords, so without revisions a change of one goes unnoticed.
    Ok(if has_risen == Some(true) { Changed::MaybePassword } else { Changed::Nothing })
}

/// Whether etcd has exactly the users and roles of `auth`, apart from those that a switch adds for the fence.
async fn has_users_and_roles(etcd: &Upstream, auth: &Auth) -> Result<bool, Status> {
    let mut users = etcd.call(USER_LIST, &pb::Empty {}).await?.users;
    let mut roles = etcd.call(ROLE_LIST, &pb::Empty {}).await?.roles;
    users.retain(|user| user != NAME && CellUser::move_of(user).is_none());
    roles.retain(|role| role != NAME);
    let mut is_equal = users.len() == auth.users().count() && roles.len() == auth.roles().count();
    for user in users {
        let roles = etcd.call(USER_GET, &pb::Name { name: user.clone() }).await?.roles;
        is_equal &= auth.user(&user).is_ok_and(|own| own.roles == roles);
    }
    for role in roles.into_iter().filter(|role| role != ROOT) {
        let granted = etcd.call(ROLE_GET, &pb::RoleName { role: role.clone() }).await?.perm;
        let has = |grant| granted.contains(&pb::Permission::from(grant));
        is_equal &=
            auth.role(&role).is_ok_and(|own| own.grants.len() == granted.len() && own.grants.iter().all(has));
    }
    Ok(is_equal)
}
