//! The tokens of etcd's Auth: JSON Web Tokens, signed with a key that the replicas share.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bramah_machine::keyspace::Token;
use hmac::{Hmac, Mac};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::Sha256;

/// `{"alg":"HS256","typ":"JWT"}`. No other header is accepted, so a token cannot choose its algorithm.
const HEADER: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.";

/// The claims have the names that etcd gives them.
#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    revision: u64,
    exp: u64,
}

fn mac(key: &[u8], signed: &str) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("any length will do").chain_update(signed)
}

/// A token that ends at this time, in seconds since the Unix epoch.
pub fn sign(key: &[u8], token: Token, ends: u64) -> String {
    let claims = Claims { username: token.user, revision: token.revision, exp: ends };
    let claims = serde_json::to_vec(&claims).expect("text and numbers");
    let signed = format!("{HEADER}{}", URL_SAFE_NO_PAD.encode(claims));
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(mac(key, &signed).finalize().into_bytes()))
}

/// How many tokens a replica remembers the use of.
const MAX_USED: usize = 250_000;

/// Verifies tokens. As in etcd, each use extends a token at the replica that sees it.
#[derive(Debug)]
pub struct EtcdTokens {
    lifetime_s: u64,
    /// When tokens end, by the beginning of their signatures.
    extended: Mutex<BTreeMap<[u8; 16], u64>>,
}

impl EtcdTokens {
    pub fn new(lifetime_s: u64) -> Self {
        Self { lifetime_s, extended: Mutex::default() }
    }

    /// What a token says, if it was signed with this key and has not ended.
    pub fn verify(&self, key: &[u8], text: &str, now: u64) -> Option<Token> {
        let (signed, signature) = text.rsplit_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        mac(key, signed).verify_slice(&signature).ok()?;
        let claims = URL_SAFE_NO_PAD.decode(signed.strip_prefix(HEADER)?).ok()?;
        let claims: Claims = serde_json::from_slice(&claims).ok()?;
        let id = *signature.first_chunk()?;
        let mut extended = self.extended.lock();
        if now >= extended.get(&id).map_or(claims.exp, |ends| claims.exp.max(*ends)) {
            return None;
        }
        if extended.len() >= MAX_USED {
            forget_older_half(&mut extended);
        }
        extended.insert(id, now.saturating_add(self.lifetime_s));
        Some(Token { user: claims.username, revision: claims.revision })
    }
}

fn forget_older_half(extended: &mut BTreeMap<[u8; 16], u64>) {
    let mut ends: Vec<u64> = extended.values().copied().collect();
    let median = *ends.select_nth_unstable(extended.len() / 2).1;
    extended.retain(|_, ends| *ends > median);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verify(key: &[u8], text: &str, now: u64) -> Option<Token> {
        EtcdTokens::new(100).verify(key, text, now)
    }

    #[test]
    fn a_token_in_use_lasts_for_weeks_and_an_idle_one_ends() {
        const DAY: u64 = 86_400;
        let tokens = EtcdTokens::new(DAY);
        let text = sign(b"key", Token { user: "ann".to_owned(), revision: 7 }, DAY);
        for day in 1..=30 {
            assert!(tokens.verify(b"key", &text, day * (DAY - 1)).is_some(), "day {day}");
        }
        assert_eq!(tokens.verify(b"key", &text, 31 * DAY), None);
    }

    #[test]
    fn a_token_is_valid_unchanged_with_its_key_and_until_its_end() {
        let token = Token { user: "jö \"x\"".to_owned(), revision: 7 };
        let text = sign(b"key", token.clone(), 100);
        assert_eq!(verify(b"key", &text, 99), Some(token));
        assert_eq!(verify(b"key", &text, 100), None);
        assert_eq!(verify(b"other", &text, 99), None);
        for place in 0..text.len() {
            let mut changed = text.clone();
            changed.replace_range(place..=place, if text[place..].starts_with('A') { "Q" } else { "A" });
            assert_eq!(verify(b"key", &changed, 99), None);
            assert_eq!(verify(b"key", &text[..place], 99), None);
        }
    }
}
