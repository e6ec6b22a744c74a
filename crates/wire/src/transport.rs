//! The network abstraction. The binary uses [`Tcp`], and a simulation provides its own [`Transport`].

mod happy_eyeballs;
mod reserved_ports;

use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::transport::server::{Connected, TcpConnectInfo};
use tonic::transport::{Channel, Endpoint, Error, Uri};

pub use self::happy_eyeballs::first_success;
pub use self::reserved_ports::ReservedPorts;

/// The response of a TLS-only port to a plain-text request. Clients of other releases match this text.
pub const TLS_ONLY: &str =
    "this port speaks TLS only: connect to https://HOST:PORT, and trust the authority of the cell";

/// A bidirectional connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// Makes and accepts connections.
pub trait Transport: Send + Sync + 'static {
    /// Connects to `address`, a `host:port`. The caller must apply a timeout.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// Looks up the host of `address`, and returns an `ip:port` for each of its addresses, in the order in
    /// which to try them. The default returns `address` itself. The caller must apply a timeout.
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        Box::pin(std::future::ready(Ok(vec![address.to_owned()])))
    }

    /// Connects to `resolved`, which [`Transport::resolve`] returned for `address`, without another look-up.
    /// The caller must apply a timeout.
    fn connect_resolved(
        &self,
        address: &str,
        resolved: &str,
    ) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let _ = address;
        self.connect(resolved)
    }

    /// Starts to listen on `address`, a `host:port`; port 0 chooses a free port.
    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
}

/// Accepts connections at an address.
pub trait Listener: Send + 'static {
    /// Accepts the next connection, and returns it with its remote address. This must be cancel-safe:
    /// dropping the future must not lose a connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>>;

    /// Like [`Listener::accept`], but also returns the caller's certificate. Only TLS listeners need to
    /// implement it.
    fn accept_caller(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async move {
            let (stream, remote) = self.accept().await?;
            Ok(Accepted { stream, remote, certificate: None })
        })
    }

    /// The address, with the actual port.
    fn local_address(&self) -> io::Result<SocketAddr>;
}

/// A connection that a [`Listener`] has accepted.
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Accepted {
    /// The connection.
    pub stream: Box<dyn Stream>,
    /// The remote address.
    pub remote: SocketAddr,
    /// The caller's verified certificate in DER format, or `None` if the caller presented none.
    pub certificate: Option<Bytes>,
}

impl fmt::Debug for Accepted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Accepted").field("remote", &self.remote).finish_non_exhaustive()
    }
}

/// What the connection reveals about the caller. Services find it in the extensions of requests from
/// [`incoming_callers`].
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Caller {
    /// The remote address.
    pub remote: SocketAddr,
    /// See [`Accepted::certificate`].
    pub certificate: Option<Bytes>,
}

/// The operating system's TCP stack. It sets TCP_NODELAY, without which responses can be delayed by 40 ms.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Tcp;

impl Tcp {
    /// Connects to `address`, a `host:port`. If the host has several addresses, the attempts overlap as in
    /// RFC 8305, so a silent address costs 250 ms. The caller must apply a timeout.
    ///
    /// # Errors
    /// If the look-up fails, or all addresses do.
    pub async fn stream(address: &str) -> io::Result<TcpStream> {
        let stream = happy_eyeballs::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

impl Transport for Tcp {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let address = address.to_owned();
        Box::pin(async move { Ok(Box::new(Tcp::stream(&address).await?) as Box<dyn Stream>) })
    }

    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let address = address.to_owned();
        Box::pin(async move {
            let found = happy_eyeballs::resolve(&address).await?;
            Ok(found.iter().map(SocketAddr::to_string).collect())
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let address = address.to_owned();
        Box::pin(async move {
            let listener = TcpListener::bind(&address).await?;
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }
}

impl Listener for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async move {
            let (stream, remote) = TcpListener::accept(self).await?;
            stream.set_nodelay(true)?;
            Ok((Box::new(stream) as Box<dyn Stream>, remote))
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

/// The timeouts of a [`channel`] for connecting, and for noticing that the other side is gone.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Timeouts {
    /// Timeout for connecting.
    pub connect: Duration,
    /// Time between two HTTP/2 pings, which are also sent when there are no calls.
    pub keep_alive_interval: Duration,
    /// Timeout for a ping response, after which the connection is closed.
    pub keep_alive_timeout: Duration,
}

impl Default for Timeouts {
    /// 1 s to connect, a ping every 5 s, and 5 s for its answer.
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(1),
            keep_alive_interval: Duration::from_secs(5),
            keep_alive_timeout: Duration::from_secs(5),
        }
    }
}

/// Connects to `address` (`host:port`) over `transport`, for gRPC.
///
/// # Errors
/// If `address` is invalid, or there is no response within `timeouts.connect`.
pub async fn channel(
    transport: Arc<dyn Transport>,
    address: &str,
    timeouts: Timeouts,
) -> Result<Channel, Error> {
    endpoint(address, timeouts)?.connect_with_connector(Connector::new(transport, address, timeouts)).await
}

/// The same as [`channel`], with these windows for each stream and for the connection.
pub(crate) async fn shared_channel(
    transport: Arc<dyn Transport>,
    address: &str,
    timeouts: Timeouts,
    (of_stream, of_connection): (u32, u32),
) -> Result<Channel, Error> {
    let endpoint = endpoint(address, timeouts)?.initial_stream_window_size(of_stream);
    let connector = Connector::new(transport, address, timeouts);
    endpoint.initial_connection_window_size(of_connection).connect_with_connector(connector).await
}

/// Like [`channel`], but connects on the first call, and reconnects after a connection failure.
///
/// # Errors
/// If `address` is invalid.
pub fn channel_lazy(
    transport: Arc<dyn Transport>,
    address: &str,
    timeouts: Timeouts,
) -> Result<Channel, Error> {
    Ok(endpoint(address, timeouts)?.connect_with_connector_lazy(Connector::new(transport, address, timeouts)))
}

fn endpoint(address: &str, timeouts: Timeouts) -> Result<Endpoint, Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .http2_keep_alive_interval(timeouts.keep_alive_interval)
        .keep_alive_timeout(timeouts.keep_alive_timeout)
        .keep_alive_while_idle(true))
}

/// Makes the connections for tonic. It keeps the address unchanged, because a URI would normalise it.
struct Connector {
    transport: Arc<dyn Transport>,
    address: String,
    timeout: Duration,
}

impl Connector {
    fn new(transport: Arc<dyn Transport>, address: &str, timeouts: Timeouts) -> Self {
        Self { transport, address: address.to_owned(), timeout: timeouts.connect }
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connecting = self.transport.connect(&self.address);
        let address = self.address.clone();
        let timeout = self.timeout;
        Box::pin(async move {
            match tokio::time::timeout(timeout, connecting).await {
                Ok(stream) => Ok(TokioIo::new(stream?)),
                Err(_) => Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("no connection to {address} within {} ms", timeout.as_millis()),
                )),
            }
        })
    }
}

/// An accepted connection, which counts towards the connection limit until it is dropped. `I` is what a
/// service learns about it.
pub struct Incoming<I = TcpConnectInfo> {
    stream: Box<dyn Stream>,
    remote: SocketAddr,
    info: I,
    _place: OwnedSemaphorePermit,
}

impl<I> Incoming<I> {
    /// The remote address.
    #[must_use]
    pub fn remote_address(&self) -> SocketAddr {
        self.remote
    }
}

impl<I> fmt::Debug for Incoming<I> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Incoming").field("remote", &self.remote).finish_non_exhaustive()
    }
}

impl<I: Clone + Send + Sync + 'static> Connected for Incoming<I> {
    type ConnectInfo = I;

    fn connect_info(&self) -> I {
        self.info.clone()
    }
}

impl<I: Unpin> AsyncRead for Incoming<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<I: Unpin> AsyncWrite for Incoming<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Minimum and maximum pause after `accept` failed, which avoids a busy loop while there are no free file
/// descriptors.
const ACCEPT_REST: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// An endless stream of the connections that `listener` accepts, for tonic's `serve_with_incoming_shutdown`.
///
/// If accepting fails (no file descriptors left, or a connection that was immediately reset), this logs the
/// error and continues after a short pause; the stream never ends. A connection beyond `max_connections` is
/// closed immediately, so that its client uses another replica and does not wait here.
pub fn incoming(
    listener: Box<dyn Listener>,
    max_connections: usize,
) -> impl stream::Stream<Item = io::Result<Incoming>> + Send {
    let local_addr = listener.local_address().ok();
    connections(listener, max_connections, move |accepted| TcpConnectInfo {
        local_addr,
        remote_addr: Some(accepted.remote),
    })
}

/// Like [`incoming`], for services that identify callers by their certificates: a request has a [`Caller`] in
/// its extensions, in place of tonic's `TcpConnectInfo`.
pub fn incoming_callers(
    listener: Box<dyn Listener>,
    max_connections: usize,
) -> impl stream::Stream<Item = io::Result<Incoming<Caller>>> + Send {
    connections(listener, max_connections, |accepted| Caller {
        remote: accepted.remote,
        certificate: accepted.certificate.clone(),
    })
}

fn connections<I: Send + 'static>(
    listener: Box<dyn Listener>,
    max_connections: usize,
    describe: impl Fn(&Accepted) -> I + Send + 'static,
) -> impl stream::Stream<Item = io::Result<Incoming<I>>> + Send {
    let places = Arc::new(Semaphore::new(max_connections));
    stream::unfold((listener, places, describe), move |(mut listener, places, describe)| async move {
        let (accepted, place) = next_connection(listener.as_mut(), &places).await;
        let info = describe(&accepted);
        let arrived = Incoming { stream: accepted.stream, remote: accepted.remote, info, _place: place };
        Some((Ok(arrived), (listener, places, describe)))
    })
}

async fn next_connection(
    listener: &mut dyn Listener,
    places: &Arc<Semaphore>,
) -> (Accepted, OwnedSemaphorePermit) {
    let mut rest = ACCEPT_REST.0;
    loop {
        match listener.accept_caller().await {
            Ok(accepted) => match places.clone().try_acquire_owned() {
                Ok(place) => return (accepted, place),
                Err(_) => {
                    tracing::warn!(remote = %accepted.remote, "there are too many connections: closed a new one");
                }
            },
            Err(error) => {
                let local = listener.local_address().ok();
                tracing::warn!(%error, ?local, "cannot accept a connection; trying again");
                tokio::time::sleep(rest).await;
                rest = (rest * 2).min(ACCEPT_REST.1);
            }
        }
    }
}

#[cfg(test)]
mod tests;
