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

/// bcrypt is slow on purpose. So each password is hashed once, and new ones can occupy only one thread.
#[derive(Debug)]
pub(crate) struct Passwords {
    verdicts: Arc<Mutex<Verdicts>>,
    hashing: Arc<Semaphore>,
}

/// Digests of credentials together with their hashes. The wrong ones are apart, so that they displace no correct one.
#[derive(Debug, Default)]
struct Verdicts {
    correct: HashSet<Vec<u8>>,
    wrong: HashSet<Vec<u8>>,
}

impl Verdicts {
    fn on(&self, proof: &[u8]) -> Option<bool> {
        if self.correct.contains(proof) { Some(true) } else { self.wrong.contains(proof).then_some(false) }
    }

    fn remember(&mut self, proof: Vec<u8>, is_correct: bool) {
        let known = if is_correct { &mut self.correct } else { &mut self.wrong };
        if known.len() >= MAX_REMEMBERED {
            known.clear();
        }
        known.insert(proof);
    }
}

impl Default for Passwords {
    fn default() -> Self {
        Passwords { verdicts: Arc::default(), hashing: Arc::new(Semaphore::new(1)) }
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
        let proof =
            digest(&SHA256, &[hash.as_bytes(), user.as_bytes(), b":", &password].concat()).as_ref().to_vec();
        let is_correct = self.verify(proof, password, hash).await?;
        Ok((is_correct && hashes.contains_key(&user)).then_some(user))
    }

    async fn verify(&self, proof: Vec<u8>, password: Vec<u8>, hash: String) -> Result<bool, Busy> {
        if let Some(known) = self.verdicts.lock().on(&proof) {
            return Ok(known);
        }
        let turn = tokio::time::timeout(WAIT_LIMIT, Arc::clone(&self.hashing).acquire_owned())
            .await
            .map_err(|_| Busy)?;
        let verdicts = Arc::clone(&self.verdicts);
        let verifying = tokio::task::spawn_blocking(move || {
            // A page sends many requests at once.
            let known = verdicts.lock().on(&proof);
            let is_correct = known.unwrap_or_else(|| bcrypt::verify(password, &hash).unwrap_or(false));
            verdicts.lock().remember(proof, is_correct);
            drop(turn);
            is_correct
        });
        Ok(verifying.await.unwrap_or(false))
    }
}

fn credentials(header: &HeaderValue) -> Option<(String, Vec<u8>)> {
    let (_, encoded) =
        header.to_str().ok()?.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((str::from_utf8(&decoded[..colon]).ok()?.to_owned(), decoded[colon + 1..].to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_repeated_wrong_password_needs_no_turn() {
        let hashes =
            [("alice".to_owned(), "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW".to_owned())]
                .into();
        let wrong = HeaderValue::from_static("Basic YWxpY2U6d3Jvbmc=");
        let passwords = Passwords::default();
        assert_eq!(passwords.user(&hashes, Some(&wrong)).await.unwrap(), None);
        let _occupied = passwords.hashing.acquire().await;
        assert_eq!(passwords.user(&hashes, Some(&wrong)).await.unwrap(), None);
    }
}
