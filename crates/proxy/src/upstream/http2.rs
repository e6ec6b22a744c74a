//! HTTP/2 to an instance: connections that many requests share, without holding up each other.
//!
//! Data that a client does not read waits in the window of its own stream, and the window of the connection has room
//! for all streams. An instance may have a single window for everything it receives, so a request that uploads much
//! shares its connection with no new ones.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bramah_client::internal::close_when_silent;
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::connection_load::{ConnectionLoad, StreamSlot};
use super::request_body::RequestBody;
use crate::executor::BoxingExecutor;

pub(crate) type Sender = http2::SendRequest<RequestBody>;

/// How much of an answer an instance may send before the client reads it.
const WINDOW: u32 = 256 * 1024;
/// The largest window there is. It sets no limit for the connection, because each stream has its own.
pub(crate) const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// A connection that requests share.
#[derive(Debug)]
pub(crate) struct SharedConnection {
    sender: Sender,
    load: Arc<ConnectionLoad>,
    used: Instant,
}

impl SharedConnection {
    /// Begins HTTP/2 on a new connection.
    pub(crate) async fn begin<T>(io: T, longest_head: u32) -> Result<Self, hyper::Error>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, mut connection) = http2::Builder::new(BoxingExecutor)
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(longest_head)
            .handshake(TokioIo::new(io))
            .await?;
        let load = ConnectionLoad::new();
        let shared_load = Arc::clone(&load);
        tokio::spawn(poll_fn(move |cx| {
            let polled = Pin::new(&mut connection).poll(cx);
            shared_load.allow(connection.current_max_send_streams());
            polled.map(drop)
        }));
        Ok(SharedConnection { sender, load, used: Instant::now() })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Whether no request has used it for this long.
    pub(crate) fn is_idle(&self, limit: Duration) -> bool {
        self.load.is_unused() && self.used.elapsed() >= limit
    }

    /// A stream, if there are fewer than `most` and none that could hold it up.
    pub(crate) fn try_stream(&mut self, most: usize) -> Option<(Sender, StreamSlot)> {
        self.load.has_room(most).then(|| self.stream())
    }

    /// A stream, whatever else the connection carries.
    pub(crate) fn stream(&mut self) -> (Sender, StreamSlot) {
        self.used = Instant::now();
        (self.sender.clone(), self.load.add_stream())
    }
}

/// After this long without data, the kernel probes whether the instance is still there, and then repeats the probe.
const PROBE_AFTER: Duration = Duration::from_secs(20);
const PROBE_AGAIN: Duration = Duration::from_secs(5);
/// The kernel closes a connection on which the instance has been silent for this long.
const SILENT: Duration = Duration::from_secs(30);

/// Lets the kernel notice an instance that has disappeared, so that its streams fail. HTTP/2's own PING could do this
/// too, but gRPC servers close connections with more than one PING in five minutes (gRPC's *keepalive* document).
pub(crate) fn detect_silence(tcp: &TcpStream) -> io::Result<()> {
    close_when_silent(tcp, PROBE_AFTER, PROBE_AGAIN, SILENT)
}

#[cfg(test)]
mod tests {
    use http::Request;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;

    /// Reads a frame (RFC 9113 §4.1), and returns its type and flags.
    async fn frame(io: &mut (impl AsyncRead + Unpin)) -> (u8, u8) {
        let mut head = [0; 9];
        io.read_exact(&mut head).await.unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        io.read_exact(&mut vec![0; length as usize]).await.unwrap();
        (head[3], head[4])
    }

    /// gRPC servers take three PINGs without data between them for an attack.
    #[tokio::test(start_paused = true)]
    async fn a_quiet_call_is_left_in_peace() {
        const SETTINGS: u8 = 4;
        const HEADERS: u8 = 1;
        let (ours, mut theirs) = tokio::io::duplex(1 << 20);
        let mut shared = SharedConnection::begin(ours, 16_384).await.unwrap();
        let (mut sender, _slot) = shared.stream();
        let call = tokio::spawn(sender.send_request(Request::new(RequestBody::Empty)));
        theirs.read_exact(&mut [0; 24]).await.unwrap();
        theirs.write_all(&[0, 0, 0, SETTINGS, 0, 0, 0, 0, 0]).await.unwrap();
        let mut seen = Vec::new();
        while !(seen.contains(&(SETTINGS, 1)) && seen.iter().any(|(kind, _)| *kind == HEADERS)) {
            seen.push(frame(&mut theirs).await);
        }
        let hour = Duration::from_secs(3_600);
        assert!(timeout(hour, frame(&mut theirs)).await.is_err(), "something came");
        assert!(!call.is_finished());
    }

    #[tokio::test]
    async fn the_kernel_notices_silence() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        detect_silence(&tcp).unwrap();
        let socket = socket2::SockRef::from(&tcp);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), PROBE_AFTER);
        #[cfg(all(target_os = "linux", not(bramah_portable)))]
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(SILENT));
    }
}
