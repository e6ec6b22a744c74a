//! Checks the passwords in a replica's files that no sign-in shows to be wrong before it is too late.

use bramah_etcd::Status;
use bramah_machine::internal::moving::{Link, MoveStep};
use bramah_machine::keyspace::ROOT;
use bramah_server_front::etcd::CALL_LIMIT;
use bytes::Bytes;
use tokio::time::Instant;

use super::record::refusal;
use crate::linked::Connections;
use crate::passwords;
use crate::service::Etcd;

const DIFFERS: &str =
    "its file _etcd/fence-password differs from that of the leader, and either may be wrong";
const NO_LOGIN: &str = "etcd has Auth, and the file _etcd/password is missing";
const NOT_ROOT: &str =
    "etcd 3.4 can get the password of root back only in plain text; let the replicas sign in as root";

/// Whether the password of the fence is the one that the replicas have compared.
pub(super) fn is_agreed(link: &Link, etcd: &Connections) -> Result<bool, Status> {
    Ok(link.fence_digest == Some(digest(etcd)?))
}

fn digest(etcd: &Connections) -> Result<u64, Status> {
    etcd.for_fence().map(|(user, password)| user.digest(password))
}

/// etcd 3.4 gets the password of `root` from the replica's file when the fence is lifted.
pub(super) async fn require_root(etcd: &Connections) -> Result<(), Status> {
    match etcd.root_password().is_none() && etcd.inside.is_oldest_version().await? {
        true => Err(refusal(NOT_ROOT)),
        false => Ok(()),
    }
}

impl Etcd {
    /// Any replica may lead the next switch, and the operator could not open a fence with an unexpected password.
    pub(super) async fn compare_fence_password(&self, link: &Link, etcd: &Connections) -> Result<(), Status> {
        match is_agreed(link, etcd)? {
            false if self.front.cell.leadership().borrow().here => {
                self.take_step(link.turn, MoveStep::SetFenceDigest(digest(etcd)?)).await
            }
            false if link.fence_digest.is_some() => Err(refusal(DIFFERS)),
            _ => Ok(()),
        }
    }

    /// Checks `_etcd/password` against the users of the copy, which etcd has again after a switch back.
    pub(super) async fn check_login(&self, etcd: &Connections) -> Result<(), Status> {
        let (link, keyspace) = self.linked_keyspace()?;
        let auth = keyspace.auth();
        let hash_of = |user: &str| auth.user(user).ok()?.password.clone();
        // The operator states a cost for etcd 3.4.
        let restores_root = link.bcrypt_cost.is_some() && hash_of(ROOT).is_some();
        if restores_root {
            require_root(etcd).await?;
        }
        match &etcd.login {
            None if auth.is_enabled() && !etcd.has_tls => Err(refusal(NO_LOGIN)),
            Some((user, password)) if auth.is_enabled() || (restores_root && user == ROOT) => {
                let is_right = self.verify_once(password, hash_of(user).unwrap_or_default()).await?;
                is_right.then_some(()).ok_or_else(|| refusal(format_args!(
                    "_etcd/password is not the password that {user} had at `follow`; correct the file, or discard the copy if you have changed the password"
                )))
            }
            _ => Ok(()),
        }
    }

    async fn verify_once(&self, password: &str, hash: Bytes) -> Result<bool, Status> {
        let asked = (password.to_owned(), hash);
        if let Some((_, is_right)) = self.linked.verified.lock().as_ref().filter(|(last, _)| *last == asked) {
            return Ok(*is_right);
        }
        let verify = move |_: &_| (passwords::matches(&asked.0, &asked.1), asked);
        let (is_right, asked) =
            self.hashing.run(&self.front.cell, Instant::now() + CALL_LIMIT, verify).await?;
        *self.linked.verified.lock() = Some((asked, is_right));
        Ok(is_right)
    }
}
