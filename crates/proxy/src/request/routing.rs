//! What a route does to a request and to its answer.

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HOST, LOCATION, SET_COOKIE};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, Uri, request};

use super::caller::Caller;
use super::error_response::{ErrorResponse, page_response};
use super::response_body::ResponseBody;
use crate::message::head::Host;
use crate::message::origin::{Forwarded, PREFIX, REAL_IP};
use crate::routing::active_route::ActiveRoute;
use crate::routing::router::Router;

pub(super) fn target(head: &request::Parts) -> &str {
    head.uri.path_and_query().map_or("/", PathAndQuery::as_str)
}

/// Removes or replaces the prefix of the path, if the route says so. `rest` bytes follow the prefix.
pub(super) fn rewrite_path(
    route: &ActiveRoute,
    head: &mut request::Parts,
    rest: usize,
) -> Result<(), ErrorResponse> {
    if route.written.strip_prefix {
        let path = head.uri.path();
        let target = route.written.forwarded_path(path, &path[path.len() - rest..], head.uri.query());
        let mut parts = std::mem::take(&mut head.uri).into_parts();
        parts.path_and_query = Some(PathAndQuery::try_from(target).map_err(malformed)?);
        head.uri = Uri::from_parts(parts).map_err(malformed)?;
    }
    Ok(())
}

/// Undoes that in a redirect to the same host, unless it names the path of another route.
pub(super) fn rewrite_location(
    router: &Router,
    route: &ActiveRoute,
    host: &Host,
    headers: &mut HeaderMap,
) -> Option<()> {
    let location = headers.get(LOCATION)?.to_str().ok()?;
    let absolute = ["http://", "https://"]
        .iter()
        .find_map(|scheme| location.strip_prefix(scheme)?.strip_prefix(host.header.to_str().ok()?));
    let inner =
        Some(absolute.unwrap_or(location)).filter(|path| path.starts_with('/') && !path.starts_with("//"))?;
    let found =
        router.find(&http::Method::GET, host.name(), inner.split(['?', '#']).next()?, &HeaderMap::new());
    if found
        .is_ok_and(|(other, _)| !other.written.path.is_empty() && other.written.name != route.written.name)
    {
        return None;
    }
    let outer = [&location[..location.len() - inner.len()], &route.written.outer_path(inner)?].concat();
    headers.insert(LOCATION, outer.try_into().ok()?).map(drop)
}

fn malformed(error: impl ToString) -> ErrorResponse {
    ErrorResponse::new(StatusCode::BAD_REQUEST, error)
}

fn redirect(status: StatusCode, location: String) -> Result<Response<ResponseBody>, ErrorResponse> {
    let mut response = Response::new(ResponseBody::Text(Bytes::new()));
    *response.status_mut() = status;
    response.headers_mut().insert(LOCATION, location.try_into().map_err(malformed)?);
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    Ok(response)
}

/// A client that names no port has come through port 80, whichever port the proxy has behind that. It is sent to 443.
pub(super) fn to_https(
    port: u16,
    head: &request::Parts,
    host: &Host,
) -> Result<Response<ResponseBody>, ErrorResponse> {
    let port = if host.header == host.name() || port == 443 { String::new() } else { format!(":{port}") };
    let target = Some(target(head)).filter(|target| target.starts_with('/')).unwrap_or("/");
    redirect(StatusCode::PERMANENT_REDIRECT, format!("https://{}{port}{target}", host.name()))
}

/// The answer, if the route has one of its own.
pub(super) fn own_answer(
    route: &ActiveRoute,
    head: &request::Parts,
    host: &Host,
) -> Option<Result<Response<ResponseBody>, ErrorResponse>> {
    match (&route.written.redirect, &route.written.respond) {
        (Some(to), _) => Some(redirect(to.status, to.location(host.name(), target(head)))),
        (None, page) => page.as_ref().map(|page| Ok(page_response(page))),
    }
}

/// Sets the route's headers in a request, after those of the client were cleaned.
pub(super) fn set_request_headers(
    route: &ActiveRoute,
    caller: &Caller<'_>,
    headers: &mut HeaderMap,
    forwarded: &mut Forwarded,
    host: &mut Host,
) {
    let written = &route.written;
    if written.strip_prefix
        && written.new_prefix.is_empty()
        && let Ok(prefix) = HeaderValue::from_bytes(written.path.as_bytes())
    {
        headers.insert(PREFIX, prefix);
    }
    if written.request_headers.is_empty() {
        return;
    }
    set_headers(&written.request_headers, caller, headers);
    forwarded.real_ip.take_if(|_| written.request_headers.iter().any(|(name, _)| name == REAL_IP));
    forwarded.take_from(headers);
    let own = written.request_headers.iter().find(|(name, _)| name == HOST);
    if let Some(own) =
        own.and_then(|(_, value)| Host::try_from(Authority::try_from(value.as_bytes()).ok()?).ok())
    {
        *host = own;
    }
}

pub(super) fn set_headers(set: &[(HeaderName, HeaderValue)], caller: &Caller<'_>, headers: &mut HeaderMap) {
    for (name, value) in set {
        if value.is_empty() {
            headers.remove(name);
        } else if name == SET_COOKIE {
            // Each line is another cookie.
            headers.append(name, caller.filled(value));
        } else {
            headers.insert(name, caller.filled(value));
        }
    }
}
