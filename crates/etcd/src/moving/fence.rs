//! Closes an etcd to everybody but the cell and the operator, by means of its Auth (guarantee V-6).
//!
//! An alarm would also block the cell. How to undo the fence is stored in etcd, as the key of a permission, because a key would
//! make a revision. So the fence can be lifted without the cell. Further permissions hold what [relies](Reliance) on the
//! fence. Each function can be repeated after an interruption.

use bramah_machine::keyspace::{Auth, Error, ROOT};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::cell_user::{CellUser, add_administrator, grant, set_password};
use super::upstream::{Upstream, unless};
use crate::methods::{
    AUTH_DISABLE, AUTH_ENABLE, AUTH_STATUS, ROLE_ADD, ROLE_DELETE, ROLE_GET, ROLE_GRANT_PERMISSION,
    ROLE_LIST, ROLE_REVOKE_PERMISSION, USER_DELETE, USER_GET, USER_LIST, USER_REVOKE_ROLE,
};
use crate::{Status, pb};

/// The name of the user as which an operator passes the fence, and of the role that records how to undo it.
pub const NAME: &str = "bramah-fence";

/// How many changes are under way at once, so that they share etcd's syncs.
const AT_ONCE: usize = 64;

/// The first byte of the key of a permission that holds a part of the [`Reliance`]. No [`Before`] begins with these.
const REPLICA: u8 = 0xff;
const LOCK_TTL: u8 = 0xfe;
const OUTDATED: u8 = 0xfd;

/// What must be considered before the fence is lifted without the cell.
#[derive(Debug, Default)]
pub struct Reliance {
    /// The client addresses of the replicas.
    pub replicas: Vec<String>,
    /// For how many seconds clients may trust the locks of a cell that has stopped. Only `unfence` of earlier releases waits by it.
    pub lock_ttl: u64,
    /// Whether the standby has ended, so that etcd may lack any number of writes.
    pub is_outdated: bool,
}

impl Reliance {
    /// The [`lock_ttl`](Reliance::lock_ttl) of a cell that has finished the move, and so records no more locks.
    pub const UNBOUNDED: u64 = u64::MAX;
}

/// Auth as it was. The order of the fields is part of the stored format.
#[derive(Serialize, Deserialize)]
struct Before {
    is_enabled: bool,
    /// Each user with each of its roles.
    roles: Vec<(String, String)>,
    /// The hash of the password of `root`, if that user exists.
    root: Option<Option<Bytes>>,
}

impl Before {
    fn of(auth: &Auth) -> Before {
        let roles = auth
            .users()
            .flat_map(|(name, user)| user.roles.iter().map(|role| (name.to_owned(), role.clone())));
        let root = auth.user(ROOT).ok().map(|root| root.password.clone());
        Before { is_enabled: auth.is_enabled(), roles: roles.collect(), root }
    }

    /// Enabled Auth does not let `root` lose its role.
    fn revoked(&self) -> Vec<(String, String)> {
        self.roles.iter().filter(|(user, _)| user != ROOT).cloned().collect()
    }
}

fn name(name: &str) -> pb::Name {
    pb::Name { name: name.to_owned() }
}

fn note() -> pb::RoleName {
    pb::RoleName { role: NAME.to_owned() }
}

async fn revoke(etcd: &Upstream, name: String, role: String) -> Result<(), Status> {
    unless(Error::RoleNotGranted, etcd.call(USER_REVOKE_ROLE, &pb::RevokeRoleRequest { name, role }).await)
}

/// The revision of etcd's Auth; 0 for etcd 3.4, which does not tell it.
pub async fn auth_revision(etcd: &Upstream) -> Result<u64, Status> {
    match etcd.is_oldest_version().await? {
        true => Ok(0),
        false => Ok(etcd.call(AUTH_STATUS, &pb::Empty {}).await?.auth_revision),
    }
}

/// What has happened to etcd's Auth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changed {
    /// As far as etcd tells.
    Nothing,
    /// Either a password, or a call of an earlier switch has arrived after the cell gave up on it.
    MaybePassword,
    /// Certainly these.
    UsersOrRoles,
}

/// Compares etcd with this Auth, which it had at this revision.
pub async fn compare_auth(etcd: &Upstream, auth: &Auth, revision: u64) -> Result<Changed, Status> {
    let now = auth_revision(etcd).await?;
    // etcd may have been upgraded since.
    let has_revisions = now != 0 && revision != 0;
    Ok(match () {
        () if has_revisions && now == revision => Changed::Nothing,
        () if !has_users_and_roles(etcd, auth).await? => Changed::UsersOrRoles,
        () if has_revisions => Changed::MaybePassword,
        () => Changed::Nothing,
    })
}

/// Those that a switch adds do not count.
async fn has_users_and_roles(etcd: &Upstream, auth: &Auth) -> Result<bool, Status> {
    let (mut users, mut roles) =
        (etcd.call(USER_LIST, &pb::Empty {}).await?.users, etcd.call(ROLE_LIST, &pb::Empty {}).await?.roles);
    users.retain(|user| user != NAME && CellUser::move_of(user).is_none());
    roles.retain(|role| role != NAME);
    let mut is_equal = users.len() == auth.users().count() && roles.len() == auth.roles().count();
    for user in users {
        let roles = etcd.call(USER_GET, &name(&user)).await?.roles;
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

/// Records the Auth that etcd has and what will rely on the fence, and adds the users that pass it. That keeps nobody out yet.
pub async fn prepare(
    etcd: &Upstream,
    auth: &Auth,
    own: &CellUser,
    password: &str,
    reliance: &Reliance,
) -> Result<(), Status> {
    let before = Before::of(auth);
    own.add(etcd).await?;
    unless(Error::RoleExists, etcd.call(ROLE_ADD, &name(NAME)).await)?;
    record(etcd, postcard::to_stdvec(&before).expect("it can be encoded")).await?;
    extend(etcd, &Reliance::default(), reliance).await?;
    for user in [NAME, ROOT].into_iter().filter(|user| *user == NAME || !before.is_enabled) {
        add_administrator(etcd, user, password).await?;
    }
    Ok(())
}

/// Takes all roles away, and changes the password of `root`.
pub async fn close(etcd: &Upstream, auth: &Auth, own: &CellUser, password: &str) -> Result<(), Status> {
    let before = Before::of(auth);
    let revocations = stream::iter(before.revoked()).map(|(user, role)| revoke(etcd, user, role));
    revocations.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    if before.root.flatten().is_some() {
        set_password(etcd, ROOT, own.hash().as_bytes(), Some(password)).await?;
    }
    if !before.is_enabled {
        etcd.call(AUTH_ENABLE, &pb::Empty {}).await?;
    }
    Ok(())
}

async fn record(etcd: &Upstream, key: Vec<u8>) -> Result<(), Status> {
    let perm = Some(pb::Permission { key: key.into(), ..Default::default() });
    etcd.call(ROLE_GRANT_PERMISSION, &pb::GrantPermissionRequest { name: NAME.to_owned(), perm })
        .await
        .map(drop)
}

/// `None` without a fence.
async fn recorded(etcd: &Upstream) -> Result<Option<(Before, Reliance)>, Status> {
    let records = match etcd.call(ROLE_GET, &note()).await {
        Err(status) if status == Error::RoleNotFound.into() => return Ok(None),
        result => result?.perm,
    };
    let texts = |kind: u8| {
        records
            .iter()
            .filter_map(move |it| it.key.strip_prefix(&[kind]))
            .map(|it| String::from_utf8_lossy(it).into_owned())
    };
    let lock_ttl = texts(LOCK_TTL).filter_map(|it| it.parse().ok()).max().unwrap_or(0);
    let reliance = Reliance {
        replicas: texts(REPLICA).collect(),
        lock_ttl,
        is_outdated: texts(OUTDATED).next().is_some(),
    };
    Ok(records.iter().find_map(|it| postcard::from_bytes(&it.key).ok()).map(|before| (before, reliance)))
}

/// All that has relied on the fence, as far as etcd was told. `None` unless etcd has a fence, or a part of one.
pub async fn reliance(etcd: &Upstream) -> Result<Option<Reliance>, Status> {
    Ok(recorded(etcd).await?.map(|(_, reliance)| reliance))
}

/// Records what etcd does not know yet.
pub async fn extend(etcd: &Upstream, known: &Reliance, now: &Reliance) -> Result<(), Status> {
    for replica in now.replicas.iter().filter(|it| !known.replicas.contains(it)) {
        record(etcd, [&[REPLICA], replica.as_bytes()].concat()).await?;
    }
    if now.is_outdated && !known.is_outdated {
        record(etcd, vec![OUTDATED]).await?;
    }
    if now.lock_ttl > known.lock_ttl {
        let key = |ttl: u64| [&[LOCK_TTL], ttl.to_string().as_bytes()].concat();
        record(etcd, key(now.lock_ttl)).await?;
        if known.lock_ttl > 0 {
            let shorter = pb::RevokePermissionRequest {
                role: NAME.to_owned(),
                key: key(known.lock_ttl).into(),
                ..Default::default()
            };
            unless(Error::PermissionNotGranted, etcd.call(ROLE_REVOKE_PERMISSION, &shorter).await)?;
        }
    }
    Ok(())
}

/// Undoes all but the [`CellUser`], and asks `may_go_on` before each step. etcd 3.4 needs the password of `root` in plain text. Returns false if
/// `root` keeps the password of the fence for lack of it.
pub async fn lift<F: Future<Output = Result<(), Status>>>(
    etcd: &Upstream,
    root_password: Option<&str>,
    may_go_on: impl Fn() -> F,
) -> Result<bool, Status> {
    let mut is_complete = true;
    if let Some((before, _)) = recorded(etcd).await? {
        may_go_on().await?;
        if !before.is_enabled {
            etcd.call(AUTH_DISABLE, &pb::Empty {}).await?;
        }
        if let Some(Some(hash)) = &before.root {
            may_go_on().await?;
            is_complete = set_password(etcd, ROOT, hash, root_password).await?;
        }
        may_go_on().await?;
        let grants =
            stream::iter(before.revoked()).map(|(user, role)| async move { grant(etcd, &user, &role).await });
        grants.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
        if before.root.is_none() {
            unless(Error::UserNotFound, etcd.call(USER_DELETE, &name(ROOT)).await)?;
        } else if !before.roles.contains(&(ROOT.to_owned(), ROOT.to_owned())) {
            revoke(etcd, ROOT.to_owned(), ROOT.to_owned()).await?;
        }
    }
    may_go_on().await?;
    unless(Error::RoleNotFound, etcd.call(ROLE_DELETE, &note()).await)?;
    unless(Error::UserNotFound, etcd.call(USER_DELETE, &name(NAME)).await).map(|()| is_complete)
}
