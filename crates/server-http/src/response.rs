//! Responses of the HTTP endpoints.

use std::io;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderName, HeaderValue, StatusCode};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use serde::Serialize;
use tonic::body::Body;

pub(crate) use bramah_server_front::protocol::Response;

pub(crate) const JSON: &str = "application/json";
pub(crate) const BYTES: &str = "application/octet-stream";

pub(crate) fn respond(status: StatusCode, media_type: &'static str, body: impl Into<Bytes>) -> Response {
    with_body(status, media_type, Body::new(Full::<Bytes>::new(body.into())))
}

/// A response for people.
pub(crate) fn text(status: StatusCode, body: impl Into<Bytes>) -> Response {
    respond(status, "text/plain; charset=utf-8", body)
}

/// A response that is sent while it is produced. After an error the client sees that it is incomplete.
pub(crate) fn streamed(
    media_type: &'static str,
    pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Response {
    let response =
        with_body(StatusCode::OK, media_type, Body::new(StreamBody::new(pieces.map_ok(Frame::data))));
    // Otherwise nginx would hold the pieces back.
    with_header(response, HeaderName::from_static("x-accel-buffering"), "no")
}

/// Nobody may cache a response, because it is only true now, and browsers must not guess what it contains.
fn with_body(status: StatusCode, media_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Adds a header, unless the value has control characters.
pub(crate) fn with_header(mut response: Response, name: HeaderName, value: &str) -> Response {
    if let Ok(value) = HeaderValue::try_from(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

/// JSON with a line end, for terminals.
pub(crate) fn json_line(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings") + "\n"
}
