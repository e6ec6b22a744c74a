//! Closes an etcd to everybody but the cell and the operator, by means of its Auth (guarantee V-6).
//!
//! The *fence* takes all roles from etcd's users, so that etcd refuses their calls. An alarm would be simpler, but would also
//! block the cell, which keeps etcd current as its standby. A switch calls [`prepare`] and then [`close`]; [`lift`] undoes both.
//!
//! The fence must be undone also if the cell is lost, so its record is in etcd itself. A key would make a revision that the cell
//! lacks. The record is therefore the role [`NAME`], and each of its parts is the key of one permission:
//!
//! | first byte | the key holds |
//! |---|---|
//! | 0 or 1 | Auth as it was before |
//! | 0xfd to 0xff | a part of the [`Reliance`] |
//!
//! etcd has no transactions for Auth, and the leader can die between two calls. Each function can therefore be repeated.

use bramah_machine::keyspace::{Auth, Error, ROOT};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

pub use super::auth_changes::{Changed, NAME, auth_revision, compare_auth};
use super::cell_user::{CellUser, add_administrator, grant, set_password};
use super::upstream::{Upstream, unless};
use crate::methods::{
    AUTH_DISABLE, AUTH_ENABLE, ROLE_ADD, ROLE_DELETE, ROLE_GET, ROLE_GRANT_PERMISSION,
    ROLE_REVOKE_PERMISSION, USER_DELETE, USER_REVOKE_ROLE,
};
use crate::{Status, pb};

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
    /// `None` if there is no user `root`.
    root: Option<Root>,
}

#[derive(Serialize, Deserialize)]
struct Root {
    /// `None` if it logs in only with a certificate.
    password_hash: Option<Bytes>,
}

impl Before {
    fn of(auth: &Auth) -> Before {
        let roles = auth
            .users()
            .flat_map(|(name, user)| user.roles.iter().map(|role| (name.to_owned(), role.clone())));
        let root = auth.user(ROOT).ok().map(|root| Root { password_hash: root.password.clone() });
        Before { is_enabled: auth.is_enabled(), roles: roles.collect(), root }
    }

    /// The roles that the fence takes away. etcd does not let `root` lose its role, so the fence changes its password instead.
    fn revoked(&self) -> Vec<(String, String)> {
        self.roles.iter().filter(|(user, _)| user != ROOT).cloned().collect()
    }
}

fn name(name: &str) -> pb::Name {
    pb::Name { name: name.to_owned() }
}

fn role_of_record() -> pb::RoleName {
    pb::RoleName { role: NAME.to_owned() }
}

async fn revoke(etcd: &Upstream, name: String, role: String) -> Result<(), Status> {
    unless(Error::RoleNotGranted, etcd.call(USER_REVOKE_ROLE, &pb::RevokeRoleRequest { name, role }).await)
}

/// Records the Auth that etcd has and what will rely on the fence, and adds the users that pass it. That keeps nobody out yet.
///
/// All of this precedes [`close`]. If a role were taken away first and the cell were then lost, nothing would say whom to give it back.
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
    add_administrator(etcd, NAME, password).await?;
    // etcd enables Auth only if `root` exists and has its role.
    if !before.is_enabled {
        add_administrator(etcd, ROOT, password).await?;
    }
    Ok(())
}

/// Closes the fence: takes all roles away, changes the password of `root`, and enables Auth. Only then may the cell take writes.
pub async fn close(etcd: &Upstream, auth: &Auth, own: &CellUser, password: &str) -> Result<(), Status> {
    let before = Before::of(auth);
    let revocations = stream::iter(before.revoked()).map(|(user, role)| revoke(etcd, user, role));
    revocations.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    if before.root.is_some_and(|root| root.password_hash.is_some()) {
        set_password(etcd, ROOT, own.hash().as_bytes(), Some(password)).await?;
    }
    if !before.is_enabled {
        etcd.call(AUTH_ENABLE, &pb::Empty {}).await?;
    }
    Ok(())
}

/// Adds a part to the record.
async fn record(etcd: &Upstream, key: Vec<u8>) -> Result<(), Status> {
    let perm = Some(pb::Permission { key: key.into(), ..Default::default() });
    etcd.call(ROLE_GRANT_PERMISSION, &pb::GrantPermissionRequest { name: NAME.to_owned(), perm })
        .await
        .map(drop)
}

/// Reads the record; `None` without a fence.
async fn recorded(etcd: &Upstream) -> Result<Option<(Before, Reliance)>, Status> {
    let records = match etcd.call(ROLE_GET, &role_of_record()).await {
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

/// Adds to the record what `now` has and `known` lacks.
pub async fn extend(etcd: &Upstream, known: &Reliance, now: &Reliance) -> Result<(), Status> {
    for replica in now.replicas.iter().filter(|it| !known.replicas.contains(it)) {
        record(etcd, [&[REPLICA], replica.as_bytes()].concat()).await?;
    }
    if now.is_outdated && !known.is_outdated {
        record(etcd, vec![OUTDATED]).await?;
    }
    if now.lock_ttl > known.lock_ttl {
        let key = |ttl: u64| [&[LOCK_TTL], ttl.to_string().as_bytes()].concat();
        // The longer time is added first. With neither in the record, `unfence` would not wait for the holders of locks.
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

/// Lifts the fence, and removes all of it but the [`CellUser`].
///
/// etcd 3.4 needs the password of `root` in plain text. Returns false if `root` keeps the password of the fence for lack of it.
///
/// It asks `may_go_on` before each step that lets clients in, because the caller may be a deposed leader:
///
/// 1. A leader begins to lift the fence, and is paused.
/// 2. The next leader finishes that. A later switch closes the fence again, and the cell takes writes.
/// 3. The first leader wakes, and gives the roles back. Both sides would take writes.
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
        if let Some(Root { password_hash: Some(hash) }) = &before.root {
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
    // The record goes only when all else is undone, so that an interrupted call can be repeated. The user goes last, because an
    // operator makes these calls as that user.
    may_go_on().await?;
    unless(Error::RoleNotFound, etcd.call(ROLE_DELETE, &role_of_record()).await)?;
    unless(Error::UserNotFound, etcd.call(USER_DELETE, &name(NAME)).await).map(|()| is_complete)
}
