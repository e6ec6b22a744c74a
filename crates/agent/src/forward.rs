//! Serves the programs of the host. Each request goes to a replica with the caller's own token, unless it is a heartbeat that
//! changes nothing, or the ledger answers it during an outage.

use std::sync::Arc;
use std::time::Duration;

use bramah_consul::agent_calls;
use bramah_consul::answer::Answer;
use bramah_consul::changes::Change;
use bramah_consul::problem::{Kind, Result, denied, invalid, unavailable};
use bramah_consul::registrations::Heartbeat;
use bramah_consul::request::{Target, greeting};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::entries::{Owned, Owner};
use crate::host::{Beat, Host, Link};
use crate::ledger::Ledger;
use crate::upstream::Repeat;
use crate::{agreement, membership, metrics, outage};

/// After this time, a heartbeat goes to the cell again, because its token may have been revoked.
const TOKEN_TRUST: Duration = Duration::from_secs(300);
/// If the cell takes longer for a read or a heartbeat, the ledger answers. Load balancers wait little longer for a probe.
const PATIENCE: Duration = Duration::from_secs(1);
const NO_LEADER: &str = "No cluster leader: the agent reaches none";
/// Consul answers these without a token, and start scripts wait for them. So the agent asks with its own rights.
const OPEN_PATHS: [&str; 3] = ["status/leader", "status/peers", "catalog/datacenters"];

pub(crate) async fn answer(host: &Arc<Host>, request: Request<Bytes>) -> Result<Response<Bytes>> {
    let (head, body) = request.into_parts();
    if let Some(greeting) = greeting(&head) {
        return Ok(Answer::text(greeting).response());
    }
    if head.method == Method::GET && head.uri.path() == "/metrics" {
        return Ok(metrics::text(host).response());
    }
    let target = Target::of(&head)?;
    if target.path.starts_with(agent_calls::PREFIX) {
        return Err(denied("act as the agent"));
    }
    let who = match &*target.path {
        path if head.method == Method::GET && OPEN_PATHS.contains(&path) => Owner::Agent,
        _ => Owner::Program { token: target.token.clone() },
    };
    let uri = head.uri.path_and_query().map_or("/", |uri| uri.as_str());
    let request = host.request(&who, head.method.clone(), uri, body)?;
    match (head.method, &host.ledger) {
        (Method::GET, _) if target.path == "agent/metrics" => Ok(metrics::answer(host, &target).response()),
        (Method::GET, Some(ledger)) if outage::covers(&target.path) && host.cell().is_some() => {
            read_own(host, ledger, &who, &target, request).await
        }
        (Method::GET, _) => query(host, &target, request).await,
        (Method::PUT, _) if let Some(beat) = Heartbeat::of(&target, request.body())? => {
            heartbeat(host, beat, &who, request).await
        }
        (Method::PUT | Method::DELETE, _) => {
            let response = write(host, who, &target, request).await;
            // The next heartbeat must find out whether its check still exists.
            if target.path.starts_with("agent/") {
                host.beats.lock().values_mut().for_each(|beat| beat.status = None);
            }
            response
        }
        // The answer to it would announce a body, which HTTP/2 takes for a fault.
        (Method::HEAD, _) => {
            Err(Kind::WrongMethod { allowed: "GET,PUT,DELETE" }.because("method HEAD not allowed"))
        }
        _ => host.upstream.send(request, Repeat::Always).await,
    }
}

async fn write(
    host: &Arc<Host>,
    who: Owner,
    target: &Target,
    request: Request<Bytes>,
) -> Result<Response<Bytes>> {
    let is_put = request.method() == Method::PUT;
    if let Some(ledger) = host.ledger.as_ref().filter(|_| is_put)
        && let Some(value) = Change::of(target, request.body())?
    {
        return agreement::change(host, ledger, Owned { owner: who, value }, request).await;
    }
    let is_reload = is_put && target.path == "agent/reload";
    if is_reload && host.cell().is_some_and(|cell| cell.is_open) {
        return membership::reload(host).await.map(|()| Response::default());
    }
    // A session that began before the join would end with it, if the host has rebooted.
    if host.remembered.lock().is_none() {
        return Err(unavailable(NO_LEADER));
    }
    if target.path == "agent/leave" {
        return membership::leave(host, request).await;
    }
    let is_idempotent =
        ["agent/", "session/renew/", "session/destroy/"].iter().any(|it| target.path.starts_with(it));
    let response =
        host.upstream.send(request, if is_idempotent { Repeat::Always } else { Repeat::IfNotDone }).await?;
    if is_reload && response.status().is_success() {
        membership::reload(host).await?;
    }
    Ok(response)
}

fn blocks(target: &Target) -> bool {
    target.has("index") || target.has("hash")
}

/// The holder of a lock trusts it while its query waits. So that fails before the cell can end the sessions of this node.
async fn query(host: &Host, target: &Target, mut request: Request<Bytes>) -> Result<Response<Bytes>> {
    let repeat = if blocks(target) { Repeat::Waiting(target.wait()?) } else { Repeat::Always };
    let mut needs_leader = !target.allows_stale() && !target.path.starts_with("status/");
    // Consul's cache would answer with what it has.
    if needs_leader && target.has("cached") && !target.has("consistent") && !host.link.borrow().is_present {
        *request.uri_mut() = format!("{}&stale", request.uri()).parse().map_err(invalid)?;
        needs_leader = false;
    }
    tokio::select! {
        biased;
        () = host.until(|link| !link.is_present), if needs_leader => Err(unavailable(NO_LEADER)),
        () = host.stopped(), if blocks(target) => Err(unavailable("the agent is stopping")),
        response = host.upstream.send(request, repeat) => response,
    }
}

/// Reads what is registered on this host.
async fn read_own(
    host: &Host,
    ledger: &Mutex<Ledger>,
    who: &Owner,
    target: &Target,
    request: Request<Bytes>,
) -> Result<Response<Bytes>> {
    let own = || outage::read(host, &ledger.lock(), who, target);
    let impatient = async {
        sleep(PATIENCE).await;
        match own() {
            Ok(answer) if !answer.is_filtered => answer,
            _ => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = host.until(Link::is_cut_off) => {}
        answered = query(host, target, request) => if answered.is_ok() { return answered },
        answer = impatient, if !blocks(target) => return Ok(answer.response()),
    }
    let mut link = host.link.subscribe();
    if blocks(target) && target.text("hash") == own()?.hash.as_deref() {
        // Each change of the ledger shows here, and so does the end of the outage.
        let _ = timeout(target.wait()?, link.changed()).await;
    }
    own().map(Answer::response)
}

async fn heartbeat(
    host: &Host,
    beat: Heartbeat,
    who: &Owner,
    request: Request<Bytes>,
) -> Result<Response<Bytes>> {
    let Some(ledger) = host.ledger.as_ref().filter(|_| host.cell().is_some()) else {
        return pass_on(host, &beat, host.token_of(who), request).await;
    };
    let take = || outage::heartbeat(host, &mut ledger.lock(), who, &beat);
    let impatient = async {
        sleep(PATIENCE).await;
        if take().is_err() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        () = host.until(Link::is_cut_off) => take()?,
        answered = pass_on(host, &beat, host.token_of(who), request) => match answered {
            Ok(response) if !response.status().is_success() || ledger.lock().failures.remove(&beat.id).is_none() => return Ok(response),
            Ok(_) => {}
            Err(problem) => take().map_err(|_| problem)?,
        },
        () = impatient => {}
    }
    host.save().await.map(|()| Response::default())
}

/// Renews a check, and tells the cell if that changes anything.
async fn pass_on(
    host: &Host,
    Heartbeat { id, status, .. }: &Heartbeat,
    token: Option<String>,
    request: Request<Bytes>,
) -> Result<Response<Bytes>> {
    let ids = std::slice::from_ref(id);
    // Only the cell can tell whether a token is good.
    let last =
        host.beats.lock().get(id).filter(|last| last.token == token).map(|last| (last.status, last.at));
    if let Some((last, at)) = last {
        host.keeper.renew(ids).await;
        let is_due = at.elapsed() >= TOKEN_TRUST && host.link.borrow().is_present;
        if [last, host.keeper.status(id)] == [Some(*status); 2] && !is_due {
            return Ok(Response::default());
        }
    }
    // The cell may get this heartbeat even if its answer is not awaited.
    host.beats.lock().entry(id.clone()).and_modify(|last| last.status = None);
    let response = host.upstream.send(request, Repeat::Always).await;
    let code = response.as_ref().ok().map(Response::status);
    if code == Some(StatusCode::OK) {
        host.beats.lock().insert(id.clone(), Beat { token, status: Some(*status), at: Instant::now() });
    } else if code.is_some() && last.is_some() {
        host.beats.lock().remove(id);
    }
    if code.is_none_or(|code| code == StatusCode::OK) {
        host.keeper.renew(ids).await;
    }
    response
}
