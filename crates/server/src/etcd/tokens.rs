//! The tokens of etcd's Auth: JSON Web Tokens, signed with a key that the replicas share.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bramah_machine::keyspace::Token;
use hmac::{Hmac, Mac};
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
pub(super) fn sign(key: &[u8], token: Token, ends: u64) -> String {
    let claims = Claims { username: token.user, revision: token.revision, exp: ends };
    let claims = serde_json::to_vec(&claims).expect("text and numbers");
    let signed = format!("{HEADER}{}", URL_SAFE_NO_PAD.encode(claims));
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(mac(key, &signed).finalize().into_bytes()))
}

/// What a token says, if it was signed with this key and has not ended.
pub(super) fn verify(key: &[u8], text: &str, now: u64) -> Option<Token> {
    let (signed, signature) = text.rsplit_once('.')?;
    mac(key, signed).verify_slice(&URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
    let claims: Claims =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(signed.strip_prefix(HEADER)?).ok()?).ok()?;
    (now < claims.exp).then_some(Token { user: claims.username, revision: claims.revision })
}

#[cfg(test)]
mod tests {
    use super::*;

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
