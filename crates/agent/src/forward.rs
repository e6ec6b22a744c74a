//! Serves the programs of the host. Each request goes to a replica with the caller's own token, unless it is a heartbeat that
//! changes nothing.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bramah_consul::agent_calls::{self, FORWARDED, NODE, VOUCHER};
use bramah_consul::problem::{Problem, Result, denied, invalid, unavailable};
use bramah_consul::registrations::Heartbeat;
use bramah_consul::request::{MAX_BODY_BYTES, TOKEN, Target, read_body};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::host::{Accepted, Host};
use crate::upstream::Repeat;

/// After this time, a heartbeat goes to the cell again, because its token may have been revoked.
const TOKEN_TRUST: Duration = Duration::from_secs(300);
const IDLE_LIMIT: Duration = Duration::from_secs(3_600);

pub(crate) async fn serve(host: Arc<Host>, stream: TcpStream) {
    let service = service_fn(|request| async {
        Ok::<_, Infallible>(answer(&host, request).await.unwrap_or_else(Problem::response).map(Full::new))
    });
    let mut settings = Builder::new();
    settings.timer(TokioTimer::new()).header_read_timeout(IDLE_LIMIT).title_case_headers(true);
    let mut connection = std::pin::pin!(settings.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        _ = &mut connection => return,
        () = host.stopped() => connection.as_mut().graceful_shutdown(),
    }
    let _ = connection.await;
}

async fn answer(host: &Arc<Host>, request: Request<Incoming>) -> Result<Response<Bytes>> {
    let (head, body) = request.into_parts();
    let target = Target::of(&head)?;
    if target.path.starts_with(agent_calls::PREFIX) {
        return Err(denied("act as the agent"));
    }
    let body = read_body(body, MAX_BODY_BYTES, |_| Ok(())).await?;
    let request = Request::builder()
        .method(&head.method)
        .uri(head.uri)
        .header(NODE, host.node.as_bytes())
        .header(FORWARDED, "true")
        .header(VOUCHER, host.token());
    let request =
        request.header(TOKEN, target.token.as_deref().unwrap_or_default()).body(body).map_err(invalid)?;
    if head.method == Method::GET {
        return query(host, &target, request).await;
    }
    if let (Some(beat), Method::PUT) = (Heartbeat::of(&target, request.body())?, head.method) {
        return heartbeat(host, beat, target.token, request).await;
    }
    if target.path == "agent/leave" {
        return leave(host, request).await;
    }
    let is_idempotent =
        ["agent/", "session/renew/", "session/destroy/"].iter().any(|it| target.path.starts_with(it));
    let response =
        host.upstream.send(request, if is_idempotent { Repeat::Always } else { Repeat::IfNotDone }).await?;
    if target.path == "agent/reload" && response.status().is_success() {
        host.reload().await?;
    }
    // The next heartbeat must find out whether its check still exists.
    if target.path.starts_with("agent/") {
        host.accepted.lock().values_mut().for_each(|accepted| accepted.status = None);
    }
    Ok(response)
}

/// The holder of a lock trusts it while its query waits. So that fails before the cell can end the sessions of this node.
async fn query(host: &Host, target: &Target, request: Request<Bytes>) -> Result<Response<Bytes>> {
    let blocks = target.has("index") || target.has("hash");
    let repeat = if blocks { Repeat::Waiting(target.wait()?) } else { Repeat::Always };
    let needs_leader = !target.allows_stale() && !target.path.starts_with("status/");
    let mut is_present = host.is_present.subscribe();
    tokio::select! {
        biased;
        _ = is_present.wait_for(|it| !it), if needs_leader => Err(unavailable("No cluster leader: the agent reaches none")),
        () = host.stopped(), if blocks => Err(unavailable("the agent is stopping")),
        response = host.upstream.send(request, repeat) => response,
    }
}

async fn heartbeat(
    host: &Host,
    Heartbeat { id, status, .. }: Heartbeat,
    token: Option<String>,
    request: Request<Bytes>,
) -> Result<Response<Bytes>> {
    let ids = std::slice::from_ref(&id);
    // Only the cell can tell whether a token is good.
    let last =
        host.accepted.lock().get(&id).filter(|last| last.token == token).map(|last| (last.status, last.at));
    if let Some((last, at)) = last {
        host.keeper.renew(ids).await;
        let is_due = at.elapsed() >= TOKEN_TRUST && *host.is_present.borrow();
        if [last, host.keeper.status(&id)] == [Some(status); 2] && !is_due {
            return Ok(Response::default());
        }
    }
    let response = host.upstream.send(request, Repeat::Always).await;
    let code = response.as_ref().ok().map(Response::status);
    if code == Some(StatusCode::OK) {
        host.accepted.lock().insert(id.clone(), Accepted { token, status: Some(status), at: Instant::now() });
    } else if code.is_some() && last.is_some() {
        host.accepted.lock().remove(&id);
    }
    if code.is_none_or(|code| code == StatusCode::OK) {
        host.keeper.renew(ids).await;
    }
    response
}

async fn leave(host: &Arc<Host>, request: Request<Bytes>) -> Result<Response<Bytes>> {
    let host = Arc::clone(host);
    // A task, so that it is completed even if its caller goes away.
    let leaving = tokio::spawn(async move {
        // The agent would otherwise register its node again.
        host.is_leaving.send_replace(true);
        let response = host.upstream.send(request, Repeat::Always).await;
        match response.as_ref().is_ok_and(|response| response.status().is_success()) {
            true => host.stop.send_replace(true),
            false => host.is_leaving.send_replace(false),
        };
        response
    });
    leaving.await.map_err(unavailable)?
}
