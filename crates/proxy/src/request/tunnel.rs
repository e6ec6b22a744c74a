//! Tunnels, which copy bytes in both directions: upgrades such as WebSocket, and connections of the mode `tcp`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_balance::Outcome;
use http::{HeaderValue, Response, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsStream;

use super::client::Client;
use super::fenced::Fenced;
use super::forward::{UpstreamResponse, is_retry_free};
use super::response_body::ResponseBody;
use crate::access_log::Entry;
use crate::downstream::client_stream::ClientStream;
use crate::downstream::connection_state::ConnectionState;
use crate::message::head;
use crate::proxy_protocol::{self, Ends};
use crate::settings::HashBy;
use crate::shared::Permit;
use crate::stage::{Stage, reached};
use crate::stream::Stream;
use crate::upstream::active_call::ActiveCall;
use crate::upstream::directory::{Directory, source_key};
use crate::upstream::http1;
use crate::upstream::response_body::UpstreamBody;
use crate::worker::Worker;

/// The instance has accepted an upgrade: the connections to it and to the client become a tunnel.
pub(crate) fn begin(
    client: &Arc<Client>,
    upgrade: Option<OnUpgrade>,
    (response, mut active_call): UpstreamResponse,
    mut entry: Option<Box<Entry>>,
    idle: Duration,
) -> Response<ResponseBody> {
    active_call.answered();
    // Before the client gets the answer, because what it sends after that is not HTTP.
    client.state.begin_tunnel();
    let worker = &client.worker;
    let protocol = response.headers().get(header::UPGRADE).cloned();
    let (mut head, body) = response.into_parts();
    head::remove_hop_by_hop(&mut head.headers);
    head.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    if let Some(protocol) = protocol {
        head.headers.insert(header::UPGRADE, protocol);
    }
    worker.counts().tunnels.fetch_add(1, Relaxed);
    if let (Some(upgrade), UpstreamBody::Http1(body)) = (upgrade, body) {
        let client = Arc::clone(client);
        tokio::spawn(async move {
            tunnel(&client, upgrade, body, active_call, idle, &mut entry).await;
            log(&client.worker, entry);
        });
    }
    Response::from_parts(head, ResponseBody::Text(bytes::Bytes::new()))
}

fn log(worker: &Worker, entry: Option<Box<Entry>>) {
    if let Some((entry, log)) = entry.zip(worker.shared.access_log.as_ref()) {
        log.write(entry);
    }
}

async fn tunnel(
    client: &Client,
    upgrade: OnUpgrade,
    body: http1::IncomingBody,
    active_call: ActiveCall,
    idle: Duration,
    entry: &mut Option<Box<Entry>>,
) {
    let worker = &client.worker;
    let Some((instance, first)) = body.into_stream() else { return };
    let Ok(Ok(upgraded)) = timeout(worker.shared.settings.times.head, upgrade).await else { return };
    client.state.begin_tunnel();
    let mut upgraded = TokioIo::new(upgraded);
    let sent = async {
        upgraded.write_all(&first).await?;
        upgraded.flush().await
    };
    if let Ok(Ok(())) = timeout(idle, sent).await {
        copy_both_ways((upgraded, &client.state), (instance, active_call), idle, entry).await;
    }
}

/// Copies in both directions until both have ended, nothing moves any more, or the call is cut. Then it ends the call.
async fn copy_both_ways(
    (mut client, state): (impl AsyncRead + AsyncWrite + Unpin, &ConnectionState),
    (stream, mut call): (impl AsyncRead + AsyncWrite + Unpin, ActiveCall),
    idle: Duration,
    entry: &mut Option<Box<Entry>>,
) {
    let mut stage = call.worker.shared.stage.subscribe();
    let mut instance = Fenced { stream, call: &mut call, received: 0 };
    let is_complete = tokio::select! {
        copied = copy_bidirectional(&mut client, &mut instance) => copied.is_ok(),
        () = until_idle(state, idle) => false,
        () = reached(&mut stage, Stage::Stopped) => false,
    };
    entry.iter_mut().for_each(|entry| (entry.bytes, entry.complete) = (instance.received, is_complete));
    call.end(if is_complete { Outcome::Success } else { Outcome::Cancelled });
}

/// Ends when nothing has moved on a connection for too long.
async fn until_idle(state: &ConnectionState, limit: Duration) {
    loop {
        let idle = state.idle_for();
        if idle >= limit {
            return;
        }
        tokio::time::sleep(limit - idle).await;
    }
}

/// Connects to one instance after another until one accepts, within the limit of tries and the budget for retries.
async fn connect(worker: &Arc<Worker>, directory: &Directory, ends: Ends) -> Option<(ActiveCall, Stream)> {
    let shared = &worker.shared;
    // A connection has no headers or cookies to hash.
    let key = matches!(shared.settings.hash_by, Some(HashBy::Source)).then(|| source_key(ends.client.ip()));
    let preamble = shared.options.send_proxy_protocol.map(|version| proxy_protocol::header(version, ends));
    let (mut tried, mut tries): (Vec<Arc<str>>, _) = (Vec::new(), 0);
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

/// Serves a connection of the mode `tcp`.
pub(crate) async fn serve_tcp(worker: Arc<Worker>, directory: &Directory, tcp: TcpStream, ends: Ends) {
    let mut entry = worker.shared.access_log.as_ref().map(|_| Entry::begin(ends.client.ip()));
    carry_tcp(&worker, directory, tcp, ends, &mut entry).await;
    log(&worker, entry);
}

async fn carry_tcp(
    worker: &Arc<Worker>,
    directory: &Directory,
    tcp: TcpStream,
    ends: Ends,
    entry: &mut Option<Box<Entry>>,
) {
    let shared = &worker.shared;
    let counts = worker.counts();
    counts.requests.fetch_add(1, Relaxed);
    let limit = shared.settings.limits.requests;
    let Some(_permit) = Permit::take(shared, |shared| &shared.requests, limit) else {
        counts.over_limit.fetch_add(1, Relaxed);
        return;
    };
    let stream = match shared.tls.acceptor() {
        None => Stream::Plain(tcp),
        Some(tls) => match timeout(shared.settings.times.head, tls.accept(tcp)).await {
            Ok(Ok(stream)) => Stream::Tls(Box::new(TlsStream::Server(stream))),
            Ok(Err(_)) => return,
            Err(_) => {
                counts.connections_overdue.fetch_add(1, Relaxed);
                return;
            }
        },
    };
    let Some((mut active_call, instance)) = connect(worker, directory, ends).await else { return };
    if let Some(entry) = entry {
        (entry.instance, entry.upstream) =
            (Some(Arc::clone(&active_call.endpoint.id)), Some(active_call.endpoint.address));
    }
    active_call.answered();
    let state = Arc::new(ConnectionState::new(worker.clock()));
    state.begin_tunnel();
    let client = ClientStream::new(stream, Arc::clone(&state));
    copy_both_ways((client, &state), (instance, active_call), shared.settings.times.stream_idle, entry).await;
}
