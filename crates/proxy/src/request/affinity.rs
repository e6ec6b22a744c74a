//! The cookie that keeps a client at its instances. It belongs to the whole host, and has a token for each service that the client uses.

use http::HeaderMap;
use http::header::SET_COOKIE;

use crate::message::head;
use crate::routing::active_route::ActiveRoute;

/// The oldest is dropped, because nothing tells that an instance is gone for good.
const MAX_TOKENS: usize = 16;

/// The tokens of the instances that the client has had, the latest first.
pub(super) fn tokens(route: &ActiveRoute, headers: &HeaderMap) -> Vec<u64> {
    let Some(name) = &route.affinity_cookie else { return Vec::new() };
    let texts = head::cookies(headers, name).flat_map(|value| value.split(|byte| *byte == b'.'));
    texts
        .filter_map(|text| u64::from_str_radix(str::from_utf8(text).ok()?, 16).ok())
        .take(MAX_TOKENS)
        .collect()
}

/// Tells the client which instance has answered, unless it has asked for that one.
pub(super) fn remember(
    route: &ActiveRoute,
    asked: &[u64],
    answered: u64,
    is_secure: bool,
    headers: &mut HeaderMap,
) {
    let Some(name) = &route.affinity_cookie else { return };
    let is_own = |token: &&u64| route.targets.iter().any(|(_, directory)| directory.has_token(**token));
    if asked.iter().find(is_own) == Some(&answered) {
        return;
    }
    let kept = [&answered].into_iter().chain(asked.iter().filter(|token| !is_own(token))).take(MAX_TOKENS);
    let value = Vec::from_iter(kept.map(|token| format!("{token:016x}"))).join(".");
    let secure = if is_secure { "; Secure" } else { "" };
    if let Ok(cookie) = format!("{name}={value}; Path=/; HttpOnly; SameSite=Lax{secure}").try_into() {
        headers.append(SET_COOKIE, cookie);
    }
}
