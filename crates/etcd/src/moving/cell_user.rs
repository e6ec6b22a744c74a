//! The user as which the replicas work in etcd, from the first switch until the move is discarded.
//!
//! Its password is in the replicated state, so no replica can have a wrong one. It is random, so a cheap hash protects it. That
//! matters because a switch invalidates tokens, and keep-alives must not wait for etcd to hash a password then.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bramah_machine::keyspace::{Error, ROOT};
use sha2::{Digest, Sha256};

use super::upstream::{Login, Upstream, unless};
use crate::methods::{USER_ADD, USER_CHANGE_PASSWORD, USER_DELETE, USER_GRANT_ROLE, USER_LIST};
use crate::{Status, pb};

/// The id of the move follows.
const PREFIX: &str = "bramah-cell-";

/// The lowest cost of bcrypt.
const COST: u32 = 4;

/// Its credentials.
#[derive(Clone)]
pub struct CellUser {
    id: u64,
    password: String,
}

impl std::fmt::Debug for CellUser {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&name_of(self.id))
    }
}

fn name_of(id: u64) -> String {
    format!("{PREFIX}{id:016x}")
}

impl CellUser {
    /// The user of the move with this id and secret.
    pub fn new(id: u64, secret: u128) -> CellUser {
        CellUser { id, password: format!("{secret:032x}") }
    }

    /// Tells passwords apart, but nothing about them to somebody without the secret.
    pub fn digest(&self, password: &str) -> u64 {
        let digest = Sha256::new().chain_update(&self.password).chain_update(password).finalize();
        u64::from_le_bytes(*digest.first_chunk().expect("it has 32 bytes"))
    }

    pub(super) fn hash(&self) -> String {
        let hashed = bcrypt::hash_with_salt(&self.password, COST, u128::from(self.id).to_le_bytes());
        hashed.expect("the cost is valid").to_string()
    }

    /// The id of the move, if this is the name of such a user.
    pub fn move_of(name: &str) -> Option<u64> {
        u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok().filter(|id| name_of(*id) == name)
    }

    /// Its name and password.
    pub fn login(&self) -> Login {
        Some((name_of(self.id), self.password.clone()))
    }

    /// Adds the user to etcd, and signs in again.
    pub(super) async fn add(&self, etcd: &Upstream) -> Result<(), Status> {
        let name = name_of(self.id);
        add_administrator(etcd, &name, &self.password).await?;
        // etcd accepts a hash only for a user that exists.
        set_password(etcd, &name, self.hash().as_bytes(), None).await?;
        etcd.sign_in().await
    }
}

/// The ids of the moves that have a user in etcd.
pub(super) async fn moves(etcd: &Upstream) -> Result<Vec<u64>, Status> {
    Ok(etcd
        .call(USER_LIST, &pb::Empty {})
        .await?
        .users
        .iter()
        .filter_map(|it| CellUser::move_of(it))
        .collect())
}

pub(super) async fn remove(etcd: &Upstream, id: u64) -> Result<(), Status> {
    unless(Error::UserNotFound, etcd.call(USER_DELETE, &pb::Name { name: name_of(id) }).await)
}

pub(super) async fn add_administrator(etcd: &Upstream, user: &str, password: &str) -> Result<(), Status> {
    // etcd hashes the password even if the user exists.
    if !etcd.call(USER_LIST, &pb::Empty {}).await?.users.iter().any(|it| it == user) {
        let request =
            pb::UserAddRequest { name: user.to_owned(), password: password.to_owned(), ..Default::default() };
        unless(Error::UserExists, etcd.call_hashing(USER_ADD, &request).await)?;
    }
    grant(etcd, user, ROOT).await
}

pub(super) async fn grant(etcd: &Upstream, user: &str, role: &str) -> Result<(), Status> {
    let request = pb::GrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    etcd.call(USER_GRANT_ROLE, &request).await.map(drop)
}

/// etcd 3.4 cannot take the hash, and gets the plain text. Returns false if there is none for it.
pub(super) async fn set_password(
    etcd: &Upstream,
    user: &str,
    hash: &[u8],
    plain: Option<&str>,
) -> Result<bool, Status> {
    let mut request = pb::Password { name: user.to_owned(), ..Default::default() };
    match (etcd.is_oldest_version().await?, plain) {
        (false, _) => request.hashed_password = STANDARD.encode(hash),
        (true, Some(plain)) => plain.clone_into(&mut request.password),
        (true, None) => return Ok(false),
    }
    etcd.call_hashing(USER_CHANGE_PASSWORD, &request).await.map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_cheap_to_check_and_keys_the_digests() {
        let user = CellUser::new(0xab, 5);
        let (name, password) = user.login().unwrap();
        assert_eq!([&*name, "bramah-cell-ab"].map(CellUser::move_of), [Some(0xab), None]);
        assert!(user.hash().starts_with("$2b$04$") && bcrypt::verify(&password, &user.hash()).unwrap());
        assert_ne!(user.digest("fence"), user.digest("other"));
        assert_ne!(user.digest("fence"), CellUser::new(0xab, 6).digest("fence"));
    }
}
