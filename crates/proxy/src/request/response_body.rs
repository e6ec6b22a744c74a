//! An answer's body on its way to the client: streamed, and reported to the balancer when it ends.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bramah_balance::Outcome;
use bramah_routes::FailureStatuses;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::client::InFlight;
use super::gzip::Gzip;
use crate::downstream::connection_state::{ConnectionState, Term};
use crate::time::idle_timeout::IdleTimeout;
use crate::upstream::active_call::ActiveCall;
use crate::upstream::request_body::BodyProgress;
use crate::upstream::response_body::{ResponseBodyError, ResponseError, UpstreamBody};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The body of what a client gets.
#[derive(Debug)]
pub(crate) enum ResponseBody {
    /// From the proxy itself.
    Text(Bytes),
    /// From an instance.
    Relayed(Box<RelayedBody>),
    Compressed(Box<Gzip<ResponseBody>>),
}

/// The body of an instance's answer, while it is passed on.
#[derive(Debug)]
pub(crate) struct RelayedBody {
    pub(crate) body: UpstreamBody,
    /// The call, until it has ended.
    pub(crate) call: Option<ActiveCall>,
    pub(crate) idle: IdleTimeout,
    /// The request's body, if it has one. A call is idle only if neither body moves.
    pub(crate) request: BodyProgress,
    pub(crate) outcome: Outcome,
    /// For a gRPC call: what counts as a failure.
    pub(crate) grpc: Option<FailureStatuses>,
    /// What has come while the gate of the call was closed.
    pub(crate) held: Option<Box<Next>>,
    /// For an event stream: ready once the proxy ends these.
    pub(crate) early_end: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    /// Its bytes are counted after the compression.
    pub(crate) is_compressed: bool,
    pub(crate) in_flight: InFlight,
    pub(crate) recipient: Recipient,
}

type Next = Option<Result<Frame<Bytes>, ResponseError>>;

/// The connection that an answer goes to.
#[derive(Debug)]
pub(crate) enum Recipient {
    /// HTTP/1.1, whose clients notice when an answer breaks off.
    Http1,
    /// HTTP/1.0, whose clients may take the end of the connection for the end of the answer.
    Http10(Arc<ConnectionState>),
    /// HTTP/2, where each answer may wait for its own window.
    Http2 { state: Arc<ConnectionState>, held: Option<Term> },
}

impl Recipient {
    pub(crate) fn new(version: Version, state: &Arc<ConnectionState>) -> Self {
        match version {
            Version::HTTP_2 => Recipient::Http2 { state: Arc::clone(state), held: Some(state.hold(None)) },
            Version::HTTP_10 => {
                state.set_must_reset(true);
                Recipient::Http10(Arc::clone(state))
            }
            _ => Recipient::Http1,
        }
    }

    /// Records whether the client has data to take from this answer.
    fn holds_data(&mut self, holds: bool) {
        if let Recipient::Http2 { state, held } = self {
            *held = if holds {
                Some(state.hold(*held))
            } else {
                state.release(*held);
                None
            };
        }
    }

    /// The client gets the whole answer, so the connection may end normally.
    fn complete(&self) {
        if let Recipient::Http10(state) = self {
            state.set_must_reset(false);
        }
    }
}

impl Drop for Recipient {
    fn drop(&mut self) {
        self.holds_data(false);
    }
}

impl RelayedBody {
    fn end(&mut self) {
        if let Some(call) = self.call.take() {
            call.complete(&mut self.body, self.outcome);
        }
        self.in_flight.answer_ends(true);
        self.recipient.complete();
    }

    fn fail(&mut self, error: ResponseBodyError) -> Poll<Option<Result<Frame<Bytes>, ResponseBodyError>>> {
        if let Some(call) = self.call.take() {
            call.broken(&error);
        }
        self.in_flight.failed(&error);
        self.in_flight.answer_ends(false);
        Poll::Ready(Some(Err(error)))
    }
}

/// Whether a gRPC status is a failure of the instance. Unavailable counts as 503; unknown, internal and data loss count as 500.
pub(crate) fn is_failure_of_grpc(headers: &HeaderMap, failures: FailureStatuses) -> bool {
    match headers.get(GRPC_STATUS).map(|status| status.as_bytes()) {
        Some(b"14") => failures.contains(StatusCode::SERVICE_UNAVAILABLE),
        Some(b"2" | b"13" | b"15") => failures.contains(StatusCode::INTERNAL_SERVER_ERROR),
        _ => false,
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = ResponseBodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ResponseBodyError>>> {
        let relayed = match self.get_mut() {
            ResponseBody::Text(text) if text.is_empty() => return Poll::Ready(None),
            ResponseBody::Text(text) => return Poll::Ready(Some(Ok(Frame::data(std::mem::take(text))))),
            ResponseBody::Relayed(relayed) => relayed,
            ResponseBody::Compressed(gzip) => {
                let polled = gzip.poll_frame(cx);
                if let ResponseBody::Relayed(relayed) = &mut gzip.inner {
                    relayed.recipient.holds_data(polled.is_ready());
                    if let Poll::Ready(Some(Ok(frame))) = &polled {
                        relayed.in_flight.passed_on(frame.data_ref().map_or(0, Bytes::len));
                    }
                }
                return polled;
            }
        };
        if relayed.early_end.as_mut().is_some_and(|end| end.as_mut().poll(cx).is_ready()) {
            // The connection to the instance is in the middle of a response, and must not be used again.
            relayed.call = None;
            relayed.end();
            return Poll::Ready(None);
        }
        let polled = relayed
            .held
            .take()
            .map_or_else(|| Pin::new(&mut relayed.body).poll_frame(cx), |held| Poll::Ready(*held));
        // After the read, so that what passes was sent while the instance led.
        match relayed.call.as_mut().map(|call| call.gate.poll(cx)) {
            Some(Poll::Ready(Err(_))) => return relayed.fail(ResponseBodyError::Cut),
            Some(Poll::Pending) => {
                relayed.held = if let Poll::Ready(next) = polled { Some(Box::new(next)) } else { None };
                return Poll::Pending;
            }
            Some(Poll::Ready(Ok(()))) | None => {}
        }
        let Poll::Ready(frame) = polled else {
            relayed.recipient.holds_data(false);
            loop {
                ready!(relayed.idle.poll(cx));
                if !relayed.request.upgrade().is_some_and(|body| relayed.idle.moved_at(body.lock().moved())) {
                    return relayed.fail(ResponseBodyError::Idle);
                }
            }
        };
        match frame {
            Some(Ok(frame)) => {
                relayed.idle.moved();
                relayed.request.upgrade().into_iter().for_each(|body| body.lock().answer_moved());
                if !relayed.is_compressed {
                    relayed.in_flight.passed_on(frame.data_ref().map_or(0, Bytes::len));
                }
                relayed.recipient.holds_data(true);
                if frame
                    .trailers_ref()
                    .zip(relayed.grpc)
                    .is_some_and(|(trailers, failures)| is_failure_of_grpc(trailers, failures))
                {
                    relayed.outcome = Outcome::Failure;
                }
                if relayed.body.is_end_stream() {
                    relayed.end();
                }
                Poll::Ready(Some(Ok(frame)))
            }
            Some(Err(error)) => relayed.fail(error.into()),
            None => {
                relayed.end();
                Poll::Ready(None)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ResponseBody::Text(text) => text.is_empty(),
            ResponseBody::Relayed(relayed) => relayed.held.is_none() && relayed.body.is_end_stream(),
            ResponseBody::Compressed(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ResponseBody::Text(text) => SizeHint::with_exact(text.len() as u64),
            ResponseBody::Relayed(relayed) => relayed.body.size_hint(),
            ResponseBody::Compressed(_) => SizeHint::default(),
        }
    }
}

/// hyper does not poll an empty body, so it ends here. If a body was not read to its end, the client has given it up.
impl Drop for RelayedBody {
    fn drop(&mut self) {
        if self.call.is_some() && self.held.is_none() && self.body.is_end_stream() {
            self.end();
        }
    }
}
