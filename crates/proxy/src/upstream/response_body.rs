//! The body of an instance's answer, with the connection that delivers it.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use super::connection_load::StreamSlot;
use super::http1::{self, Connection};

/// Why an instance's answer is missing or incomplete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResponseError {
    #[error(transparent)]
    Http1(#[from] http1::Error),
    #[error(transparent)]
    Http2(#[from] hyper::Error),
}

/// Why an answer breaks off. The client's connection, or its stream, breaks with it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResponseBodyError {
    #[error("the instance did not finish the response: {0}")]
    Broken(#[from] ResponseError),
    #[error("timed out waiting for the instance's response body")]
    Idle,
    #[error("the instance is down, or no longer leads")]
    Cut,
}

impl ResponseBodyError {
    /// Whether the client is to blame, by what it sent while the answer came.
    pub(crate) fn is_caused_by_client(&self) -> bool {
        use http1::Error::{Request, RequestLength};
        matches!(self, ResponseBodyError::Broken(ResponseError::Http1(Request(_) | RequestLength)))
    }
}

/// The body of an instance's answer.
#[derive(Debug)]
pub(crate) enum UpstreamBody {
    /// On a connection of its own.
    Http1(http1::IncomingBody),
    /// On a stream of a shared connection.
    Http2(
        hyper::body::Incoming,
        #[expect(dead_code, reason = "dropping it makes room on the connection")] StreamSlot,
    ),
    /// The answer is complete, and other requests may use its connection.
    Complete,
}

impl UpstreamBody {
    /// The answer is complete: gives up its connection, which is returned if another request can have it for itself.
    pub(super) fn release_connection(&mut self) -> Option<Box<Connection>> {
        match mem::replace(self, UpstreamBody::Complete) {
            UpstreamBody::Http1(body) => body.into_connection(),
            UpstreamBody::Http2(..) | UpstreamBody::Complete => None,
        }
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = ResponseError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ResponseError>>> {
        match self.get_mut() {
            UpstreamBody::Http1(body) => Pin::new(body).poll_frame(cx).map_err(ResponseError::from),
            UpstreamBody::Http2(body, _) => Pin::new(body).poll_frame(cx).map_err(ResponseError::from),
            UpstreamBody::Complete => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            UpstreamBody::Http1(body) => body.is_end_stream(),
            UpstreamBody::Http2(body, _) => body.is_end_stream(),
            UpstreamBody::Complete => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            UpstreamBody::Http1(body) => body.size_hint(),
            UpstreamBody::Http2(body, _) => body.size_hint(),
            UpstreamBody::Complete => SizeHint::with_exact(0),
        }
    }
}
