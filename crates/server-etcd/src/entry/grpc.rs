//! etcd's calls over gRPC, directly on HTTP/2. Its clients make one call for each operation, so the cost of a call sets
//! the speed of the cell.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Poll, ready};

use bramah_etcd::{Method, Status};
use bramah_server_front::connection::Connection;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use tonic::body::Body;

use crate::messages::exchange::{Answer, Requests};
use crate::service::Etcd;

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const OK: HeaderValue = HeaderValue::from_static("0");

/// Answers one call. The future keeps only what it needs of the request, because it is copied into its box.
pub(crate) fn serve(
    etcd: Arc<Etcd>,
    method: Method,
    request: Request<Body>,
    connection: Connection,
) -> BoxFuture<'static, Response<Body>> {
    etcd.front.observer.note_grpc_call(Some(connection.remote));
    let (Parts { headers, .. }, body) = request.into_parts();
    Box::pin(async move {
        let requests = Requests::arriving(method, body, etcd.options.max_request_bytes);
        let answer = etcd.call(method, &headers, &connection, requests).await;
        response(answer, headers)
    })
}

/// Reuses the `headers` of the request, which have the room already.
fn response(answer: Result<Answer, Status>, mut headers: HeaderMap) -> Response<Body> {
    headers.clear();
    headers.insert(CONTENT_TYPE, GRPC);
    let mut response = Response::new(Body::empty());
    *response.headers_mut() = headers;
    match answer {
        Ok(Answer::One(only)) => *response.body_mut() = with_status(stream::iter([Ok(only)])),
        Ok(Answer::Pieces(pieces)) => *response.body_mut() = with_status(pieces),
        Err(status) => status.add_to(response.headers_mut()),
    }
    response
}

/// The responses, followed by the status of the call.
fn with_status(pieces: impl Stream<Item = Result<Bytes, Status>> + Send + Unpin + 'static) -> Body {
    let mut rest = Some(pieces);
    Body::new(StreamBody::new(stream::poll_fn(move |context| {
        let Some(pieces) = &mut rest else { return Poll::Ready(None) };
        let frame = match ready!(pieces.poll_next_unpin(context)) {
            Some(Ok(piece)) => Frame::data(piece),
            end => {
                rest = None;
                Frame::trailers(trailers(end.and_then(Result::err)))
            }
        };
        Poll::Ready(Some(Ok::<_, Infallible>(frame)))
    })))
}

fn trailers(failure: Option<Status>) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    match failure {
        Some(status) => status.add_to(&mut trailers),
        None => drop(trailers.insert(STATUS, OK)),
    }
    trailers
}
