//! A gRPC channel that sends calls to the instances of a service (guarantee F-1).

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bramah_balance::{Outcome, key_of};
use futures_util::future::BoxFuture;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

use super::balanced::{Balanced, CallSettings};
use super::call_error::CallError;
use super::connector::{BoxError, Connector, InFlight, Verdict};
use super::grpc_body::{RequestBody, TrackedBody, outcome};
use super::http2_error::is_unprocessed;
use super::tcp;
use crate::discovery::follow::Follower;
use crate::discovery::registered::Registered;

/// How much of an answer an instance may send before the caller reads it.
const STREAM_WINDOW: u32 = 1024 * 1024;
/// The largest window there is, so that an answer that nobody reads does not hold up the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// Marks a request as safe to execute twice. If it fails, it is retried on another instance. It can also be
/// [hedged](CallSettings::hedging):
///
/// ```
/// # use bramah_client::discovery::Repeatable;
/// let mut request = tonic::Request::new("what is in the cart?");
/// request.extensions_mut().insert(Repeatable);
/// ```
///
/// Streaming requests and requests larger than 256 KiB are never repeated.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Repeatable;

/// The header that carries a request's key for consistent hashing policies.
pub const KEY_HEADER: &str = "bramah-key";

/// A channel for tonic's generated clients that sends each call to an instance of a service, created by
/// [`Registry::grpc`](crate::discovery::Registry::grpc). Clones share its connections.
///
/// A call counts towards an instance's load until the response has ended. The response must start before the
/// request's deadline (`grpc-timeout`) or the deadline in the [settings](CallSettings::deadline), whichever
/// is earlier.
#[derive(Clone, Debug)]
pub struct GrpcChannel {
    balanced: Balanced<GrpcConnector, GrpcRequest>,
}

impl GrpcChannel {
    /// Creates a channel to the instances of `service`. `follower` must follow that service.
    pub fn new(service: &str, follower: Follower, settings: CallSettings) -> Self {
        let timeout = settings.connect;
        Self { balanced: Balanced::new(service, follower, GrpcConnector { timeout }, settings) }
    }

    /// Makes calls wait for an instance: see [`Balanced::wait_for_ready`].
    #[must_use]
    pub fn wait_for_ready(self) -> Self {
        Self { balanced: self.balanced.wait_for_ready() }
    }

    /// The underlying balanced service.
    #[must_use]
    pub fn balanced(&self) -> &Balanced<GrpcConnector, GrpcRequest> {
        &self.balanced
    }
}

impl Service<http::Request<Body>> for GrpcChannel {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let balanced = self.balanced.clone();
        let (head, body) = request.into_parts();
        let request = GrpcRequest { head, body: RequestBody::gather(body) };
        Box::pin(async move { balanced.send(request).await.map_err(status) })
    }
}

/// Calls that were certainly not done get `UNAVAILABLE`, as with tonic's own channel. So do calls that may have been
/// done, but their text says so.
fn status(error: CallError) -> Status {
    let code = match &error {
        CallError::TimedOut { .. } => Code::DeadlineExceeded,
        _ => Code::Unavailable,
    };
    let message = error.to_string();
    let mut status = Status::new(code, message);
    status.set_source(Arc::new(error));
    status
}

/// A gRPC call to an instance.
#[derive(Debug)]
pub struct GrpcRequest {
    head: http::request::Parts,
    body: RequestBody,
}

/// Connects to instances that support gRPC, over HTTP/2 without TLS.
#[derive(Clone, Debug)]
pub struct GrpcConnector {
    timeout: Duration,
}

/// The connection to an instance.
#[derive(Clone, Debug)]
pub struct GrpcConnection {
    sender: http2::SendRequest<Body>,
    authority: http::uri::Authority,
}

/// Why a call on a connection failed.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct GrpcError {
    #[source]
    error: BoxError,
    /// The request, if it was not sent. It is in a lock because threads share errors, and cannot share a body.
    request: Mutex<Option<Box<GrpcRequest>>>,
    /// The connection was closed before anything was sent.
    was_closed: bool,
}

impl GrpcError {
    fn of(error: impl Into<BoxError>, request: Option<Box<GrpcRequest>>) -> Self {
        Self { error: error.into(), was_closed: request.is_some(), request: Mutex::new(request) }
    }
}

impl Connector<GrpcRequest> for GrpcConnector {
    type Service = GrpcConnection;
    type Response = http::Response<Body>;
    type Error = GrpcError;

    fn connect(
        &self,
        instance: &Registered,
    ) -> impl Future<Output = Result<GrpcConnection, BoxError>> + Send + 'static {
        let authority = instance.instance.authority();
        let timeout = self.timeout;
        async move { connect(authority, timeout).await }
    }

    fn is_alive(&self, connection: &GrpcConnection) -> bool {
        !connection.sender.is_closed()
    }

    fn copy(&self, request: &GrpcRequest) -> Option<GrpcRequest> {
        Some(GrpcRequest { head: request.head.clone(), body: request.body.copy()? })
    }

    fn may_repeat(&self, request: &GrpcRequest) -> bool {
        request.head.extensions.get::<Repeatable>().is_some()
    }

    fn key(&self, request: &GrpcRequest) -> Option<u64> {
        Some(key_of(request.head.headers.get(KEY_HEADER)?.as_bytes()))
    }

    fn allowed(&self, request: &GrpcRequest) -> Option<Duration> {
        timeout(request.head.headers.get("grpc-timeout")?.to_str().ok()?)
    }

    fn unsent(&self, mut error: GrpcError) -> Result<GrpcRequest, GrpcError> {
        error.request.get_mut().take().map(|request| *request).ok_or(error)
    }

    fn was_refused(&self, error: &GrpcError) -> bool {
        error.was_closed || is_unprocessed(&*error.error)
    }

    fn judge(&self, response: &http::Response<Body>) -> Verdict {
        let failed = match outcome(response.headers()) {
            Some(outcome) => outcome == Outcome::Failure,
            // A proxy between answers with HTTP alone.
            None => response.status().is_server_error(),
        };
        if failed { Verdict::Failed } else { Verdict::Well }
    }

    /// The header has milliseconds. Less than 0, or no number, means that there should be no retry (gRPC's document
    /// A6).
    fn pushback(&self, response: &http::Response<Body>) -> Option<Duration> {
        let Some(said) = response.headers().get("grpc-retry-pushback-ms") else {
            return Some(Duration::ZERO);
        };
        said.to_str().ok()?.parse().ok().map(Duration::from_millis)
    }

    fn finish(&self, response: http::Response<Body>, call: InFlight) -> http::Response<Body> {
        if outcome(response.headers()).is_some() {
            call.end(Outcome::Success);
            return response;
        }
        response.map(|body| Body::new(TrackedBody::new(body, call)))
    }
}

impl Service<GrpcRequest> for GrpcConnection {
    type Response = http::Response<Body>;
    type Error = GrpcError;
    type Future = BoxFuture<'static, Result<http::Response<Body>, GrpcError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), GrpcError>> {
        let closed = |error| GrpcError { was_closed: true, ..GrpcError::of(error, None) };
        self.sender.poll_ready(context).map_err(closed)
    }

    fn call(&mut self, mut request: GrpcRequest) -> Self::Future {
        let path = request.head.uri.path_and_query().cloned();
        let mut parts = http::uri::Parts::default();
        parts.scheme = Some(http::uri::Scheme::HTTP);
        parts.authority = Some(self.authority.clone());
        parts.path_and_query = path.or_else(|| Some(http::uri::PathAndQuery::from_static("/")));
        match http::Uri::from_parts(parts) {
            Ok(uri) => request.head.uri = uri,
            Err(error) => {
                let error = GrpcError::of(error, None);
                return Box::pin(std::future::ready(Err(error)));
            }
        }
        request.head.version = http::Version::HTTP_2;
        let request = http::Request::from_parts(request.head, request.body.into_body());
        let answer = self.sender.try_send_request(request);
        Box::pin(async move {
            match answer.await {
                Ok(response) => Ok(response.map(Body::new)),
                Err(mut error) => {
                    let request = error.take_message().map(|request| {
                        let (head, body) = request.into_parts();
                        Box::new(GrpcRequest { head, body: RequestBody::Stream(body) })
                    });
                    Err(GrpcError::of(error.into_error(), request))
                }
            }
        })
    }
}

async fn connect(authority: String, timeout: Duration) -> Result<GrpcConnection, BoxError> {
    let connecting = async {
        let stream = tcp::connect(&authority).await?;
        Ok::<_, BoxError>(handshake(stream).await?)
    };
    let (sender, connection) =
        tokio::time::timeout(timeout, connecting).await.map_err(|_| "it took too long")??;
    let there = authority.clone();
    // The task ends when the last sender is dropped and the calls have ended.
    tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, instance = %there, "a connection to an instance broke");
        }
    });
    Ok(GrpcConnection { sender, authority: authority.parse()? })
}

type Handshake<T> = (http2::SendRequest<Body>, http2::Connection<TokioIo<T>, Body, TokioExecutor>);

async fn handshake<T>(io: T) -> hyper::Result<Handshake<T>>
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .handshake(TokioIo::new(io))
        .await
}

/// Reads a timeout as gRPC writes it: at most 8 digits and a unit.
fn timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// gRPC servers treat three PINGs without data between them as an attack.
    #[tokio::test(start_paused = true)]
    async fn a_quiet_channel_sends_nothing() {
        let (ours, mut theirs) = tokio::io::duplex(1 << 20);
        let (_sender, connection) = handshake(ours).await.unwrap();
        let connection = tokio::spawn(connection);
        // An empty SETTINGS frame; the client acknowledges it.
        theirs.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        let mut came = Vec::new();
        while !came.ends_with(&[0, 0, 0, 4, 1, 0, 0, 0, 0]) {
            came.push(theirs.read_u8().await.unwrap());
        }
        // The window of the connection may come after that.
        while let Ok(byte) = tokio::time::timeout(Duration::from_secs(1), theirs.read_u8()).await {
            byte.unwrap();
        }
        let hour = Duration::from_secs(3_600);
        assert!(tokio::time::timeout(hour, theirs.read_u8()).await.is_err(), "something came");
        assert!(!connection.is_finished());
    }

    #[test]
    fn an_instance_may_want_no_other_try() {
        let connector = GrpcConnector { timeout: Duration::ZERO };
        let pushback = |said: &str| {
            let response = http::Response::builder().header("grpc-retry-pushback-ms", said);
            connector.pushback(&response.body(Body::empty()).unwrap())
        };
        assert_eq!(connector.pushback(&http::Response::new(Body::empty())), Some(Duration::ZERO));
        assert_eq!(["250", "-1", "soon"].map(pushback), [Some(Duration::from_millis(250)), None, None]);
    }

    #[test]
    fn timeouts_are_read_as_grpc_writes_them() {
        let read = ["1H", "99999999M", "5S", "20m", "7u", "1n"].map(|text| timeout(text).unwrap().as_nanos());
        let hour = 3_600_000_000_000;
        assert_eq!(read, [hour, 99_999_999 * hour / 60, 5_000_000_000, 20_000_000, 7_000, 1]);
        for text in ["", "S", "-1S", "1", "123456789S", "1s", "1é"] {
            assert_eq!(timeout(text), None, "{text}");
        }
    }
}
