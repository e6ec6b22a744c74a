//! etcd's calls over gRPC, directly on HTTP/2. Its clients make one call for each operation, so the cost of a call sets
//! the speed of the cell.

use std::convert::Infallible;
use std::sync::Arc;

use bramah_etcd::{Method, Status};
use bramah_server_front::connection::Connection;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use tonic::body::Body;

use crate::exchange::{Answer, Requests};
use crate::service::Etcd;

/// Answers one call.
pub(crate) async fn serve(
    etcd: Arc<Etcd>,
    method: Method,
    request: Request<Body>,
    connection: Connection,
) -> Response<Body> {
    etcd.front.observer.note_grpc_call(Some(connection.remote));
    let (head, body) = request.into_parts();
    let requests = Requests::arriving(method, body, etcd.options.max_request_bytes);
    let answer = etcd.call(method, &head.headers, &connection, requests).await;
    let mut response = Response::new(Body::empty());
    // The map of the request has the room already.
    *response.headers_mut() = head.headers;
    response.headers_mut().clear();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    match answer {
        Ok(Answer::One(only)) => *response.body_mut() = with_status(stream::iter([Ok(only)])),
        Ok(Answer::Pieces(pieces)) => *response.body_mut() = with_status(pieces),
        Err(status) => status.add_to(response.headers_mut()),
    }
    response
}

/// The responses, followed by the status of the call.
fn with_status(pieces: impl Stream<Item = Result<Bytes, Status>> + Send + Unpin + 'static) -> Body {
    let frames = stream::unfold(Some(pieces), |pieces| async move {
        let mut pieces = pieces?;
        Some(match pieces.next().await {
            Some(Ok(piece)) => (Frame::data(piece), Some(pieces)),
            end => (Frame::trailers(trailers(end.and_then(Result::err))), None),
        })
    });
    Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>).fuse()))
}

fn trailers(failure: Option<Status>) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    match failure {
        Some(status) => status.add_to(&mut trailers),
        None => drop(trailers.insert(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))),
    }
    trailers
}
