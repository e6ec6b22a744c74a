//! The requests and the responses of one call, whether it came by gRPC or through the gateway.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bramah_etcd::framing::{Deframer, decode, frame};
use bramah_etcd::{Code, Method, Status};
use bramah_machine::keyspace::Error;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use http_body::Body;
use hyper::body::Incoming;
use prost::Message;

use super::request_memory::Reservation;

/// Maximum size of a request, as in etcd. gRPC accepts half a MiB more, so that the error is that of etcd.
const MAX_REQUEST_BYTES: usize = 1536 << 10;
const MAX_MESSAGE_BYTES: usize = 2 << 20;

/// How much of a request is kept whatever other clients send. The requests of a stream, for which there is no time
/// limit, may not be longer.
const OWN_BYTES: usize = 16 << 10;

/// How long a client may take to send the request of a call that has only one.
const READ_LIMIT: Duration = Duration::from_secs(30);

/// Streams put responses together until they have this size.
pub(super) const CHUNK_BYTES: usize = 64 << 10;

/// The encoded requests of a call.
pub(crate) struct Requests(Source);

enum Source {
    Complete(std::vec::IntoIter<Bytes>),
    Arriving { body: Incoming, deframer: Deframer, memory: Option<Reservation> },
}

/// The responses of a call, with the framing of gRPC.
pub(crate) enum Answer {
    One(Bytes),
    /// The pieces may end anywhere, also within a response.
    Pieces(BoxStream<'static, Result<Bytes, Status>>),
}

impl Answer {
    pub(super) fn of(response: &impl Message) -> Answer {
        Answer::One(frame(response))
    }
}

impl Requests {
    pub(crate) fn complete(requests: Vec<Bytes>) -> Requests {
        Requests(Source::Complete(requests.into_iter()))
    }

    /// Those in the body of a gRPC call. A large one takes its bytes from `memory` while it is incomplete.
    pub(super) fn arriving(method: Method, body: Incoming, memory: Reservation) -> Requests {
        let (max_bytes, memory) = match method {
            Method::Watch | Method::LeaseKeepAlive => (OWN_BYTES, None),
            _ => (MAX_MESSAGE_BYTES, Some(memory)),
        };
        Requests(Source::Arriving { body, deframer: Deframer::new(max_bytes), memory })
    }

    /// The request of a call that has one.
    pub(super) async fn only(mut self) -> Result<Bytes, Status> {
        let request = tokio::time::timeout(READ_LIMIT, self.next()).await;
        let request = request
            .map_err(|_| Status::of(Code::DeadlineExceeded, "the request did not arrive within 30 s"))?;
        request.unwrap_or(Err(Status::of(Code::Internal, "grpc: the call has no request")))
    }

    pub(super) fn decoded<M: Message + Default>(self) -> impl Stream<Item = Result<M, Status>> {
        self.map(|request| decode(request?))
    }

    fn poll_request(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        let (body, deframer, memory) = match &mut self.0 {
            Source::Complete(requests) => return Poll::Ready(Ok(requests.next())),
            Source::Arriving { body, deframer, memory } => (body, deframer, memory),
        };
        loop {
            if let Some(request) = deframer.pop()? {
                if let Some(memory) = memory {
                    memory.release();
                }
                return Poll::Ready(Ok(Some(request)));
            }
            let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(context)) else {
                return Poll::Ready(Ok(None));
            };
            let Ok(piece) = frame.map_err(|error| Status::new(Code::Cancelled, error))?.into_data() else {
                continue;
            };
            if let Some(memory) = memory
                && deframer.buffered() + piece.len() > OWN_BYTES
            {
                memory.grow(piece.len())?;
            }
            deframer.push(piece);
        }
    }
}

impl Stream for Requests {
    type Item = Result<Bytes, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(match ready!(self.get_mut().poll_request(context)) {
            Ok(Some(request)) if request.len() > MAX_REQUEST_BYTES => Some(Err(Error::TooLarge.into())),
            request => request.transpose(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use futures_util::FutureExt;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
    use tokio::sync::mpsc;
    use tokio::time::timeout;

    use super::*;
    use crate::etcd::request_memory::RequestMemory;

    /// A put of this length, of which all but the last byte is sent, and the connection for that byte.
    async fn nearly_complete(
        bytes: usize,
        memory: &Arc<RequestMemory>,
        port: u16,
    ) -> (Requests, DuplexStream) {
        let ((server, mut client), (bodies, mut body)) = (duplex(2 * bytes), mpsc::unbounded_channel());
        let service = service_fn(move |request: http::Request<Incoming>| {
            bodies.send(request.into_body()).expect("the test waits");
            std::future::pending().map(|()| Ok::<_, Infallible>(http::Response::new(String::new())))
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(server), service));
        let head = format!("POST / HTTP/1.1\r\ncontent-length: {}\r\n\r\n\0", 5 + bytes);
        let sent = [head.as_bytes(), &(bytes as u32).to_be_bytes(), &vec![7; bytes - 1]].concat();
        client.write_all(&sent).await.expect("it is open");
        let memory = memory.reservation(([127, 0, 0, 1], port).into());
        (Requests::arriving(Method::Put, body.recv().await.expect("a request"), memory), client)
    }

    async fn waits(requests: &mut Requests) -> bool {
        timeout(Duration::from_secs(1), requests.next()).await.is_err()
    }

    #[tokio::test(start_paused = true)]
    async fn large_incomplete_requests_share_a_limit_and_small_ones_need_none_of_it() {
        const LARGE: usize = 1 << 20;
        let memory = RequestMemory::new(2 * LARGE);
        let (mut first, mut client) = nearly_complete(LARGE, &memory, 1).await;
        assert!(waits(&mut first).await);
        let (second, _client) = nearly_complete(LARGE, &memory, 2).await;
        assert_eq!(second.only().await, Err(Error::TooManyRequests.into()));
        let (mut small, _client) = nearly_complete(OWN_BYTES / 2, &RequestMemory::new(0), 3).await;
        assert!(waits(&mut small).await);
        client.write_all(&[7]).await.expect("it is open");
        assert_eq!(first.only().await.map(|request| request.len()), Ok(LARGE));
        assert!(memory.is_unused());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_stays_incomplete_fails_and_frees_its_memory() {
        let memory = RequestMemory::new(1 << 20);
        let (mut requests, _client) = nearly_complete(100_000, &memory, 1).await;
        assert!(waits(&mut requests).await && !memory.is_unused());
        assert_eq!(requests.only().await.map_err(|status| status.code), Err(Code::DeadlineExceeded));
        assert!(memory.is_unused());
    }
}
