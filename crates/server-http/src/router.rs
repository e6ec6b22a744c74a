//! Takes an HTTP request through the checks to its handler.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::Principal;
use bramah_server_front::connection::Connection;
use bramah_server_front::etcd::flow;
use bramah_server_front::expected_cell;
use bramah_server_front::identity::authenticator::{Identity, http_token};
use bramah_server_front::protocol::{Flow, Protocol, is_grpc};
use bramah_server_front::reports::metrics::RequestKind;
use bramah_server_front::translate::THROUGH_MOUNT;
use bramah_wire::limits::MAX_DEADLINE;
use bramah_wire::v1::failure::Code;
use futures_util::future::BoxFuture;
use http::header::{ALLOW, CONNECTION};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, Version};
use http_body::Body as _;
use tonic::body::Body;

use crate::api::ROUTES;
use crate::call::{Arrival, Call};
use crate::context::Context;
use crate::headers::{CALL, IF_MATCH, IF_NONE_MATCH, SEQUENCER, TIMEOUT, number};
use crate::pacing::Turn;
use crate::problem::{Problem, Result, no_memory};
use crate::response::{JSON, Response, respond, with_header};
use crate::route::{Route, decode_path};
use crate::{body, dashboard, etcd_gateway, health, openapi, redirect};

/// Answers every request that is not a call of gRPC.
pub struct Router(Arc<Context>);

impl Router {
    /// Creates the router of a replica.
    pub fn new(context: Context) -> Router {
        Router(Arc::new(context))
    }
}

impl Protocol for Router {
    fn recognise(&self, head: &Parts) -> Option<Flow> {
        (!is_grpc(head))
            .then(|| bramah_etcd::Method::in_gateway(head.uri.path()).map(flow).unwrap_or_default())
    }

    fn serve(&self, request: http::Request<Body>, connection: Connection) -> BoxFuture<'static, Response> {
        let (mut head, body) = request.into_parts();
        head.extensions.insert(connection);
        let context = Arc::clone(&self.0);
        let head = Arc::new(head);
        Box::pin(async move { serve(&context, &head, body).await })
    }

    fn no_memory(&self, was_done: bool) -> Response {
        no_memory(was_done)
    }
}

/// What a request is for.
enum Target<'a> {
    Api(&'static Route, &'a str),
    Etcd(bramah_etcd::Method),
    EtcdVersion,
    EtcdHealth,
    Dashboard(dashboard::Asset),
    OpenApi,
    Metrics,
    /// With the name of the only check that is asked for.
    Live(Option<&'a str>),
    Ready(Option<&'a str>),
}

impl Target<'_> {
    fn find<'a>(method: &Method, path: &'a str) -> Option<Target<'a>> {
        // The HTTP server removes the body of the answer to HEAD.
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let mut routes = ROUTES.iter().filter(|route| route.method == method);
        routes.find_map(|route| Some(Target::Api(route, route.matches(path)?))).or_else(|| match path {
            _ if method == Method::POST => bramah_etcd::Method::in_gateway(path).map(Target::Etcd),
            _ if method != Method::GET => None,
            "/version" => Some(Target::EtcdVersion),
            "/health" => Some(Target::EtcdHealth),
            "/openapi.json" => Some(Target::OpenApi),
            "/metrics" => Some(Target::Metrics),
            "/livez" => Some(Target::Live(None)),
            "/readyz" => Some(Target::Ready(None)),
            _ if let Some(check) = path.strip_prefix("/livez/") => Some(Target::Live(Some(check))),
            _ if let Some(check) = path.strip_prefix("/readyz/") => Some(Target::Ready(Some(check))),
            _ => dashboard::find(path).map(Target::Dashboard),
        })
    }
}

async fn serve(context: &Arc<Context>, head: &Arc<Parts>, mut body: Body) -> Response {
    let mut response = answer(context, head, &mut body).await.unwrap_or_else(Problem::into_response);
    if !response.status().is_success() {
        body::discard(&head.headers, body).await;
    }
    // Over HTTP/2, the server would send it.
    if head.method == Method::HEAD && head.version == Version::HTTP_2 {
        *response.body_mut() = Body::empty();
    }
    if context.needs_connection(head) {
        response = with_header(response, CONNECTION, "close");
    }
    context.browsers.share_with_members(&head.headers, response)
}

async fn answer(context: &Arc<Context>, head: &Arc<Parts>, body: &mut Body) -> Result<Response> {
    let front = &context.front;
    let everybody = Principal::anonymous();
    let response = match Target::find(&head.method, head.uri.path()) {
        Some(Target::Api(route, path)) => return call(context, head, route, path, body).await,
        Some(Target::Etcd(method)) => return call_etcd(context, head, method, body).await,
        Some(Target::EtcdVersion) => etcd_gateway::version(),
        // Monitoring needs no token and is never delayed.
        Some(Target::Metrics | Target::Live(_) | Target::Ready(_) | Target::EtcdHealth)
            if !front.cell.read(|state| state.permissions(&everybody).may_monitor()) =>
        {
            return Err(Problem::new(
                Code::PermissionDenied,
                "the cell's access rules do not allow you to monitor this replica",
            ));
        }
        Some(Target::Metrics) => {
            if front.authenticator.requires_identity() {
                front
                    .authenticator
                    .identify_monitor(token(context, head)?, &Connection::of(&head.extensions).certified)?;
            }
            return Ok(context.metrics.serve(front, &*context.etcd).await);
        }
        Some(Target::Live(only)) => return Ok(health::live(front, head, only)),
        Some(Target::Ready(only)) => return Ok(health::ready(front, head, only).await),
        Some(Target::EtcdHealth) => return Ok(etcd_gateway::health(front, &*context.etcd, head).await),
        Some(Target::OpenApi) => respond(StatusCode::OK, JSON, openapi::DOCUMENT.as_str()),
        Some(Target::Dashboard(asset)) => dashboard::serve(&context.browsers, asset),
        None => no_target(head.uri.path()),
    };
    Ok(charged(response, &admit(context, head, everybody, false).await?))
}

async fn call(
    context: &Arc<Context>,
    head: &Arc<Parts>,
    route: &Route,
    path: &str,
    body: &mut Body,
) -> Result<Response> {
    let front = &context.front;
    let identity = identify(context, head);
    let arrival = Arrival::now(&front.cell, &head.headers);
    let principal =
        identity.as_ref().map_or_else(|_| Principal::anonymous(), |identity| identity.principal.clone());
    let kind = match route.method {
        _ if route.is_urgent => RequestKind::KeepAlive,
        Method::GET => RequestKind::Read,
        _ => RequestKind::Write,
    };
    front.count_calls(&principal, Connection::of(&head.extensions).remote, "http", kind, 1);
    let turn = admit(context, head, principal, route.is_urgent).await?;
    // This comes first, because another cell would also refuse the token.
    expected_cell::check(&head.headers, front.cell.name())
        .map_err(|refusal| Problem::new(Code::Unavailable, refusal.message()))?;
    let identity = match identity {
        // Signing out tells nothing.
        Err(_)
            if route.is_public
                && (route.method != Method::GET || !front.authenticator.requires_identity()) =>
        {
            Identity::anonymous()
        }
        identity => identity?,
    };
    if !route.is_urgent {
        front.admission.rates.wait(&identity.principal, None).await?;
    }
    if route.method != Method::GET {
        context.browsers.permit_change(head, identity.has_token() || route.is_public)?;
        refuse_unsupported_conditions(route, &head.headers)?;
    }
    let timeout = TIMEOUT.read(&head.headers, number)?.filter(|milliseconds| *milliseconds > 0);
    let caller = identity.principal.clone();
    let call = Call {
        context: Arc::clone(context),
        head: Arc::clone(head),
        identity,
        route: route.name,
        path: decode_path(path)?,
        timeout: timeout.map_or(route.timeout, Duration::from_millis).min(MAX_DEADLINE),
        arrival,
    };
    let mut memory = Connection::of(&head.extensions).memory.empty_charge();
    let body = body::read(&head.headers, body, route.max_body_bytes, &mut memory).await?;
    turn.charge(body.len() as u64);
    let response = match call.arrival.has_other_cells || call.path.starts_with(THROUGH_MOUNT) {
        true => Box::pin(redirect::or_handle(route, call, body)).await,
        false => (route.handler)(call, body)?.await,
    };
    Ok(charged(response.inspect_err(|problem| front.note_failure(&caller, problem.failure()))?, &turn))
}

/// etcd's gateway has only POST, so every call counts as a change.
async fn call_etcd(
    context: &Context,
    head: &Parts,
    method: bramah_etcd::Method,
    body: &mut Body,
) -> Result<Response> {
    let is_urgent = method == bramah_etcd::Method::LeaseKeepAlive;
    let turn = admit(context, head, Principal::anonymous(), is_urgent).await?;
    context.browsers.permit_change(head, false)?;
    // Boxed, so that the future of all other requests stays small.
    Ok(charged(
        Box::pin(etcd_gateway::call(&context.front, &*context.etcd, method, head, body, &turn)).await?,
        &turn,
    ))
}

/// Counts a response towards the share of its client.
fn charged(response: Response, turn: &Turn<'_>) -> Response {
    turn.charge(response.body().size_hint().lower());
    response
}

fn token<'a>(context: &Context, head: &'a Parts) -> Result<Option<&'a str>> {
    Ok(http_token(&head.headers)?.or_else(|| context.browsers.token(&head.headers)))
}

fn identify(context: &Context, head: &Parts) -> Result<Identity> {
    let token = token(context, head)?;
    Ok(context.front.authenticator.identify(token, &Connection::of(&head.extensions).certified)?)
}

/// Waits until it is the turn of this request.
async fn admit<'a>(
    context: &'a Context,
    head: &Parts,
    principal: Principal,
    is_urgent: bool,
) -> Result<Turn<'a>> {
    let observer = &context.front.observer;
    let remote = Connection::of(&head.extensions).remote;
    observer.note_request(Some(remote));
    let pacing = if is_urgent { &context.urgent_pacing } else { &context.pacing };
    let turn = pacing.admit((remote.ip(), principal), observer.last_grpc_call())?;
    if !turn.delay.is_zero() {
        tokio::time::sleep(turn.delay).await;
    }
    Ok(turn)
}

/// A caller that sends one of these relies on it, so it must not be ignored.
fn refuse_unsupported_conditions(route: &Route, headers: &HeaderMap) -> Result<()> {
    for name in [IF_MATCH.name, IF_NONE_MATCH.name, CALL.name, SEQUENCER.name, "Content-Range"] {
        if route.headers.iter().all(|header| header.name != name) && headers.contains_key(name) {
            return Err(Problem::invalid(format!(
                "`{} {}` does not support the header `{name}`",
                route.method, route.template
            )));
        }
    }
    Ok(())
}

fn no_target(path: &str) -> Response {
    let all = [Method::GET, Method::HEAD, Method::PUT, Method::POST, Method::DELETE];
    let allowed = all.iter().filter(|method| Target::find(method, path).is_some());
    let allowed = allowed.map(Method::as_str).collect::<Vec<_>>().join(", ");
    if allowed.is_empty() {
        let why = "there is no such route; besides gRPC, this port serves /metrics, /livez, /readyz, the dashboard at /, \
                   and the API that /openapi.json describes, such as /v1/files/PATH";
        return Problem::invalid(why).with_status(StatusCode::NOT_FOUND).into_response();
    }
    let problem = Problem::invalid(format!("this path supports only {allowed}"));
    with_header(problem.with_status(StatusCode::METHOD_NOT_ALLOWED).into_response(), ALLOW, &allowed)
}
