//! HTTP/1.1 to an instance: one request after another on a connection.
//!
//! The task that sends a request also drives the connection. A client library would use a second task and a channel
//! between the two, which costs as much as everything else that the proxy does for a request. `httparse` parses heads,
//! as it does in `hyper`, which serves the clients. This module decides where a message ends (RFC 9112 §6), and when a
//! connection can be used again (§9).

mod request;
mod response;

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::BytesMut;
use http::{Response, header::EXPECT, request::Parts};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf, ReadHalf};
use tokio::task::unconstrained;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use self::request::{Framing, Writer};
pub(crate) use self::response::IncomingBody;
use self::response::ResponseHead;
use super::request_body::{BodyProgress, RequestBody, RequestBodyError, SharedBody};
use crate::downstream::interim::InterimResponses;
use crate::message::origin::Forwarded;
use crate::stream::Stream;

/// Why there is no answer, or only a part of one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the connection was closed before the request could be sent")]
    Unsent(#[source] io::Error),
    #[error("the connection failed")]
    Io(#[from] io::Error),
    #[error("the connection was closed too early")]
    Closed,
    #[error("the head is longer than {0} bytes")]
    TooLong(usize),
    #[error("the head is not HTTP/1.1")]
    Head(#[from] httparse::Error),
    #[error("the head has an invalid status or header")]
    Part(#[from] http::Error),
    #[error("Content-Length is not a number, or there is more than one")]
    Length,
    #[error("the chunked body is malformed (RFC 9112 §7.1)")]
    Chunk,
    #[error("the request body was incomplete")]
    Request(#[from] RequestBodyError),
    #[error("the request body's length differs from its Content-Length")]
    RequestLength,
    #[error("timed out sending the request to the instance")]
    Stalled,
}

/// A connection to an instance.
#[derive(Debug)]
pub(crate) struct Connection {
    reader: Reader,
    sending: Sending,
    /// How long the instance keeps it idle, if it said so.
    keep_alive_timeout: Option<Duration>,
}

/// A connection is given up this much before the instance closes it, because the instance might close it just as a
/// request comes.
const MARGIN: Duration = Duration::from_secs(1);
/// A client that waits for `100 Continue` gets it after this long at the latest, because some instances never send it.
const CONTINUE_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Reader {
    stream: ReadHalf<Stream>,
    /// Bytes that have come and were not parsed yet.
    bytes: BytesMut,
    longest_head: usize,
}

/// A request without its body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestHead<'a> {
    pub(crate) head: &'a Parts,
    pub(crate) forwarded: &'a Forwarded,
    /// Where to send interim responses.
    pub(crate) interim: Option<&'a InterimResponses>,
    /// Whether names are spelt like `Content-Type`.
    pub(crate) title_case: bool,
}

/// The task that sends the rest of a request.
type UploadTask = AbortOnDropHandle<Result<Writer, Error>>;

/// After the answer, an instance that takes nothing of the request for this long does not need the rest.
const UNTAKEN: Duration = Duration::from_secs(2);

/// Sends the rest of a request after its answer, because the instance may need it. If the instance does not take it, the
/// client is told to stop. Otherwise, it would wait until it may send more.
async fn finish(mut upload: UploadTask, progress: BodyProgress) {
    while timeout(UNTAKEN, &mut upload).await.is_err() {
        let since = progress.upgrade().and_then(|body| body.lock().untaken_since());
        if since.is_some_and(|since| since.elapsed() >= UNTAKEN) {
            return;
        }
    }
}

/// The state of sending the latest request.
#[derive(Debug)]
enum Sending {
    /// The whole request is sent.
    Done(Writer),
    /// The instance answers before it has the whole request. A task sends the rest, and ends if the answer breaks off.
    Continues(UploadTask, BodyProgress),
    Failed,
}

impl Connection {
    pub(crate) fn new(stream: Stream, longest_head: usize) -> Box<Self> {
        let (reader, writer) = tokio::io::split(stream);
        let reader = Reader { stream: reader, bytes: BytesMut::new(), longest_head };
        Box::new(Connection { reader, sending: Sending::Done(Writer::new(writer)), keep_alive_timeout: None })
    }

    /// How long the connection may stay idle, up to `limit`.
    pub(crate) fn idle_time(&self, limit: Duration) -> Duration {
        self.keep_alive_timeout.map_or(limit, |kept| limit.min(kept.saturating_sub(MARGIN)))
    }

    /// Whether the connection can take a request, as far as the proxy can know: nothing has come since the last answer,
    /// such as an end.
    pub(crate) fn is_open(&mut self) -> bool {
        let mut byte = [0];
        let mut byte = ReadBuf::new(&mut byte);
        // Without `unconstrained`, tokio reports that nothing has come to a task that has used up its budget.
        let read = unconstrained(poll_fn(|cx| Pin::new(&mut self.reader.stream).poll_read(cx, &mut byte)));
        pin!(read).poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    /// Begins an orderly end, which TLS demands, without waiting for it.
    pub(crate) fn close(&mut self) {
        if let Sending::Done(writer) = &mut self.sending {
            writer.close();
        }
    }

    /// Sends a request, and returns its answer as soon as that has begun. A task then sends the rest of the body, and
    /// each piece may take as long as `stall`.
    pub(crate) async fn send(
        mut self: Box<Self>,
        request: RequestHead<'_>,
        body: Option<&SharedBody>,
        stall: Duration,
    ) -> Result<Response<IncomingBody>, Error> {
        let RequestHead { head, forwarded, interim, title_case } = request;
        let Sending::Done(writer) = &mut self.sending else { return Err(Error::Closed) };
        writer.begin(head, forwarded);
        if title_case {
            writer.capitalize();
        }
        // When a body is sent again, it may have no more data, but its end must still be sent.
        let answer = if body.is_none() {
            writer.send(&[]).await?;
            self.reader.head(interim).await?
        } else {
            // In a box, because most requests have no body, and their futures should not have room for one.
            Box::pin(self.send_body(request, RequestBody::of(body), stall)).await?
        };
        answer.into_response(&head.method, self)
    }

    async fn send_body(
        &mut self,
        request: RequestHead<'_>,
        body: RequestBody,
        stall: Duration,
    ) -> Result<ResponseHead, Error> {
        let framing = Framing::of(request.head)?;
        let Sending::Done(mut writer) = std::mem::replace(&mut self.sending, Sending::Failed) else {
            return Err(Error::Closed);
        };
        if request.head.headers.contains_key(EXPECT) {
            writer.send(&[]).await?;
            // After a final answer, the body is never sent, so the connection can take no other request.
            if let Ok(answer) = timeout(CONTINUE_WITHIN, self.reader.head_or_continue(request.interim)).await
                && let Some(answer) = answer?
            {
                return Ok(answer);
            }
        }
        let progress = body.progress();
        let mut upload = Box::pin(writer.upload(framing, body, stall));
        tokio::select! {
            biased;
            sent = &mut upload => match sent {
                Ok(writer) => self.sending = Sending::Done(writer),
                // The instance may have answered why it refuses the rest.
                Err(Error::Io(error)) => return self.reader.head(request.interim).await.map_err(|_| error.into()),
                Err(error) => return Err(error),
            },
            head = self.reader.head(request.interim) => {
                // An error leaves the body to another try.
                let head = head?;
                self.sending = Sending::Continues(AbortOnDropHandle::new(tokio::spawn(upload)), progress);
                return Ok(head);
            }
        }
        self.reader.head(request.interim).await
    }
}

impl Reader {
    /// Reads more, with room for at least this many bytes. Returns how many came; 0 at the end.
    fn poll_more(&mut self, cx: &mut Context<'_>, room: usize) -> Poll<io::Result<usize>> {
        self.bytes.reserve(room);
        pin!(self.stream.read_buf(&mut self.bytes)).poll(cx)
    }
}
