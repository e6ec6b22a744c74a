//! What etcd gives for a password.

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tokio::time::Instant;

/// It is valid at every member, and a new one costs etcd the hash of a password.
pub(super) struct Token {
    pub(super) text: String,
    /// Half of the life of a JWT. etcd's default token lives for as long as it is used.
    stale_at: Option<Instant>,
}

impl Token {
    pub(super) fn new(text: String) -> Token {
        let life = end_of_jwt(&text).and_then(|end| end.duration_since(SystemTime::now()).ok());
        Token { stale_at: life.and_then(|life| Instant::now().checked_add(life / 2)), text }
    }

    /// Whether it is time for the next one. If the clocks differ too much, only a denial tells that.
    pub(super) fn is_stale(&self) -> bool {
        self.stale_at.is_some_and(|at| at <= Instant::now())
    }
}

fn end_of_jwt(token: &str) -> Option<SystemTime> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let seconds = serde_json::from_slice::<serde_json::Value>(&claims).ok()?["exp"].as_u64()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// Unlike a JWT, etcd's default token outlives a change of Auth, which fails only the calls that it overtakes.
pub(super) fn is_simple(token: &str) -> bool {
    token.split_once('.').is_some_and(|(_, index)| index.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_jwt_that_ends_in_the_future_becomes_stale() {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let jwt =
            |end: u64| format!("head.{}.signature", URL_SAFE_NO_PAD.encode(format!(r#"{{"exp":{end}}}"#)));
        let left = |text: String| Token::new(text).stale_at.map(|at| (at - Instant::now()).as_secs());
        assert!(matches!(left(jwt(now + 6_000)), Some(2_900..3_000)));
        assert_eq!([jwt(now - 1), jwt(u64::MAX), "sOmEtExT.17".to_owned()].map(left), [None; 3]);
    }
}
