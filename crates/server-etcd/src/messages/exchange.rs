//! The requests and the responses of one call, whether it came by gRPC or through the gateway.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bramah_cell::{ViewPermit, ViewRevoked};
use bramah_etcd::framing::{Deframer, decode, frame};
use bramah_etcd::{Code, Method, Status};
use bramah_machine::keyspace::Error;
use bramah_server_front::admission::{Revocable, SLOW_CLIENT_LIMIT};
use bramah_server_front::etcd::unread;
use bytes::Bytes;
use futures_util::future::poll_immediate;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use http_body::Body as _;
use prost::Message;
use tonic::body::Body;

/// gRPC accepts this much more than the largest request, so that the error is that of etcd.
const OVERHEAD_BYTES: usize = 512 << 10;

/// Maximum size of a request on a stream.
const STREAMED_REQUEST_BYTES: usize = 16 << 10;

/// Streams put responses together until they have this size.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// The encoded requests of a call. They are read only when they are asked for.
pub(crate) enum Requests {
    Grpc(Body, Deframer),
    Translated(BoxStream<'static, Result<Bytes, Status>>),
}

/// The responses of a call, with the framing of gRPC.
pub(crate) enum Answer {
    One(Bytes),
    /// The pieces may end anywhere, also within a response.
    Pieces(BoxStream<'static, Result<Bytes, Status>>),
}

impl Answer {
    pub(crate) fn of(response: &impl Message) -> Answer {
        Answer::One(frame(response))
    }

    /// Pieces that keep values from the state until they are sent.
    pub(crate) fn of_view(
        pieces: impl Iterator<Item = Result<Bytes, Status>> + Send + 'static,
        permit: ViewPermit,
    ) -> Answer {
        let pieces = Revocable::new(pieces, permit);
        let next = move || pieces.with(Iterator::next).unwrap_or_else(|revoked| Some(Err(cut_off(revoked))));
        Answer::Pieces(Box::pin(stream::iter(std::iter::from_fn(next))))
    }
}

impl Requests {
    /// Those in the body of a gRPC call.
    pub(crate) fn arriving(method: Method, body: Body, max_request_bytes: usize) -> Requests {
        let max_bytes = match method {
            Method::Watch | Method::LeaseKeepAlive => STREAMED_REQUEST_BYTES,
            _ => max_request_bytes.saturating_add(OVERHEAD_BYTES),
        };
        Requests::Grpc(body, Deframer::new(max_bytes))
    }

    /// The request of a call that has one.
    pub(crate) async fn only(mut self, max_bytes: usize) -> Result<Bytes, Status> {
        let request = self.first().await?;
        if request.len() > max_bytes { Err(Error::TooLarge.into()) } else { Ok(request) }
    }

    /// The same requests. In the gateway, a bad first one fails the call before its response begins.
    pub(crate) async fn peeked(mut self) -> Result<Requests, Status> {
        if let Requests::Grpc(..) = self {
            return Ok(self);
        }
        let first = self.first().await?;
        Ok(Requests::Translated(stream::iter([Ok(first)]).chain(self).boxed()))
    }

    async fn first(&mut self) -> Result<Bytes, Status> {
        // It has usually arrived with the headers, and needs no timer.
        let request = match poll_immediate(self.next()).await {
            Some(request) => Ok(request),
            None => Box::pin(tokio::time::timeout(SLOW_CLIENT_LIMIT, self.next())).await,
        };
        let request = request
            .map_err(|_| Status::of(Code::DeadlineExceeded, "the request did not arrive within 30 s"))?;
        request.unwrap_or(Err(Status::of(Code::Internal, "grpc: the call has no request")))
    }

    pub(crate) fn decoded<M: Message + Default>(self) -> impl Stream<Item = Result<M, Status>> {
        self.map(|request| decode(request?))
    }
}

impl Stream for Requests {
    type Item = Result<Bytes, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (body, deframer) = match self.get_mut() {
            Requests::Translated(requests) => return requests.poll_next_unpin(context),
            Requests::Grpc(body, deframer) => (body, deframer),
        };
        loop {
            if let Some(request) = deframer.pop()? {
                return Poll::Ready(Some(Ok(request)));
            }
            let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(context)) else {
                return Poll::Ready(None);
            };
            if let Ok(piece) = frame.map_err(|error| unread(&error))?.into_data() {
                deframer.push(piece);
            }
        }
    }
}

/// Unlike `too many requests`, this does not claim that a write had no effect.
pub(crate) fn cut_off(revoked: ViewRevoked) -> Status {
    Status::new(Code::Unavailable, format_args!("etcdserver: the response is incomplete: {revoked}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_stays_incomplete_fails() {
        let requests = Requests::Translated(stream::pending().boxed());
        assert_eq!(requests.only(100).await.map_err(|status| status.code), Err(Code::DeadlineExceeded));
    }
}
