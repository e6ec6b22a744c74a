//! A request's body on its way to an instance: streamed and counted. Its beginning is kept for another try.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::connection_load::{StreamSlot, Upload};
use crate::leadership::gate::Gate;
use crate::message::origin::clean_trailers;
use crate::time::idle_timeout::IdleTimeout;

/// Why a request's body is incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestBodyError {
    #[error("the body exceeds this proxy's size limit; send a smaller one")]
    TooLong,
    #[error("timed out waiting for the request body")]
    Idle,
    #[error("the request body is incomplete, or its framing is invalid")]
    Broken,
    #[error("the body is being sent to another instance")]
    Superseded,
}

/// A body that the tries of a request read one after another.
pub(crate) type SharedBody = Arc<Mutex<ReplayableBody>>;

/// Allows others to see how far a body has come, without keeping it.
pub(crate) type BodyProgress = Weak<Mutex<ReplayableBody>>;

/// What a client sends, and the part of it that is kept.
#[derive(Debug)]
pub(crate) struct ReplayableBody {
    incoming: Incoming,
    /// Frames that a try has read. They are dropped when they become too many.
    kept: Vec<Bytes>,
    kept_bytes: usize,
    most_kept: usize,
    replayable: bool,
    received: u64,
    longest: u64,
    ended: bool,
    /// A try waits for the client.
    waits_for_client: bool,
    /// When the latest part came, or when the request began.
    moved: Instant,
    /// The number of the try that reads. Earlier tries may still exist, and must not read any more.
    reader: u32,
    /// The gate of that try. Another task may send the body, even after the answer.
    pub(crate) gate: Gate,
    error: Option<RequestBodyError>,
    idle: IdleTimeout,
}

/// How much of a body is taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyLimits {
    pub(crate) longest: u64,
    pub(crate) kept: usize,
    pub(crate) idle: Duration,
}

impl ReplayableBody {
    /// `None` if there is no body.
    pub(crate) fn of(incoming: Incoming, limits: BodyLimits) -> Option<SharedBody> {
        if incoming.is_end_stream() {
            return None;
        }
        Some(Arc::new(Mutex::new(ReplayableBody {
            incoming,
            kept: Vec::new(),
            kept_bytes: 0,
            most_kept: limits.kept,
            replayable: limits.kept > 0,
            received: 0,
            longest: limits.longest,
            ended: false,
            waits_for_client: false,
            moved: Instant::now(),
            reader: 0,
            gate: Gate::default(),
            error: None,
            idle: IdleTimeout::new(limits.idle),
        })))
    }

    /// Whether another try can have the body from its beginning.
    pub(crate) fn can_replay(&self) -> bool {
        self.error.is_none() && (self.replayable || self.received == 0)
    }

    /// An answer has begun, so there is no other try. Frames that the current try has not read yet stay until it has.
    pub(crate) fn stop_keeping(&mut self) {
        self.replayable = false;
    }

    /// The answer has moved, so the call is not idle although the client sends nothing.
    pub(crate) fn answer_moved(&mut self) {
        self.idle.moved();
    }

    /// When the latest part came.
    pub(crate) fn moved(&self) -> Instant {
        self.moved
    }

    /// Why the body failed, if the client is to blame.
    pub(crate) fn error(&self) -> Option<RequestBodyError> {
        self.error
    }

    /// When the latest part came, if the body has not ended.
    pub(crate) fn last_moved(&self) -> Option<Instant> {
        (!self.ended).then_some(self.moved)
    }

    /// Since when the instance has taken nothing, if a part of the body waits for it.
    pub(crate) fn untaken_since(&self) -> Option<Instant> {
        (!self.ended && !self.waits_for_client).then_some(self.moved)
    }

    /// The request has timed out. If a try was waiting for the rest of the body, the client is to blame.
    pub(crate) fn blame_client(&mut self) {
        if self.waits_for_client && !self.ended {
            self.error = Some(RequestBodyError::Idle);
        }
    }

    fn keep(&mut self, data: &Bytes) {
        if self.replayable {
            self.kept_bytes += data.len();
            self.replayable = self.kept_bytes <= self.most_kept;
            if self.replayable {
                self.kept.push(data.clone());
            } else {
                self.kept = Vec::new();
            }
        }
    }

    fn failed(&mut self, error: RequestBodyError) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        self.error = Some(error);
        Poll::Ready(Some(Err(error)))
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if ready!(self.gate.poll(cx)).is_err() {
            return Poll::Ready(Some(Err(RequestBodyError::Superseded)));
        }
        let polled = Pin::new(&mut self.incoming).poll_frame(cx);
        self.waits_for_client = polled.is_pending();
        let Poll::Ready(frame) = polled else {
            ready!(self.idle.poll(cx));
            return self.failed(RequestBodyError::Idle);
        };
        self.idle.moved();
        self.moved = Instant::now();
        match frame {
            Some(Ok(mut frame)) => {
                if let Some(trailers) = frame.trailers_mut() {
                    clean_trailers(trailers);
                }
                if let Some(data) = frame.data_ref() {
                    self.received = self.received.saturating_add(data.len() as u64);
                    if self.received > self.longest {
                        return self.failed(RequestBodyError::TooLong);
                    }
                    self.keep(data);
                } else {
                    // Trailers are rare, so a body that has some is not kept for another try.
                    self.stop_keeping();
                }
                Poll::Ready(Some(Ok(frame)))
            }
            Some(Err(_)) => self.failed(RequestBodyError::Broken),
            None => {
                self.ended = true;
                Poll::Ready(None)
            }
        }
    }
}

/// The body of one try.
#[derive(Debug)]
pub(crate) enum RequestBody {
    Empty,
    Shared {
        body: SharedBody,
        /// The number of this try.
        reader: u32,
        /// How many of the kept frames this try has read.
        position: usize,
        length: SizeHint,
        /// Counts what is sent on a connection that other requests share.
        upload: Option<Upload>,
    },
}

impl RequestBody {
    /// The body from its beginning, for the next try. Earlier tries can no longer read it.
    pub(crate) fn of(body: Option<&SharedBody>) -> Self {
        let Some(body) = body else { return RequestBody::Empty };
        let mut locked = body.lock();
        locked.reader += 1;
        let length = if locked.received == 0 { locked.incoming.size_hint() } else { SizeHint::default() };
        RequestBody::Shared {
            body: Arc::clone(body),
            reader: locked.reader,
            position: 0,
            length,
            upload: None,
        }
    }

    /// The body is sent on a connection that other requests share.
    pub(crate) fn count_upload(&mut self, slot: &StreamSlot) {
        if let RequestBody::Shared { upload, .. } = self {
            *upload = Some(slot.upload());
        }
    }

    pub(crate) fn progress(&self) -> BodyProgress {
        match self {
            RequestBody::Empty => Weak::new(),
            RequestBody::Shared { body, .. } => Arc::downgrade(body),
        }
    }

    /// The reader waits for the instance now, and no longer for the client.
    pub(crate) fn waits_for_instance(&self) {
        if let RequestBody::Shared { body, .. } = self {
            body.lock().waits_for_client = false;
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = RequestBodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        let RequestBody::Shared { body, reader, position, upload, .. } = self.get_mut() else {
            return Poll::Ready(None);
        };
        let mut sent = |data: &Bytes| {
            if let Some(upload) = upload {
                upload.sent(data.len());
            }
        };
        let mut body = body.lock();
        if body.reader != *reader {
            return Poll::Ready(Some(Err(RequestBodyError::Superseded)));
        }
        if let Some(kept) = body.kept.get(*position) {
            *position += 1;
            sent(kept);
            return Poll::Ready(Some(Ok(Frame::data(kept.clone()))));
        }
        if !body.replayable {
            body.kept = Vec::new();
        }
        let frame = body.poll_next(cx);
        *position = body.kept.len();
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(data) = frame.data_ref()
        {
            sent(data);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        match self {
            RequestBody::Empty => true,
            RequestBody::Shared { body, position, reader, .. } => {
                let body = body.lock();
                body.reader == *reader
                    && *position >= body.kept.len()
                    && (body.ended || body.error.is_none() && body.incoming.is_end_stream())
            }
        }
    }

    /// The length that the client announced, as long as nothing was read. A header states it in any case.
    fn size_hint(&self) -> SizeHint {
        match self {
            RequestBody::Empty => SizeHint::with_exact(0),
            RequestBody::Shared { position: 0, length, .. } => *length,
            RequestBody::Shared { .. } => SizeHint::default(),
        }
    }
}
