//! What a port needs from each of the protocols that it serves.

use futures_util::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Request, Version};
use tonic::Status;
use tonic::body::Body;

use crate::admission::NoMemory;
use crate::transport::connection::Connection;

pub type Response = http::Response<Body>;

/// A protocol on top of HTTP/1.1 or HTTP/2. A port gives each request to the first of its protocols that recognises it.
pub trait Protocol: Send + Sync {
    /// How this request and its response flow, or `None` if it belongs to another protocol.
    fn recognise(&self, head: &Parts) -> Option<Flow>;

    /// Answers a request that this protocol has recognised.
    fn serve(&self, request: Request<Body>, connection: Connection) -> BoxFuture<'static, Response>;

    /// The answer to a request for which, or for whose response, the connection has no memory. The default is that of gRPC.
    fn no_memory(&self, was_done: bool) -> Response {
        let done = if was_done { "the request was executed, but " } else { "" };
        Status::resource_exhausted(format!("{done}{NoMemory}")).into_http()
    }
}

/// What the port must know of a call to meter and pace it.
#[derive(Clone, Copy, Default)]
pub struct Flow {
    /// The client sends requests for as long as the call lasts.
    pub is_stream: bool,
    /// The port pauses a long response while writes are late.
    pub gives_way: bool,
}

/// Whether a request is a call of gRPC, which needs HTTP/2.
///
/// A protocol on gRPC must check this as well as the path. A web browser sends a request with a plain media type, such as
/// `text/plain`, to any address that a page names, and asks nobody whether the page may do that. So any page could
/// otherwise change the data of a replica on the same machine.
pub fn is_grpc(head: &Parts) -> bool {
    let media_type = head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    head.version == Version::HTTP_2
        && media_type.is_some_and(|media_type| media_type.starts_with(b"application/grpc"))
}
