//! Writing requests to an HTTP/1.1 instance.

use std::io::Write;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HOST,
    HeaderMap, HeaderName, HeaderValue, MAX_FORWARDS, SET_COOKIE, TE, TRAILER, TRANSFER_ENCODING,
};
use http::request::Parts;
use http_body::Frame;
use http_body_util::BodyExt;
use tokio::io::{AsyncWrite, AsyncWriteExt, WriteHalf};
use tokio::time::timeout;

use super::Error;
use crate::message::header;
use crate::message::origin::Forwarded;
use crate::stream::Stream;
use crate::upstream::request_body::RequestBody;

/// The half of a connection that sends requests.
#[derive(Debug)]
pub(super) struct Writer {
    stream: WriteHalf<Stream>,
    /// What is to be sent next.
    bytes: Vec<u8>,
    /// Whether something of this request may have reached the instance.
    begun: bool,
}

/// How the instance finds the end of a request's body.
#[derive(Debug)]
pub(super) enum Framing {
    /// So many bytes are left.
    Length(u64),
    /// In chunks, and these headers may follow them.
    Chunks { trailers: Vec<HeaderName> },
}

/// Data up to this length is copied behind the bytes before it, and sent with them.
const SHORT: usize = 4_096;

/// Headers that must not follow the body, whatever the Trailer header says (RFC 9110 §6.5.1).
const NO_TRAILERS: [HeaderName; 12] = [
    AUTHORIZATION,
    CACHE_CONTROL,
    CONTENT_ENCODING,
    CONTENT_LENGTH,
    CONTENT_RANGE,
    CONTENT_TYPE,
    HOST,
    MAX_FORWARDS,
    SET_COOKIE,
    TE,
    TRAILER,
    TRANSFER_ENCODING,
];

impl Framing {
    pub(super) fn of(head: &Parts) -> Result<Self, Error> {
        if let Some(length) = head.headers.get(CONTENT_LENGTH) {
            return header::length(length.as_bytes()).map(Framing::Length).ok_or(Error::RequestLength);
        }
        let named = head.headers.get_all(TRAILER).iter().flat_map(header::items);
        let named = named.filter_map(|name| HeaderName::from_bytes(name).ok());
        Ok(Framing::Chunks { trailers: named.filter(|name| !NO_TRAILERS.contains(name)).collect() })
    }
}

impl Writer {
    pub(super) fn new(stream: WriteHalf<Stream>) -> Self {
        Writer { stream, bytes: Vec::new(), begun: false }
    }

    pub(super) fn close(&mut self) {
        let _ = Pin::new(&mut self.stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }

    pub(super) fn into_stream(self) -> WriteHalf<Stream> {
        self.stream
    }

    /// Begins a request with this head.
    pub(super) fn begin(&mut self, head: &Parts, forwarded: &Forwarded) {
        self.begun = false;
        self.bytes.clear();
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        self.bytes.extend_from_slice(head.method.as_str().as_bytes());
        // `http://a?b` has no path.
        self.bytes.extend_from_slice(if target.starts_with('?') { b" /" } else { b" " });
        self.bytes.extend_from_slice(target.as_bytes());
        self.bytes.extend_from_slice(b" HTTP/1.1\r\n");
        self.add_headers(head.headers.iter());
        forwarded.write_lines(&mut self.bytes);
        self.bytes.extend_from_slice(b"\r\n");
    }

    /// Spells the names of the head as their standards do, because some servers compare them literally.
    pub(super) fn capitalize(&mut self) {
        for line in self.bytes.split_mut(|byte| *byte == b'\n').skip(1) {
            for word in line
                .split_mut(|byte| *byte == b':')
                .take(1)
                .flat_map(|name| name.split_mut(|byte| *byte == b'-'))
            {
                match word {
                    _ if word == b"websocket" => word.copy_from_slice(b"WebSocket"),
                    [first, ..] => first.make_ascii_uppercase(),
                    [] => {}
                }
            }
        }
    }

    fn add_headers<'a>(&mut self, headers: impl Iterator<Item = (&'a HeaderName, &'a HeaderValue)>) {
        for (name, value) in headers {
            self.bytes.extend_from_slice(name.as_str().as_bytes());
            self.bytes.extend_from_slice(b": ");
            self.bytes.extend_from_slice(value.as_bytes());
            self.bytes.extend_from_slice(b"\r\n");
        }
    }

    /// Sends the collected bytes, and `more` after them.
    pub(super) async fn send(&mut self, more: &[u8]) -> Result<(), Error> {
        let mut all = self.bytes.chain(more);
        while all.has_remaining() {
            let written = if more.is_empty() {
                self.stream.write(all.chunk()).await.inspect(|count| all.advance(*count))
            } else {
                self.stream.write_buf(&mut all).await
            };
            match written {
                Ok(0) => return Err(Error::Closed),
                Ok(_) => self.begun = true,
                Err(error) if self.begun => return Err(Error::Io(error)),
                Err(error) => return Err(Error::Unsent(error)),
            }
        }
        self.stream.flush().await?;
        self.bytes.clear();
        Ok(())
    }

    /// Sends the head and the body.
    pub(super) async fn upload(
        mut self,
        mut framing: Framing,
        mut body: RequestBody,
        stall: Duration,
    ) -> Result<Self, Error> {
        loop {
            // Frames that are there already are sent together. No frame waits for one that has not come yet.
            let frame = match body.frame().now_or_never() {
                Some(frame) => frame,
                None => {
                    body.waits_for_instance();
                    self.send_within(stall, &[]).await?;
                    body.frame().await
                }
            };
            let Some(frame) = frame.transpose()? else { break };
            match frame.into_data() {
                Ok(data) => self.add_data(&mut framing, data, stall).await?,
                Err(frame) => {
                    self.add_end(&framing, Frame::into_trailers(frame).ok())?;
                    self.send_within(stall, &[]).await?;
                    return Ok(self);
                }
            }
        }
        self.add_end(&framing, None)?;
        self.send_within(stall, &[]).await?;
        Ok(self)
    }

    /// Adds a piece of the body, and sends it if it is not short.
    async fn add_data(&mut self, framing: &mut Framing, data: Bytes, stall: Duration) -> Result<(), Error> {
        match framing {
            Framing::Length(left) => {
                *left = left.checked_sub(data.len() as u64).ok_or(Error::RequestLength)?;
            }
            // An empty chunk would end the body.
            Framing::Chunks { .. } if data.is_empty() => return Ok(()),
            Framing::Chunks { .. } => write!(self.bytes, "{:x}\r\n", data.len())?,
        }
        if data.len() <= SHORT && self.bytes.len() <= SHORT {
            self.bytes.extend_from_slice(&data);
        } else {
            self.send_within(stall, &data).await?;
        }
        if matches!(framing, Framing::Chunks { .. }) {
            self.bytes.extend_from_slice(b"\r\n");
        }
        Ok(())
    }

    fn add_end(&mut self, framing: &Framing, trailers: Option<HeaderMap>) -> Result<(), Error> {
        match framing {
            Framing::Length(0) => {}
            Framing::Length(_) => return Err(Error::RequestLength),
            Framing::Chunks { trailers: allowed } => {
                self.bytes.extend_from_slice(b"0\r\n");
                if let Some(trailers) = trailers {
                    self.add_headers(trailers.iter().filter(|(name, _)| allowed.contains(name)));
                }
                self.bytes.extend_from_slice(b"\r\n");
            }
        }
        Ok(())
    }

    async fn send_within(&mut self, limit: Duration, more: &[u8]) -> Result<(), Error> {
        timeout(limit, self.send(more)).await.map_err(|_| Error::Stalled)?
    }
}
