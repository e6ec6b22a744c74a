//! Speaks HTTP/1.1 or HTTP/2 on a connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bramah_server_front::connection::{Connection, Entrance};
use bramah_wire::transport::Stream;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;

use crate::cork::Cork;
use crate::http2::{CONNECTION_WINDOW, Inspected, Unread};
use crate::services::Services;

/// How often an idle connection is pinged.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// hyper's timeout for the answer. It does not decide: [`liveness`](crate::liveness) does.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Maximum number of calls under way on one connection. Clients queue further ones.
const MAX_STREAMS: u32 = 16_384;

/// How many calls a client may cancel before they were read. A Kubernetes API server cancels many at once.
const MAX_CANCELLED: usize = 4_096;

/// Limits the head of an HTTP/1.1 request, and the buffers of its connection.
const HTTP1_BUFFER_BYTES: usize = 128 << 10;

/// How much a client may send ahead on one stream.
const STREAM_WINDOW: u32 = 1 << 20;

/// Consul closes no idle connection, so many of its clients fail when a connection in their pool was closed.
const CONSUL_IDLE_LIMIT: Duration = Duration::from_secs(3_600);

/// A server of gRPC alone with the same limits.
pub fn grpc_server() -> tonic::transport::Server {
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .max_concurrent_streams(MAX_STREAMS)
        .http2_max_pending_accept_reset_streams(Some(MAX_CANCELLED))
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_stream_window_size(STREAM_WINDOW)
}

/// Serves connections.
pub(crate) struct Protocols {
    settings: Builder<TokioExecutor>,
    services: Services,
}

impl Protocols {
    pub(crate) fn new(services: Services, entrance: Entrance) -> Arc<Protocols> {
        let mut settings = Builder::new(TokioExecutor::new());
        // With a timer, the head of each request has a time limit.
        settings.http1().timer(TokioTimer::new()).max_buf_size(HTTP1_BUFFER_BYTES);
        if entrance == Entrance::Consul {
            // Scripts and some libraries look for `X-Consul-Index` in this spelling.
            settings.http1().header_read_timeout(CONSUL_IDLE_LIMIT).title_case_headers(true);
        }
        settings
            .http2()
            // gRPC has no use for it, and `Services` adds it to other responses.
            .auto_date_header(false)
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

    /// Serves a connection until it ends. Once the replica stops or the certificate of the client expires, only the requests
    /// under way are answered.
    pub(crate) async fn serve(self: Arc<Self>, stream: impl Stream, client: Connection) {
        let front = &self.services.front;
        let unread = Unread::new(&client.memory);
        let cork = Cork::new(stream);
        let stream = TokioIo::new(Inspected::new(cork.clone(), Arc::clone(&unread)));
        let service = service_fn(|request| self.services.call(request, client.clone(), &unread));
        let mut connection = pin!(self.settings.serve_connection(stream, service));
        let expired = async {
            match &client.certified {
                Ok(identity) => drop(front.authenticator.until_ended(identity).await),
                Err(_) => std::future::pending().await,
            }
        };
        let serving = pin!(async {
            tokio::select! {
                biased;
                served = &mut connection => return served,
                () = front.stopped() => {}
                () = expired => {}
            }
            connection.as_mut().graceful_shutdown();
            connection.await
        });
        let served = tokio::select! {
            biased;
            () = client.memory.evicted() => {
                let address = client.remote;
                return tracing::warn!(%address, "closed a connection to free memory for other clients");
            }
            served = cork.drive(serving) => served.unwrap_or_else(|error| Err(error.into())),
        };
        if let Err(error) = served {
            tracing::debug!(%error, "a client connection failed");
        }
    }
}
