//! Decides which responses are compressed, and adapts their headers.

use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_TYPE, ETAG, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, Version, request};
use http_body::Body;

use super::gzip::Gzip;
use super::response_body::ResponseBody;
use crate::message::header::{contains, items};

/// A shorter body fits into one packet anyway.
const LEAST_BYTES: u64 = 1_024;

pub(super) fn is_accepted(head: &request::Parts) -> bool {
    let is_gzip = |item: &[u8]| {
        let mut parts = str::from_utf8(item).unwrap_or_default().split(';').map(str::trim);
        parts.next().is_some_and(|name| name.eq_ignore_ascii_case("gzip"))
            && !parts.any(|it| it.strip_prefix("q=").and_then(|quality| quality.parse().ok()) == Some(0.0))
    };
    head.method != Method::HEAD
        && head.version > Version::HTTP_10
        && head.headers.get_all(ACCEPT_ENCODING).iter().flat_map(items).any(is_gzip)
}

fn is_text(headers: &HeaderMap) -> bool {
    let content_type = headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let kind = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let endings = ["/json", "+json", "/xml", "+xml", "/javascript", "/wasm", "/x-ndjson", "/ttf", "/otf"];
    kind.starts_with("text/") && kind != "text/event-stream" || endings.iter().any(|end| kind.ends_with(end))
}

/// Compresses a response if that helps, and the client `accepts` it.
pub(super) fn apply(response: Response<ResponseBody>, accepts: bool) -> Response<ResponseBody> {
    let (mut head, mut body) = response.into_parts();
    let headers = &mut head.headers;
    let lists = |headers: &HeaderMap, name: HeaderName, word| {
        headers.get_all(name).iter().any(|value| contains(value, word))
    };
    let is_fixed = headers.contains_key(CONTENT_ENCODING)
        || headers.contains_key(CONTENT_RANGE)
        || lists(headers, CACHE_CONTROL, "no-transform");
    if is_fixed
        || !is_text(headers)
        || body.size_hint().exact().is_some_and(|bytes| bytes < LEAST_BYTES)
        || body.is_end_stream()
    {
        return Response::from_parts(head, body);
    }
    if !lists(headers, VARY, "accept-encoding") {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    if !accepts {
        return Response::from_parts(head, body);
    }
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    // A strong tag promises the same bytes (RFC 9110 §8.8.1).
    let strong = headers.get(ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/"));
    if let Some(weak) = strong.and_then(|tag| HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat()).ok())
    {
        headers.insert(ETAG, weak);
    }
    if let ResponseBody::Relayed(relayed) = &mut body {
        relayed.is_compressed = true;
    }
    Response::from_parts(head, ResponseBody::Compressed(Box::new(Gzip::new(body))))
}
