//! etcd's calls over gRPC, directly on HTTP/2. Its clients make one call for each operation, so the cost of a call sets
//! the speed of the cell.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bramah_etcd::Method;
use bytes::Bytes;
use futures_util::StreamExt;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::Frame;
use tonic::body::Body;

use super::exchange::{Answer, Requests};
use super::service::Etcd;
use crate::front::connection::Connection;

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
        Ok(answer) => *response.body_mut() = Body::new(Responses::Sending(answer)),
        Err(status) => status.add_to(response.headers_mut()),
    }
    response
}

/// The responses, followed by the status of the call.
enum Responses {
    Sending(Answer),
    Sent,
    Ended,
}

impl http_body::Body for Responses {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = self.get_mut();
        let next = match this {
            Responses::Sending(Answer::One(response)) => {
                let response = std::mem::take(response);
                *this = Responses::Sent;
                Some(Ok(response))
            }
            Responses::Sending(Answer::Pieces(pieces)) => ready!(pieces.poll_next_unpin(context)),
            Responses::Sent => None,
            Responses::Ended => return Poll::Ready(None),
        };
        let mut trailers = HeaderMap::new();
        match next {
            Some(Ok(piece)) => return Poll::Ready(Some(Ok(Frame::data(piece)))),
            Some(Err(status)) => status.add_to(&mut trailers),
            None => {
                drop(trailers.insert(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0")))
            }
        }
        *this = Responses::Ended;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}
