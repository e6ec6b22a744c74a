//! The connection of a client, whether it speaks gRPC or HTTP/1.1.
//!
//! HTTP/2 has pings, by which a client that is gone is noticed. An HTTP/1.1 client could keep its connection without
//! ever reading an answer. So there are only some places for them, and a client that takes nothing loses its connection.
//! TLS ends below this, so the bytes are those of HTTP here.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use bramah_server_front::admission::SLOW_CLIENT_LIMIT;
use bramah_server_front::reports::metrics::Traffic;
use bramah_wire::transport::{self, Listener};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt, TryStreamExt};
use http::Version;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep};
use tonic::transport::server::Connected;

use crate::http2::HTTP2_BEGINNING;
use crate::liveness::Liveness;
use crate::places::{Place, Places, Silent};

/// After reading this much without a pause, a connection lets other tasks run. Its own calls then take their messages, of
/// which HTTP/2 keeps only some thousand.
const READ_AT_ONCE: usize = 32 << 10;

/// The answer to an HTTP/1.1 client for which there is no place.
const NO_PLACE: &str = concat!(
    "HTTP/1.1 503 Service Unavailable\r\n",
    "content-type: application/problem+json\r\nretry-after: 5\r\nconnection: close\r\ncontent-length: 166\r\n\r\n",
    r#"{"status":503,"title":"Service Unavailable","code":"unavailable","may_have_been_done":false,"#,
    r#""detail":"too many HTTP/1.1 connections to this replica; try again later"}"#,
);

/// What a client has sent of the preface of HTTP/2, or of the head of its first HTTP/1.1 request.
#[derive(Clone, Copy)]
enum Beginning {
    Http2 { bytes: usize },
    Http1 { line_is_empty: bool },
}

impl Beginning {
    /// Takes the next byte. Returns the protocol if the beginning is now complete.
    fn push(&mut self, byte: u8) -> Option<Version> {
        *self = match (*self, byte) {
            (Self::Http2 { bytes }, _) if HTTP2_BEGINNING[bytes..] == [byte] => return Some(Version::HTTP_2),
            (Self::Http2 { bytes }, _) if HTTP2_BEGINNING[bytes] == byte => Self::Http2 { bytes: bytes + 1 },
            (Self::Http1 { line_is_empty: true }, b'\n') => return Some(Version::HTTP_11),
            (Self::Http1 { .. }, b'\r') => *self,
            _ => Self::Http1 { line_is_empty: byte == b'\n' },
        };
        None
    }
}

enum Phase {
    Silent { beginning: Beginning, silent: Silent, deadline: Pin<Box<Sleep>> },
    Served { _place: Place, pinged: Option<Liveness> },
}

/// An accepted connection.
pub(crate) struct ClientConnection<S> {
    stream: S,
    phase: Phase,
    /// Runs while the client takes no data.
    stalled: Option<Pin<Box<Sleep>>>,
    read_without_pause: usize,
    /// A set, because that polls the pause again only once it is over. HTTP/2 tries to read after each call that it accepts.
    pause: FuturesUnordered<BoxFuture<'static, ()>>,
    traffic: Arc<Traffic>,
}

impl<S> ClientConnection<S> {
    pub(crate) fn new(stream: S, places: Places, traffic: Arc<Traffic>) -> ClientConnection<S> {
        traffic.connections.fetch_add(1, Relaxed);
        let beginning = Beginning::Http2 { bytes: 0 };
        let deadline = Box::pin(sleep(SLOW_CLIENT_LIMIT));
        let phase = Phase::Silent { beginning, silent: places.arrive(), deadline };
        ClientConnection {
            stream,
            phase,
            stalled: None,
            read_without_pause: 0,
            pause: FuturesUnordered::new(),
            traffic,
        }
    }

    /// Finds out what the client speaks. An error is the protocol for which there is no place.
    fn recognise(&mut self, bytes: &[u8]) -> Result<(), Version> {
        if let Phase::Silent { beginning, silent, .. } = &mut self.phase
            && let Some(protocol) = bytes.iter().find_map(|byte| beginning.push(*byte))
        {
            let _place = silent.take_place(protocol).ok_or(protocol)?;
            self.phase = Phase::Served { _place, pinged: (protocol == Version::HTTP_2).then(Liveness::new) };
        } else if let Phase::Served { pinged: Some(liveness), .. } = &mut self.phase {
            liveness.note_received();
        }
        Ok(())
    }
}

/// The connections of a listener with these limits, for a server that is no replica.
pub fn connections(
    listener: Box<dyn Listener>,
    max_connections: usize,
) -> impl Stream<Item = io::Result<impl AsyncRead + AsyncWrite + Connected<ConnectInfo = ()> + Send + Unpin>>
{
    let places = Places::of(max_connections);
    let traffic = Arc::<Traffic>::default();
    let accepted = transport::incoming(listener, Places::to_accept(max_connections));
    accepted.map_ok(move |stream| ClientConnection::new(stream, places.clone(), Arc::clone(&traffic)))
}

impl<S> Connected for ClientConnection<S> {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl<S> Drop for ClientConnection<S> {
    fn drop(&mut self) {
        self.traffic.connections.fetch_sub(1, Relaxed);
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Ends a connection for which there is no place. An HTTP/1.1 client is told why. Its request is read first: if any
    /// of it were left, closing the connection could destroy the answer on its way.
    fn refuse(&mut self, context: &mut Context<'_>, protocol: Version) -> io::Error {
        if protocol == Version::HTTP_2 {
            tracing::warn!("there are too many connections: closed a new one");
            return io::Error::other("there are too many connections");
        }
        self.traffic.http1_refused.fetch_add(1, Relaxed);
        let mut rest = [0; 4_096];
        let _ = Pin::new(&mut self.stream).poll_read(context, &mut ReadBuf::new(&mut rest));
        let _ = Pin::new(&mut self.stream).poll_write(context, NO_PLACE.as_bytes());
        let _ = Pin::new(&mut self.stream).poll_flush(context);
        io::Error::other("there are too many HTTP/1.1 connections")
    }

    /// Fails if the client has taken nothing for too long.
    fn limit<T>(&mut self, context: &mut Context<'_>, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.stalled = None;
            return result;
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(SLOW_CLIENT_LIMIT)));
        ready!(stalled.as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client is not reading its responses")))
    }

    fn note_sent(&mut self, bytes: usize) -> usize {
        self.traffic.sent_bytes.fetch_add(bytes as u64, Relaxed);
        if let Phase::Served { pinged: Some(liveness), .. } = &mut self.phase
            && bytes > 0
        {
            liveness.note_sent(bytes);
        }
        bytes
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for ClientConnection<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.read_without_pause >= READ_AT_ONCE {
            this.read_without_pause = 0;
            this.pause.push(Box::pin(yield_now()));
        }
        if !this.pause.is_empty() {
            ready!(this.pause.poll_next_unpin(context));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut this.stream).poll_read(context, buffer);
        let received = &buffer.filled()[before..];
        this.read_without_pause = if read.is_ready() { this.read_without_pause + received.len() } else { 0 };
        if !received.is_empty() {
            this.traffic.received_bytes.fetch_add(received.len() as u64, Relaxed);
            if let Err(protocol) = this.recognise(received) {
                return Poll::Ready(Err(this.refuse(context, protocol)));
            }
        } else if read.is_pending()
            && let Phase::Silent { silent, deadline, .. } = &mut this.phase
            && (silent.is_evicted(context) || deadline.as_mut().poll(context).is_ready())
        {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client sends no request")));
        } else if read.is_pending()
            && let Phase::Served { pinged: Some(liveness), .. } = &mut this.phase
            && liveness.poll_gone(context).is_ready()
        {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the client does not answer pings",
            )));
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientConnection<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write(context, bytes);
        this.limit(context, written).map_ok(|bytes| this.note_sent(bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write_vectored(context, slices);
        this.limit(context, written).map_ok(|bytes| this.note_sent(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.stream).poll_flush(context);
        this.limit(context, flushed)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let shut = Pin::new(&mut this.stream).poll_shutdown(context);
        this.limit(context, shut)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::Instant;

    use super::*;

    /// A connection to a server with four places, of which one is for HTTP/1.1, and the client's end.
    fn connect(places: &Places, traffic: &Arc<Traffic>) -> (ClientConnection<DuplexStream>, DuplexStream) {
        let (server, client) = duplex(1_024);
        (ClientConnection::new(server, places.clone(), Arc::clone(traffic)), client)
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_http2_client_is_dropped_when_it_should_have_read_everything() {
        let (mut connection, mut client) = connect(&Places::of(4), &Arc::default());
        client.write_all(HTTP2_BEGINNING).await.expect("there is room");
        connection.read_exact(&mut [0; 24]).await.expect("it has arrived");
        let began = Instant::now();
        let (answer, mut taken) = (vec![0; 1_000_000], vec![0; 1_000_000]);
        let (written, read) = tokio::join!(connection.write_all(&answer), client.read_exact(&mut taken));
        written.and(read).expect("the buffers take it");
        assert_eq!(
            connection.read(&mut [0]).await.expect_err("it is silent").kind(),
            io::ErrorKind::TimedOut
        );
        assert_eq!(began.elapsed().as_secs(), 320);
    }

    #[tokio::test(start_paused = true)]
    async fn http1_clients_have_only_some_places() {
        let (places, traffic) = (Places::of(4), Arc::new(Traffic::default()));
        let mut buffer = [0; 64];
        let (mut first, mut client) = connect(&places, &traffic);
        for part in ["P", "UT / HTTP/1.1\r\n", "\r\n"] {
            client.write_all(part.as_bytes()).await.expect("it is open");
            assert_eq!(first.read(&mut buffer).await.expect("there is a place"), part.len());
        }
        let (mut second, mut client) = connect(&places, &traffic);
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("it is open");
        second.read(&mut buffer).await.expect_err("there is no place");
        drop(second);
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("an answer");
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
        assert!(head.starts_with("HTTP/1.1 503 ") && body.contains("too many"), "{answer}");
        assert!(head.ends_with(&format!("content-length: {}", body.len())), "{answer}");
        let (mut grpc, mut client) = connect(&places, &traffic);
        for part in ["P", "RI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            client.write_all(part.as_bytes()).await.expect("it is open");
            assert_eq!(grpc.read(&mut buffer).await.expect("gRPC needs no such place"), part.len());
        }
        assert_eq!((traffic.connections.load(Relaxed), traffic.http1_refused.load(Relaxed)), (2, 1));
        drop(first);
        let (mut third, mut client) = connect(&places, &traffic);
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("it is open");
        assert_eq!(third.read(&mut buffer).await.expect("the place is free again"), 18);
    }

    /// Probes still get an answer when gRPC has all places, and further gRPC clients get none.
    #[tokio::test(start_paused = true)]
    async fn http1_clients_have_places_beyond_the_maximum() {
        let (places, traffic) = (Places::of(1), Arc::new(Traffic::default()));
        let mut buffer = [0; 64];
        let mut connections = Vec::new();
        for (beginning, has_place) in
            [(HTTP2_BEGINNING, true), (HTTP2_BEGINNING, false), (&b"GET /livez HTTP/1.1\r\n\r\n"[..], true)]
        {
            let (mut server, mut client) = connect(&places, &traffic);
            client.write_all(beginning).await.expect("it is open");
            assert_eq!(server.read(&mut buffer).await.is_ok(), has_place, "{beginning:?}");
            connections.push((server, client));
        }
    }

    #[tokio::test]
    async fn a_pause_lasts_until_other_tasks_have_run() {
        let (server, mut client) = duplex(4 * READ_AT_ONCE);
        let mut server = ClientConnection::new(server, Places::of(4), Arc::default());
        client.write_all(&[HTTP2_BEGINNING, &[0; 2 * READ_AT_ONCE]].concat()).await.expect("it is open");
        let mut buffer = vec![0; READ_AT_ONCE];
        server.read_exact(&mut buffer).await.expect("it is there");
        for _ in 0..3 {
            assert!(server.read(&mut buffer).now_or_never().is_none());
        }
        let other = tokio::spawn(async {});
        server.read_exact(&mut buffer).await.expect("it goes on");
        assert!(other.is_finished());
    }

    /// A scraper that stops reading loses its connection, and one that reads slowly does not.
    #[tokio::test(start_paused = true)]
    async fn who_takes_nothing_loses_the_connection() {
        let (places, traffic) = (Places::of(4), Arc::new(Traffic::default()));
        let (mut server, mut client) = connect(&places, &traffic);
        let reading = tokio::spawn(async move {
            let mut buffer = [0; 512];
            for _ in 0..8 {
                sleep(SLOW_CLIENT_LIMIT - Duration::from_secs(1)).await;
                client.read_exact(&mut buffer).await.expect("it goes on");
            }
            client
        });
        server.write_all(&[7; 8 * 512]).await.expect("the client reads slowly");
        let _client = reading.await.expect("it read everything");
        let began = Instant::now();
        let error = server.write_all(&[7; 4_096]).await.expect_err("nobody reads");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(began.elapsed() >= SLOW_CLIENT_LIMIT && began.elapsed() < SLOW_CLIENT_LIMIT * 2);
        assert_eq!(traffic.sent_bytes.load(Relaxed), 8 * 512 + 1_024);
    }

    #[tokio::test(start_paused = true)]
    async fn who_sends_nothing_loses_the_connection() {
        let (places, traffic) = (Places::of(4), Arc::new(Traffic::default()));
        for beginning in ["", "PRI", "PRI * HTTP/2.0\r\n\r\nSM\r\n"] {
            let (mut silent, mut client) = connect(&places, &traffic);
            client.write_all(beginning.as_bytes()).await.expect("it is open");
            let reading = async {
                while silent.read(&mut [0; 64]).await? > 0 {}
                Ok::<(), io::Error>(())
            };
            let ended = tokio::time::timeout(SLOW_CLIENT_LIMIT * 2, reading).await.expect("there is a limit");
            let error = ended.expect_err("the client is silent");
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        }
        let (mut grpc, mut client) = connect(&places, &traffic);
        client.write_all(HTTP2_BEGINNING).await.expect("it is open");
        assert!(grpc.read(&mut [0; 64]).await.expect("it has sent something") > 0);
        let began = Instant::now();
        let error = grpc.read(&mut [0; 64]).await.expect_err("it answers no ping");
        assert_eq!((error.kind(), began.elapsed().as_secs()), (io::ErrorKind::TimedOut, 300));
    }
}
