//! An instance at its address, and the connections that each worker keeps to it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bramah_balance::{Instance, Time, key_of};
use bramah_client::discovery::is_unprocessed;
use http::uri::Scheme;
use http::{Request, Response, Uri, request};
use parking_lot::Mutex;
use rustls_pki_types::ServerName;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::connection_load::StreamSlot;
use super::http1::{self, Connection, RequestHead};
use super::http2::{self, SharedConnection};
use super::request_body::{RequestBody, SharedBody};
use super::response_body::{ResponseError, UpstreamBody};
use crate::leadership::gate::Gate;
use crate::leadership::term::Term;
use crate::metrics::EndpointCounts;
use crate::shared::Shared;
use crate::stream::Stream;
use crate::tls::Security;
use crate::upstream::doubts;
use crate::worker::Worker;

/// How the instances of a target are treated.
#[derive(Clone, Debug, Default)]
pub(crate) struct Treatment {
    pub(crate) security: Security,
    /// Whether one that is removed or critical loses its calls.
    pub(crate) closes_on_down: bool,
}

/// An instance at an address. An instance that moves gets a new endpoint.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) id: Arc<str>,
    pub(crate) address: SocketAddr,
    /// Stands for it in an affinity cookie.
    pub(crate) token: u64,
    /// What its certificate must contain.
    name: ServerName<'static>,
    /// The host name and port that led to its address, or empty.
    looked_up: Arc<str>,
    security: Security,
    /// If it is the winner of an election.
    pub(crate) term: Option<Arc<Term>>,
    /// Ends the calls under way, if they must not outlast its health and its place in the list.
    cut: Option<Mutex<CancellationToken>>,
    /// Whether it is no longer in the list of instances.
    removed: AtomicBool,
    /// Whether health checks failed.
    unhealthy: AtomicBool,
    workers: Box<[PerWorker]>,
}

/// What one worker keeps for an endpoint. Other threads take these locks only to remove the endpoint, and to count its
/// connections, so the worker hardly ever waits.
#[derive(Debug, Default)]
#[repr(align(128))]
struct PerWorker {
    /// HTTP/1.1 connections without a request.
    idle: Mutex<Vec<IdleConnection>>,
    /// HTTP/2 connections.
    shared: Mutex<Vec<SharedConnection>>,
    /// Held by the request that connects. The others wait, and share its HTTP/2 connection.
    connecting: tokio::sync::Mutex<()>,
    /// How often connecting failed.
    failures: AtomicUsize,
    counts: EndpointCounts,
}

#[derive(Debug)]
struct IdleConnection {
    connection: Box<Connection>,
    /// Until when it may be used.
    until: Time,
}

/// Why a request got no answer.
#[derive(Debug)]
pub(crate) enum SendError {
    /// No part of the request reached the instance.
    Unsent(ConnectError),
    /// The instance may have processed the request.
    Lost {
        error: ResponseError,
        /// The instance said that it did not process the request.
        unprocessed: bool,
        /// The connection had been idle, and the instance may have closed it just as the request came.
        stale: bool,
    },
    /// It took too long.
    TimedOut,
    /// The instance went down, or no longer leads.
    Cut,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("cannot connect to {0}: {1}")]
    Io(SocketAddr, std::io::Error),
    #[error("{0} did not accept a connection within {1:?}")]
    TimedOut(SocketAddr, Duration),
    #[error("{0} does not support the required HTTP version: {1}")]
    Handshake(SocketAddr, hyper::Error),
    #[error("cannot connect to {0}: other requests failed while this one waited")]
    Shared(SocketAddr),
    #[error("{0} repeatedly closed the connection before the request was sent")]
    Closed(SocketAddr),
}

/// How many connections may turn out to be closed before a request fails.
const MOST_CLOSED: usize = 3;

impl Endpoint {
    pub(crate) fn new(
        instance: &Instance,
        address: SocketAddr,
        term: Option<Arc<Term>>,
        Treatment { security, closes_on_down }: &Treatment,
        shared: &Shared,
    ) -> Self {
        let host = instance
            .address
            .rsplit_once(':')
            .and_then(|(host, _)| ServerName::try_from(host.to_owned()).ok());
        Endpoint {
            id: instance.id.clone(),
            address,
            token: key_of(format!("{} {address}", instance.id).as_bytes()),
            name: host.unwrap_or_else(|| address.ip().into()),
            looked_up: Arc::clone(&instance.address),
            security: security.clone(),
            cut: (term.is_some() || *closes_on_down).then(Mutex::default),
            term,
            removed: AtomicBool::new(false),
            unhealthy: AtomicBool::new(false),
            workers: (0..shared.settings.workers).map(|_| PerWorker::default()).collect(),
        }
    }

    /// What holds back or ends a call that begins now.
    pub(crate) fn gate(&self) -> Gate {
        self.cut.as_ref().map_or_else(Gate::default, |cut| Gate::new(cut.lock().clone(), self.term.clone()))
    }

    /// What this worker keeps for the endpoint.
    fn per_worker(&self, worker: &Worker) -> &PerWorker {
        &self.workers[worker.number]
    }

    /// The counters of one worker.
    pub(super) fn counts_of(&self, worker: &Worker) -> &EndpointCounts {
        &self.per_worker(worker).counts
    }

    /// The counters of all workers.
    pub(crate) fn counts(&self) -> impl Iterator<Item = &EndpointCounts> {
        self.workers.iter().map(|worker| &worker.counts)
    }

    /// The instance has left the list. Requests under way finish, and no connection is kept.
    pub(crate) fn remove(&self) {
        self.cut.iter().for_each(|cut| cut.lock().cancel());
        self.retire();
    }

    /// No route leads to it any more. Nobody would notice the end of a leader's term, so only other instances finish their calls.
    pub(crate) fn retire(&self) {
        self.removed.store(true, Relaxed);
        self.cut.iter().filter(|_| self.term.is_some()).for_each(|cut| cut.lock().cancel());
        for worker in &self.workers {
            worker.idle.lock().drain(..).for_each(|mut idle| idle.connection.close());
            worker.shared.lock().clear();
        }
    }

    pub(crate) fn set_healthy(&self, healthy: bool) {
        let was_healthy = !self.unhealthy.swap(!healthy, Relaxed);
        // The token stays cancelled meanwhile, for a call that was picked just before.
        match self.cut.as_ref().filter(|_| was_healthy != healthy) {
            Some(cut) if healthy => *cut.lock() = CancellationToken::new(),
            Some(cut) => cut.lock().cancel(),
            None => {}
        }
    }

    /// Whether the instance is in the list, and healthy according to its checks.
    pub(crate) fn serves(&self) -> bool {
        !self.is_removed() && !self.unhealthy.load(Relaxed)
    }

    fn is_removed(&self) -> bool {
        self.removed.load(Relaxed)
    }

    /// How many connections are kept for further requests.
    pub(crate) fn kept_connections(&self) -> usize {
        self.workers.iter().map(|worker| worker.idle.lock().len() + worker.shared.lock().len()).sum()
    }

    /// Closes connections that have been idle for too long.
    pub(crate) fn sweep(&self, worker: &Worker) {
        let limit = worker.shared.settings.times.upstream_idle;
        let own = self.per_worker(worker);
        let now = worker.clock().now();
        own.idle.lock().retain_mut(|idle| {
            let stays = idle.until > now && idle.connection.is_open();
            if !stays {
                idle.connection.close();
            }
            stays
        });
        own.shared.lock().retain(|one| !one.is_closed() && !one.is_idle(limit));
    }

    /// Keeps an HTTP/1.1 connection for the next request.
    pub(super) fn keep_connection(&self, worker: &Worker, connection: Box<Connection>) {
        let mut idle = self.per_worker(worker).idle.lock();
        // Checked under the lock, because `remove` sets the mark before it empties the list.
        if !self.is_removed() && idle.len() < worker.shared.settings.limits.idle_upstream {
            let wait = connection.idle_time(worker.shared.settings.times.upstream_idle);
            idle.push(IdleConnection { connection, until: worker.clock().now() + wait });
        }
    }

    fn idle_http1(&self, worker: &Worker, now: Time) -> Option<Box<Connection>> {
        let mut idle = self.per_worker(worker).idle.lock();
        std::iter::from_fn(|| idle.pop())
            .filter(|one| one.until > now)
            .map(|one| one.connection)
            .find_map(|mut connection| connection.is_open().then_some(connection))
    }

    /// Sends a request by HTTP/1.1. It has the connection for itself until its answer is complete.
    pub(crate) async fn send_http1(
        &self,
        worker: &Worker,
        now: Time,
        request: RequestHead<'_>,
        body: Option<&SharedBody>,
        stall: Duration,
    ) -> Result<Response<UpstreamBody>, SendError> {
        for _ in 0..MOST_CLOSED {
            let waiting = self.idle_http1(worker, now);
            let stale = waiting.is_some();
            let connection = match waiting {
                Some(connection) => connection,
                None => Box::pin(self.connect_http1(worker)).await.map_err(SendError::Unsent)?,
            };
            match connection.send(request, body, stall).await {
                Ok(answer) => return Ok(answer.map(UpstreamBody::Http1)),
                Err(http1::Error::Unsent(_)) if body.is_none_or(|body| body.lock().can_replay()) => {}
                Err(error) => {
                    if stale {
                        // The other idle connections are most likely broken too: the instance may be gone.
                        self.per_worker(worker).idle.lock().clear();
                    }
                    return Err(SendError::Lost { error: error.into(), unprocessed: false, stale });
                }
            }
        }
        Err(SendError::Unsent(ConnectError::Closed(self.address)))
    }

    /// Sends a request by HTTP/2, as a stream beside others.
    pub(crate) async fn send_http2(
        &self,
        worker: &Worker,
        head: &request::Parts,
        body: Option<&SharedBody>,
    ) -> Result<Response<UpstreamBody>, SendError> {
        let mut request = Request::from_parts(head.clone(), RequestBody::of(body));
        if !matches!(self.security, Security::Plain) {
            let mut parts = head.uri.clone().into_parts();
            parts.scheme = Some(Scheme::HTTPS);
            *request.uri_mut() = Uri::from_parts(parts).unwrap_or_else(|_| head.uri.clone());
        }
        for _ in 0..MOST_CLOSED {
            let (mut sender, slot) = match self.free_stream(worker) {
                Some(taken) => taken,
                None => Box::pin(self.wait_for_stream(worker)).await.map_err(SendError::Unsent)?,
            };
            request.body_mut().count_upload(&slot);
            match sender.try_send_request(request).await {
                Ok(answer) => return Ok(answer.map(|body| UpstreamBody::Http2(body, slot))),
                Err(mut failed) => match failed.take_message() {
                    Some(unsent) => request = unsent,
                    None => {
                        let error = failed.into_error();
                        let unprocessed = is_unprocessed(&error);
                        return Err(SendError::Lost { error: error.into(), unprocessed, stale: false });
                    }
                },
            }
        }
        Err(SendError::Unsent(ConnectError::Closed(self.address)))
    }

    /// A stream on an HTTP/2 connection that exists, if one has room.
    fn free_stream(&self, worker: &Worker) -> Option<(http2::Sender, StreamSlot)> {
        let most = worker.shared.settings.limits.upstream_streams;
        let mut all = self.per_worker(worker).shared.lock();
        all.retain(|one| !one.is_closed());
        all.iter_mut().find_map(|one| one.try_stream(most))
    }

    /// A stream on an HTTP/2 connection, which is a new one if no other has room.
    async fn wait_for_stream(&self, worker: &Worker) -> Result<(http2::Sender, StreamSlot), ConnectError> {
        let own = self.per_worker(worker);
        let failures = own.failures.load(Relaxed);
        let _alone = own.connecting.lock().await;
        if let Some(taken) = self.free_stream(worker) {
            return Ok(taken);
        }
        if own.failures.load(Relaxed) != failures {
            // Otherwise all waiting requests would try one after another, each until it times out.
            return Err(ConnectError::Shared(self.address));
        }
        let mut one = self.connect_http2(worker).await.inspect_err(|_| {
            own.failures.fetch_add(1, Relaxed);
        })?;
        let taken = one.stream();
        let mut all = own.shared.lock();
        // Checked under the lock, because `remove` sets the mark before it empties the list.
        if !self.is_removed() {
            all.push(one);
        }
        Ok(taken)
    }

    /// A new connection as bytes. The `preamble` comes before TLS.
    pub(crate) async fn connect(
        &self,
        worker: &Worker,
        protocol: &[u8],
        preamble: &[u8],
    ) -> Result<Stream, ConnectError> {
        let limit = worker.shared.settings.times.connect;
        let counts = worker.counts();
        counts.upstream_connections.fetch_add(1, Relaxed);
        let connected = timeout(limit, self.open(worker, protocol, preamble)).await;
        let connected = match connected {
            Ok(connected) => connected.map_err(|error| ConnectError::Io(self.address, error)),
            Err(_) => Err(ConnectError::TimedOut(self.address, limit)),
        };
        if connected.is_err() {
            counts.upstream_refused.fetch_add(1, Relaxed);
            if !self.looked_up.is_empty() {
                doubts::raise(&self.looked_up);
            }
        }
        connected
    }

    async fn connect_http1(&self, worker: &Worker) -> Result<Box<Connection>, ConnectError> {
        let stream = self.connect(worker, b"http/1.1", b"").await?;
        Ok(Connection::new(stream, worker.shared.settings.limits.head_bytes * 4))
    }

    async fn connect_http2(&self, worker: &Worker) -> Result<SharedConnection, ConnectError> {
        let stream = self.connect(worker, b"h2", b"").await?;
        // Without these socket options, the connection works as well until the instance disappears.
        let _ = http2::detect_silence(stream.tcp());
        let limit = worker.shared.settings.times.connect;
        let longest_head = worker.shared.settings.limits.head_bytes as u32 * 4;
        let begun = timeout(limit, SharedConnection::begin(stream, longest_head)).await;
        let begun = begun.map_err(|_| ConnectError::TimedOut(self.address, limit))?;
        begun.map_err(|error| ConnectError::Handshake(self.address, error))
    }

    async fn open(&self, worker: &Worker, protocol: &[u8], preamble: &[u8]) -> std::io::Result<Stream> {
        let tls = worker.shared.tls.upstream(&self.security)?;
        let mut tcp = TcpStream::connect(self.address).await?;
        tcp.set_nodelay(true)?;
        tcp.write_all(preamble).await?;
        match tls {
            Some(tls) => Ok(Stream::Tls(Box::new(tls.connect(&self.name, tcp, protocol).await?))),
            None => Ok(Stream::Plain(tcp)),
        }
    }
}
