//! Speaks HTTP/1.1 or HTTP/2 on a connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::transport::{Caller, Stream};
use futures_util::FutureExt;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::sync::watch;

use super::services::Services;

/// How often an idle connection is pinged.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// hyper's timeout for the answer. It does not decide: [`liveness`](super::liveness) does.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Maximum number of calls under way on one connection. Clients queue further ones.
const MAX_STREAMS: u32 = 16_384;

/// How many calls a client may cancel before they were read. A Kubernetes API server cancels many at once.
const MAX_CANCELLED: usize = 4_096;

/// How much a client may send ahead on one connection: several of the largest requests, so that a stream whose client
/// does not read, and which is therefore not read either, does not block the others.
const CONNECTION_WINDOW: u32 = 4 << 20;
const STREAM_WINDOW: u32 = 1 << 20;

/// A server of gRPC alone with the same limits.
pub(crate) fn grpc_server() -> tonic::transport::Server {
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .max_concurrent_streams(MAX_STREAMS)
        .http2_max_pending_accept_reset_streams(Some(MAX_CANCELLED))
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_stream_window_size(STREAM_WINDOW)
}

/// Serves connections.
pub(super) struct Protocols {
    settings: Builder<TokioExecutor>,
    services: Services,
}

impl Protocols {
    pub(super) fn new(services: Services) -> Arc<Protocols> {
        let mut settings = Builder::new(TokioExecutor::new());
        // With a timer, the head of each request has a time limit.
        settings.http1().timer(TokioTimer::new());
        settings
            .http2()
            .timer(TokioTimer::new())
            // Without this, a client whose host vanished would keep its connection for ever.
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .max_concurrent_streams(MAX_STREAMS)
            .max_pending_accept_reset_streams(MAX_CANCELLED)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .initial_stream_window_size(STREAM_WINDOW);
        Arc::new(Protocols { settings, services })
    }

    /// Serves a connection until it ends. Once `stop` turns true, only the requests under way are answered.
    pub(super) async fn serve(
        self: Arc<Self>,
        stream: impl Stream,
        caller: Caller,
        mut stop: watch::Receiver<bool>,
    ) {
        let protocols = Arc::clone(&self);
        let service = service_fn(move |request| protocols.services.call(request, caller.clone()));
        let mut connection = pin!(self.settings.serve_connection(TokioIo::new(stream), service));
        let served = tokio::select! {
            biased;
            served = &mut connection => served,
            () = stop.wait_for(|stop| *stop).map(drop) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = served {
            tracing::debug!(%error, "the connection of a client has failed");
        }
    }
}
