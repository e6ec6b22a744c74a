//! Verifies the passwords of basic authentication (RFC 7617).

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::Semaphore;

const MAX_REMEMBERED: usize = 10_000;
const WAIT_LIMIT: Duration = Duration::from_secs(5);

/// Too many passwords wait for their turn.
#[derive(Debug)]
pub(crate) struct Busy;

/// bcrypt is slow on purpose. So each correct password is hashed once, and wrong ones can occupy only one thread.
#[derive(Debug)]
pub(crate) struct Passwords {
    /// The digests of correct passwords together with their hashes.
    verified: Mutex<HashSet<Vec<u8>>>,
    hashing: Arc<Semaphore>,
}

impl Default for Passwords {
    fn default() -> Self {
        Passwords { verified: Mutex::default(), hashing: Arc::new(Semaphore::new(1)) }
    }
}

impl Passwords {
    /// The user whom a header `Authorization` proves.
    pub(crate) async fn user(
        &self,
        hashes: &BTreeMap<String, String>,
        header: Option<&HeaderValue>,
    ) -> Result<Option<String>, Busy> {
        let Some((user, password)) = header.and_then(credentials) else { return Ok(None) };
        // An unknown user takes as long as a known one.
        let Some(hash) = hashes.get(&user).or_else(|| hashes.values().next()).cloned() else {
            return Ok(None);
        };
        let proof = digest(&SHA256, &[hash.as_bytes(), &password].concat()).as_ref().to_vec();
        let is_verified = || self.verified.lock().contains(&proof);
        if !is_verified() {
            let turn = tokio::time::timeout(WAIT_LIMIT, Arc::clone(&self.hashing).acquire_owned())
                .await
                .map_err(|_| Busy)?;
            // A page sends many requests at once.
            if !is_verified() {
                let verifying = tokio::task::spawn_blocking(move || (bcrypt::verify(password, &hash), turn));
                let Ok((Ok(true), _turn)) = verifying.await else { return Ok(None) };
                let mut verified = self.verified.lock();
                if verified.len() >= MAX_REMEMBERED {
                    verified.clear();
                }
                verified.insert(proof.clone());
            }
        }
        Ok(hashes.contains_key(&user).then_some(user))
    }
}

fn credentials(header: &HeaderValue) -> Option<(String, Vec<u8>)> {
    let (_, encoded) =
        header.to_str().ok()?.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((str::from_utf8(&decoded[..colon]).ok()?.to_owned(), decoded[colon + 1..].to_vec()))
}
