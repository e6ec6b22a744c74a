//! What a route does to a request and to its answer.

use std::sync::Arc;

use http::header::{CONTENT_LENGTH, HOST, LOCATION, SET_COOKIE};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, Uri, request};

use super::error_response::ErrorResponse;
use super::response_body::ResponseBody;
use crate::message::head::{self, Host};
use crate::message::origin::{Forwarded, PREFIX};
use crate::router::{ActiveRoute, Router};
use crate::upstream::endpoint::Endpoint;

/// Finds the route of a request, and removes its prefix from the path if it says so.
pub(super) fn route(
    router: &Router,
    head: &mut request::Parts,
    host: &Host,
) -> Result<Arc<ActiveRoute>, ErrorResponse> {
    let (route, rest) = router.find(host.name(), head.uri.path())?;
    if route.written.strip_prefix {
        let target = route.written.forwarded_path(head.uri.path(), rest, head.uri.query());
        let mut parts = std::mem::take(&mut head.uri).into_parts();
        parts.path_and_query = Some(PathAndQuery::try_from(target).map_err(malformed)?);
        head.uri = Uri::from_parts(parts).map_err(malformed)?;
    }
    Ok(route)
}

fn malformed(error: impl ToString) -> ErrorResponse {
    ErrorResponse::new(StatusCode::BAD_REQUEST, error)
}

/// The answer, if the route redirects.
pub(super) fn redirect(
    route: &ActiveRoute,
    head: &request::Parts,
    host: &Host,
) -> Result<Option<Response<ResponseBody>>, ErrorResponse> {
    let Some(redirect) = &route.written.redirect else { return Ok(None) };
    let location =
        redirect.location(host.name(), head.uri.path_and_query().map_or("/", PathAndQuery::as_str));
    let mut response = Response::new(ResponseBody::Text(bytes::Bytes::new()));
    *response.status_mut() = redirect.status;
    response.headers_mut().insert(LOCATION, location.try_into().map_err(malformed)?);
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    Ok(Some(response))
}

/// Sets the route's headers in a request, after those of the client were cleaned.
pub(super) fn set_request_headers(
    route: &ActiveRoute,
    headers: &mut HeaderMap,
    forwarded: &mut Forwarded,
    host: &mut Host,
) {
    let written = &route.written;
    if written.strip_prefix
        && let Ok(prefix) = HeaderValue::from_bytes(written.path.as_bytes())
    {
        headers.insert(PREFIX, prefix);
    }
    if written.request_headers.is_empty() {
        return;
    }
    set_headers(&written.request_headers, headers);
    forwarded.take_scheme_and_host(headers);
    let own = written.request_headers.iter().find(|(name, _)| name == HOST);
    if let Some(own) =
        own.and_then(|(_, value)| Host::try_from(Authority::try_from(value.as_bytes()).ok()?).ok())
    {
        *host = own;
    }
}

pub(super) fn set_headers(set: &[(HeaderName, HeaderValue)], headers: &mut HeaderMap) {
    for (name, value) in set {
        if value.is_empty() {
            headers.remove(name);
        } else if name == SET_COOKIE {
            // Each line is another cookie.
            headers.append(name, value.clone());
        } else {
            headers.insert(name, value.clone());
        }
    }
}

/// The token of the instance that the client has had before.
pub(super) fn affinity(route: &ActiveRoute, headers: &HeaderMap) -> Option<u64> {
    let value = head::cookie(headers, route.affinity_cookie.as_ref()?)?;
    u64::from_str_radix(str::from_utf8(value).ok()?, 16).ok()
}

/// Tells the client which instance has answered, unless it has asked for that one.
pub(super) fn set_affinity(
    route: &ActiveRoute,
    asked: Option<u64>,
    endpoint: &Endpoint,
    is_secure: bool,
    headers: &mut HeaderMap,
) {
    let Some(name) = route.affinity_cookie.as_ref().filter(|_| asked != Some(endpoint.token)) else { return };
    let path = if route.written.path.is_empty() { "/" } else { &route.written.path };
    let secure = if is_secure { "; Secure" } else { "" };
    let cookie = format!("{name}={:016x}; Path={path}; HttpOnly; SameSite=Lax{secure}", endpoint.token);
    if let Ok(cookie) = cookie.try_into() {
        headers.append(SET_COOKIE, cookie);
    }
}
