//! A client's connection as bytes. Everything the client sends is validated before the HTTP parser reads it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::connection_state::ConnectionState;
use crate::message::framing::Validator;
use crate::stream::Stream;
use crate::time::idle_timeout::IdleTimeout;

/// A client's connection. It records in the [`ConnectionState`] when bytes move, and passes what the client sends to
/// the validator.
#[derive(Debug)]
pub(crate) struct ClientStream {
    stream: Stream,
    state: Arc<ConnectionState>,
    /// Bytes that were read ahead, to find out the protocol or whether the client is gone. They are read first.
    prefix: Vec<u8>,
    /// Validated bytes that the reader had no room for, because encoding made them longer. They are read next.
    validated: Vec<u8>,
    validator: Option<Validator>,
    /// Set when the client has closed its half. It may wait for its answer, or it may be gone; the two look the same.
    half_closed: Option<IdleTimeout>,
    closing: Option<Closing>,
}

/// A client that has closed its half is taken to be gone when it has received nothing for this long.
const HALF_CLOSED_LASTS: Duration = Duration::from_secs(2);

/// The proxy has closed its half, and discards what the client still sends. Without reading it, the kernel would reset
/// the connection, and the client would lose the part of the answer that it has not read yet.
#[derive(Debug)]
struct Closing {
    ends: Pin<Box<Sleep>>,
    bytes_left: usize,
}

/// For how long, and how much, is discarded.
const CLOSING_LASTS: Duration = Duration::from_secs(1);
const CLOSING_BYTES: usize = 256 * 1024;

impl Closing {
    fn poll(&mut self, stream: &mut Stream, cx: &mut Context<'_>) -> Poll<()> {
        let mut buffer = [0; 4_096];
        while self.bytes_left > 0 && self.ends.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut buffer);
            match ready!(Pin::new(&mut *stream).poll_read(cx, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => {
                    self.bytes_left = self.bytes_left.saturating_sub(buffer.filled().len());
                }
                _ => break,
            }
        }
        Poll::Ready(())
    }
}

impl ClientStream {
    pub(crate) fn new(stream: Stream, state: Arc<ConnectionState>) -> Self {
        ClientStream {
            stream,
            state,
            prefix: Vec::new(),
            validated: Vec::new(),
            validator: None,
            half_closed: None,
            closing: None,
        }
    }

    /// Adds bytes that were read already. They are read again before all others.
    pub(crate) fn with_prefix(mut self, prefix: Vec<u8>) -> Self {
        self.prefix = prefix;
        self
    }

    /// Validates what is read as HTTP/1.
    pub(crate) fn with_validator(mut self, validator: Validator) -> Self {
        self.validator = Some(validator);
        self
    }

    /// Validates what came after the first `before` bytes, and encodes it for the parser if necessary.
    fn validate(&mut self, buf: &mut ReadBuf<'_>, before: usize) {
        let bytes = &buf.filled()[before..];
        if bytes.is_empty() {
            return;
        }
        self.state.moved();
        // What passes through a tunnel is not HTTP.
        let Some(validator) = self.validator.as_mut().filter(|_| !self.state.is_tunnel()) else { return };
        if !self.state.is_answering() {
            validator.all_answered();
        }
        if let Err((request, error)) = validator.feed(bytes) {
            self.state.refuse_from(request, error);
        }
        self.state.within_head(validator.is_within_head());
        self.state.set_received(validator.complete());
        if let Some(encoded) = validator.encoded(bytes) {
            buf.set_filled(before);
            let (now, later) = encoded.split_at(encoded.len().min(buf.remaining()));
            buf.put_slice(now);
            self.validated = later.to_vec();
        }
    }

    /// Whether an HTTP/1 client waits for the answer to its last request. hyper does not read during that time.
    fn waits_for_answer(&self) -> bool {
        self.state.is_answering()
            && !self.state.is_tunnel()
            && self.prefix.is_empty()
            && self.validator.as_ref().is_some_and(|validator| validator.is_after(self.state.requests()))
    }

    /// Whether another parser can take over: the connection is open, and no request has begun.
    pub(crate) fn is_between_requests(&self) -> bool {
        self.closing.is_none()
            && self.validator.as_ref().is_some_and(|validator| validator.is_after(self.state.requests()))
    }

    /// Ready once there is something to read, which may be the end.
    pub(crate) fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() && self.validated.is_empty() {
            let mut room = [0; 2_048];
            let mut read = ReadBuf::new(&mut room);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
            self.prefix = read.filled().to_vec();
        }
        Poll::Ready(Ok(()))
    }

    /// Fails if the client is gone. A byte that it has sent in the meantime is kept for the next read.
    fn check_presence(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.half_closed.is_none() {
            let mut byte = [0];
            let mut byte = ReadBuf::new(&mut byte);
            if Pin::new(&mut self.stream).poll_read(cx, &mut byte)?.is_pending() {
                return Ok(());
            }
            if let [byte] = byte.filled() {
                self.prefix.push(*byte);
                return Ok(());
            }
        }
        match self.half_closed.get_or_insert_with(|| IdleTimeout::new(HALF_CLOSED_LASTS)).poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::UnexpectedEof.into()),
            Poll::Pending => Ok(()),
        }
    }

    /// Sends interim responses. With `begin`, nothing else is under way, so that a new one may begin.
    fn poll_interim(&mut self, begin: bool, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let sent = self.state.interim.poll_send(begin, Pin::new(&mut self.stream), cx);
        if sent.is_pending() {
            self.state.blocked();
        }
        sent
    }

    /// Records whether the client takes what is sent to it.
    fn record_write<T>(&mut self, written: &Poll<io::Result<T>>) {
        match written {
            Poll::Ready(Ok(_)) => {
                self.state.moved();
                if let Some(half_closed) = &mut self.half_closed {
                    // If the client were gone, its kernel would soon refuse these bytes.
                    half_closed.moved();
                }
            }
            Poll::Ready(Err(_)) => {}
            Poll::Pending => self.state.blocked(),
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        if !this.validated.is_empty() {
            take(&mut this.validated, buf);
            return Poll::Ready(Ok(()));
        }
        if this.prefix.is_empty() {
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
        } else {
            take(&mut this.prefix, buf);
        }
        this.validate(buf, before);
        Poll::Ready(Ok(()))
    }
}

/// Moves as many bytes as there is room for.
fn take(bytes: &mut Vec<u8>, buf: &mut ReadBuf<'_>) {
    let taken = bytes.len().min(buf.remaining());
    buf.put_slice(&bytes[..taken]);
    *bytes = bytes.split_off(taken);
}

impl AsyncWrite for ClientStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_interim(false, cx))?;
        let written = Pin::new(&mut this.stream).poll_write(cx, bytes);
        this.record_write(&written);
        written
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_interim(false, cx))?;
        let written = Pin::new(&mut this.stream).poll_write_vectored(cx, slices);
        this.record_write(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // hyper flushes whenever its task is woken.
        if this.waits_for_answer() {
            this.check_presence(cx)?;
        }
        ready!(this.poll_interim(true, cx))?;
        let flushed = Pin::new(&mut this.stream).poll_flush(cx);
        match &flushed {
            Poll::Ready(Ok(())) => this.state.flushed(),
            Poll::Ready(Err(_)) => {}
            Poll::Pending => this.state.blocked(),
        }
        flushed
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.state.must_reset() {
            // The client would take an orderly end for the end of the answer.
            return Poll::Ready(this.stream.tcp().set_zero_linger());
        }
        if this.state.is_tunnel() {
            // The client may still send to the instance.
            return Pin::new(&mut this.stream).poll_shutdown(cx);
        }
        if this.state.begins_rest() && this.is_between_requests() {
            return Poll::Ready(Ok(()));
        }
        let is_plain = matches!(this.stream, Stream::Plain(_));
        if is_plain && this.state.is_client_done() && this.prefix.is_empty() && this.is_between_requests() {
            // There will be nothing to discard, so closing the socket is enough.
            return Poll::Ready(Ok(()));
        }
        if this.closing.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
        }
        let begin = || Closing { ends: Box::pin(sleep(CLOSING_LASTS)), bytes_left: CLOSING_BYTES };
        this.closing.get_or_insert_with(begin).poll(&mut this.stream, cx).map(Ok)
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        if self.state.must_reset() {
            // If this fails, the kernel still resets the connection as long as there are unread bytes.
            let _ = self.stream.tcp().set_zero_linger();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::time::clock::Clock;

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";

    /// A connection whose client has sent these requests and waits for the first answer.
    async fn answering(requests: usize) -> (TcpStream, ClientStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let tcp = Stream::Plain(listener.accept().await.unwrap().0);
        let state = Arc::new(ConnectionState::new(Clock::start()));
        let mut stream = ClientStream::new(tcp, state).with_validator(Validator::new(1_024));
        let mut bytes = REQUEST.repeat(requests);
        client.write_all(&bytes).await.unwrap();
        stream.read_exact(&mut bytes).await.unwrap();
        stream.state.begin();
        (client, stream)
    }

    async fn close_half(client: &mut TcpStream, stream: &mut ClientStream) {
        client.shutdown().await.unwrap();
        stream.stream.tcp().peek(&mut [0]).await.unwrap();
        stream.flush().await.unwrap();
    }

    /// A client that has closed its half gets an answer as long as some of it comes now and then.
    #[tokio::test(start_paused = true)]
    async fn half_closed_connections_last_as_long_as_their_answer() {
        let (mut client, mut stream) = answering(1).await;
        close_half(&mut client, &mut stream).await;
        for _ in 0..5 {
            sleep(HALF_CLOSED_LASTS / 2).await;
            stream.write_all(b"a").await.unwrap();
            stream.flush().await.unwrap();
        }
        sleep(HALF_CLOSED_LASTS * 2).await;
        assert!(stream.flush().await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_does_not_overtake_a_pipelined_request() {
        let (mut client, mut stream) = answering(2).await;
        close_half(&mut client, &mut stream).await;
        sleep(HALF_CLOSED_LASTS * 2).await;
        stream.flush().await.unwrap();
    }

    #[tokio::test]
    async fn a_request_that_comes_during_an_answer_is_kept_and_validated() {
        let (mut client, mut stream) = answering(1).await;
        client.write_all(REQUEST).await.unwrap();
        close_half(&mut client, &mut stream).await;
        let mut next = Vec::new();
        stream.read_to_end(&mut next).await.unwrap();
        assert_eq!(next, REQUEST);
        assert!(stream.validator.as_ref().unwrap().is_after(2));
    }
}
