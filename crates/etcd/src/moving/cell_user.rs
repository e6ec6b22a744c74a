//! The user as which the replicas work in etcd, from the first switch until the move is discarded.
//!
//! A switch invalidates tokens, and keep-alives must not wait for etcd to hash a password then. So each replica stretches the password
//! of the fence once, and etcd stores a cheap hash of the result. A guess at that password still costs a whole hash.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bramah_machine::keyspace::{Error, ROOT};

use super::upstream::{Login, Upstream, unless};
use crate::methods::{USER_ADD, USER_CHANGE_PASSWORD, USER_DELETE, USER_GRANT_ROLE, USER_LIST};
use crate::{Status, pb};

/// The id of the move follows.
const PREFIX: &str = "bramah-cell-";

/// The costs of bcrypt: etcd's default, and the lowest.
const STRETCHING_COST: u32 = 10;
const CHECKING_COST: u32 = 4;

/// Its credentials.
#[derive(Clone)]
pub struct CellUser {
    id: u64,
    password: String,
    pub(super) hash: String,
    fence_password: String,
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
    /// The user of the move with this id. This blocks for the time of a hash.
    pub fn derive(id: u64, fence_password: String) -> CellUser {
        let hash = |text: &str, cost| {
            let hashed = bcrypt::hash_with_salt(text, cost, u128::from(id).to_le_bytes());
            hashed.expect("the cost is valid").to_string()
        };
        let password = hash(&fence_password, STRETCHING_COST);
        CellUser { id, hash: hash(&password, CHECKING_COST), password, fence_password }
    }

    /// The password from which it was derived.
    pub fn fence_password(&self) -> &str {
        &self.fence_password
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
        set_password(etcd, &name, self.hash.as_bytes(), None).await?;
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
    fn the_password_is_costly_to_guess_and_cheap_to_check() {
        let user = CellUser::derive(0xab, "secret".to_owned());
        let (name, password) = user.login().unwrap();
        assert_eq!([&*name, "bramah-cell-ab"].map(CellUser::move_of), [Some(0xab), None]);
        assert!(password.starts_with("$2b$10$") && bcrypt::verify("secret", &password).unwrap());
        assert!(user.hash.starts_with("$2b$04$") && bcrypt::verify(&password, &user.hash).unwrap());
        assert_ne!(CellUser::derive(0xac, "secret".to_owned()).password, password);
    }
}
