//! A TCP connection of a client: chooses an instance, and becomes a tunnel to it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsStream};

use super::copy::Direction;
use super::forward::is_retry_free;
use super::tunnel::{copy_both_ways, log};
use crate::access_log::Entry;
use crate::downstream::client_stream::ClientStream;
use crate::downstream::connection_state::ConnectionState;
use crate::downstream::proxy_protocol::{self, Ends};
use crate::routing::active_route::ActiveRoute;
use crate::settings::HashBy;
use crate::shared::Permit;
use crate::stream::Stream;
use crate::upstream::active_call::ActiveCall;
use crate::upstream::directory::{Directory, source_key};
use crate::worker::Worker;

/// The kernel finds a dead peer of a quiet connection within two minutes. Its probes also keep firewalls from forgetting a live one.
const KEEP_ALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);

pub(crate) async fn serve(
    worker: Arc<Worker>,
    route: Arc<ActiveRoute>,
    tcp: TcpStream,
    ends: Ends,
    tls: Option<TlsAcceptor>,
) {
    let shared = &worker.shared;
    let counts = worker.counts();
    let mut entry = shared.access_log.as_ref().map(|_| Entry::begin(ends.client.ip()));
    entry
        .iter_mut()
        .for_each(|entry| entry.route = route.counts.is_some().then(|| Arc::clone(&route.written.name)));
    counts.requests.fetch_add(1, Relaxed);
    let permit = Permit::take(shared, |shared| &shared.requests, shared.settings.limits.requests);
    counts.over_limit.fetch_add(permit.is_none().into(), Relaxed);
    if permit.is_some()
        && route.written.admits(ends.client.ip())
        && let Some((stream, active_call, instance)) = Box::pin(open(&worker, &route, tcp, ends, tls)).await
    {
        if let Some(entry) = &mut entry {
            (entry.instance, entry.upstream) =
                (Some(Arc::clone(&active_call.endpoint.id)), Some(active_call.endpoint.address));
        }
        let state = Arc::new(ConnectionState::new(worker.clock()));
        state.begin_tunnel();
        let idle = route
            .written
            .stream_timeout
            .or((!shared.options.keep_quiet_tcp).then_some(route.times.stream_idle));
        let client = ClientStream::new(stream, Arc::clone(&state));
        copy_both_ways((client, &state), (instance, active_call), Direction::default(), idle, &mut entry)
            .await;
    }
    log(&worker, entry);
}

/// The connections to the client and to an instance.
async fn open(
    worker: &Arc<Worker>,
    route: &ActiveRoute,
    tcp: TcpStream,
    ends: Ends,
    tls: Option<TlsAcceptor>,
) -> Option<(Stream, ActiveCall, Stream)> {
    let client = match tls {
        None => Stream::Plain(tcp),
        Some(tls) => {
            let accepted = timeout(worker.shared.settings.times.head, tls.accept(tcp)).await;
            worker.counts().connections_overdue.fetch_add(accepted.is_err().into(), Relaxed);
            Stream::Tls(Box::new(TlsStream::Server(accepted.ok()?.ok()?)))
        }
    };
    // A connection has no headers or cookies to hash.
    let key = matches!(route.hash_by, Some(HashBy::Source)).then(|| source_key(ends.client.ip()));
    let chosen = route.choose(key)?;
    let others = route
        .targets
        .iter()
        .filter(|(weight, other)| *weight > 0 && other.serves() && !Arc::ptr_eq(other, chosen));
    for directory in [chosen].into_iter().chain(others.map(|(_, other)| other)) {
        if let Some((mut active_call, instance)) = connect(worker, directory, key, ends).await {
            // This fails only if the connection has ended.
            let _ =
                [&client, &instance].map(|stream| SockRef::from(stream.tcp()).set_tcp_keepalive(&KEEP_ALIVE));
            active_call.answered();
            return Some((client, active_call, instance));
        }
    }
    None
}

/// Connects to one instance after another until one accepts, within the limit of tries and the budget for retries.
async fn connect(
    worker: &Arc<Worker>,
    directory: &Directory,
    key: Option<u64>,
    ends: Ends,
) -> Option<(ActiveCall, Stream)> {
    let shared = &worker.shared;
    let preamble = shared.options.send_proxy_protocol.map(|version| proxy_protocol::header(version, ends));
    let mut tried: Vec<Arc<str>> = Vec::new();
    let mut tries = 0;
    directory.budget.earn(shared.clock.now());
    loop {
        let now = shared.clock.now();
        let (call, endpoint) = match directory.pick(now, key, &tried) {
            Ok(picked) => picked,
            Err(why) => {
                worker.counts().no_instance.fetch_add(1, Relaxed);
                worker.failure_log.report(now, None, directory.explain(why));
                return None;
            }
        };
        let active_call = ActiveCall::new(call, endpoint, Arc::clone(worker));
        let why =
            match active_call.endpoint.connect(worker, b"", preamble.as_deref().unwrap_or_default()).await {
                Ok(connection) => return Some((active_call, connection)),
                Err(why) => why,
            };
        let id = Arc::clone(&active_call.endpoint.id);
        active_call.unreachable();
        tried.push(Arc::clone(&id));
        if !is_retry_free(worker, directory, &tried) {
            tries += 1;
            let more = tries < shared.settings.retries.tries;
            if !more || !directory.budget.take(shared.clock.now()) {
                worker.counts().retries_denied.fetch_add(u64::from(more), Relaxed);
                worker.failure_log.report(shared.clock.now(), Some(&id), why);
                return None;
            }
        }
        worker.counts().retries.fetch_add(1, Relaxed);
    }
}
