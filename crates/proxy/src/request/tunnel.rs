//! Tunnels, which copy bytes in both directions: upgrades such as WebSocket, and TCP connections.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use bramah_balance::Outcome;
use http::{HeaderValue, Response, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::client::Client;
use super::copy::Direction;
use super::forward::UpstreamResponse;
use super::response_body::ResponseBody;
use crate::access_log::Entry;
use crate::downstream::connection_state::ConnectionState;
use crate::message::head;
use crate::stage::{Stage, reached};
use crate::upstream::active_call::ActiveCall;
use crate::upstream::http1;
use crate::upstream::response_body::UpstreamBody;
use crate::worker::Worker;

/// How long a client has to answer the Close frame of a proxy that stops.
const CLOSE_WITHIN: Duration = Duration::from_millis(500);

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
    let is_websocket = protocol.as_ref().is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"websocket"));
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
            tunnel(&client, upgrade, body, is_websocket, active_call, idle, &mut entry).await;
            log(&client.worker, entry);
        });
    }
    Response::from_parts(head, ResponseBody::Text(bytes::Bytes::new()))
}

pub(super) fn log(worker: &Worker, entry: Option<Box<Entry>>) {
    if let Some((entry, log)) = entry.zip(worker.shared.access_log.as_ref()) {
        log.write(entry);
    }
}

async fn tunnel(
    client: &Client,
    upgrade: OnUpgrade,
    body: http1::IncomingBody,
    is_websocket: bool,
    active_call: ActiveCall,
    idle: Duration,
    entry: &mut Option<Box<Entry>>,
) {
    let worker = &client.worker;
    let Some((instance, first)) = body.into_stream() else { return };
    let Ok(Ok(upgraded)) = timeout(worker.shared.settings.times.head, upgrade).await else { return };
    client.state.begin_tunnel();
    copy_both_ways(
        (TokioIo::new(upgraded), &client.state),
        (instance, active_call),
        Direction::holding(first.into(), is_websocket),
        Some(idle),
        entry,
    )
    .await;
}

/// Copies in both directions until both have ended, nothing moves any more, or the call is cut. Then it ends the call. `down` is
/// the direction towards the client.
pub(super) async fn copy_both_ways(
    (mut client, state): (impl AsyncRead + AsyncWrite + Unpin, &ConnectionState),
    (mut instance, mut call): (impl AsyncRead + AsyncWrite + Unpin, ActiveCall),
    mut down: Direction,
    idle: Option<Duration>,
    entry: &mut Option<Box<Entry>>,
) {
    let worker = Arc::clone(&call.worker);
    let mut stage = worker.shared.stage.subscribe();
    let mut up = Direction::default();
    let is_websocket = down.frames.is_some();
    // Nothing notices that a side which has closed its half is gone, so the rest always has a limit.
    for (open, limit) in [(1, idle), (0, idle.or(Some(worker.shared.settings.times.stream_idle)))] {
        let copying = poll_fn(|cx| {
            let sent = up.poll(&mut client, &mut instance, &mut call.gate, cx)?;
            let received = down.poll(&mut instance, &mut client, &mut call.gate, cx)?;
            let is_done = usize::from(sent.is_pending()) + usize::from(received.is_pending()) <= open;
            if is_done { Poll::Ready(std::io::Result::Ok(())) } else { Poll::Pending }
        });
        tokio::select! {
            copied = copying => if copied.is_err() { break },
            () = until_idle(state, limit) => {
                worker.counts().connections_overdue.fetch_add(1, Relaxed);
                worker.failure_log.report_idle(worker.clock().now(), &call.endpoint.id, limit.unwrap_or_default());
                break;
            }
            () = reached(&mut stage, Stage::Stopped) => break,
            () = worker.shared.streams_end.cancelled(), if is_websocket => {
                down.goes_away = true;
                break;
            }
        }
    }
    if down.goes_away {
        // The client answers with a Close frame of its own, which tells the instance.
        let closing = poll_fn(|cx| {
            std::task::ready!(down.poll(&mut instance, &mut client, &mut call.gate, cx))?;
            up.poll(&mut client, &mut instance, &mut call.gate, cx)
        });
        let _ = timeout(CLOSE_WITHIN, closing).await;
    }
    let is_complete = up.has_ended && down.has_ended;
    entry.iter_mut().for_each(|entry| (entry.bytes, entry.complete) = (down.bytes, is_complete));
    call.end(if is_complete { Outcome::Success } else { Outcome::Cancelled });
}

/// Ends when nothing has moved on a connection for too long.
async fn until_idle(state: &ConnectionState, limit: Option<Duration>) {
    let Some(limit) = limit else { return std::future::pending().await };
    while let Some(left) = limit.checked_sub(state.idle_for()) {
        tokio::time::sleep(left).await;
    }
}
