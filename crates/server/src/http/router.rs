//! Takes an HTTP request through the checks to its handler.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use bramah_machine::Principal;
use bramah_wire::limits::{DEFAULT_DEADLINE, MAX_DEADLINE};
use bramah_wire::transport::Caller;
use bramah_wire::v1::failure::Code;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{ALLOW, CONNECTION, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Version};
use http_body::Body as _;
use http_body_util::BodyExt;
use tonic::Status;
use tonic::body::Body;
use tower::{BoxError, Service};

use super::api::ROUTES;
use super::call::Call;
use super::context::Context;
use super::headers::{CALL, IF_MATCH, IF_NONE_MATCH, TIMEOUT, number};
use super::pacing::Admission;
use super::problem::{Problem, Result};
use super::response::{JSON, Response, respond, with_header};
use super::route::{Route, decode_path};
use super::{body, dashboard, etcd_gateway, health, openapi};
use crate::front::authenticator::{Identity, bearer_token};

/// Answers all requests that are not for a gRPC service of this replica.
#[derive(Clone)]
pub(crate) struct Router(Arc<Context>);

impl Router {
    pub(crate) fn new(context: Context) -> Router {
        Router(Arc::new(context))
    }
}

impl<B> Service<http::Request<B>> for Router
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, std::result::Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut TaskContext<'_>) -> Poll<std::result::Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let (head, body) = request.into_parts();
        let (context, head, body) = (Arc::clone(&self.0), Arc::new(head), Body::new(body));
        Box::pin(async move { Ok(serve(&context, &head, body).await) })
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
    Live,
    Ready,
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
            "/livez" => Some(Target::Live),
            "/readyz" => Some(Target::Ready),
            _ => dashboard::find(path).map(Target::Dashboard),
        })
    }
}

async fn serve(context: &Arc<Context>, head: &Arc<Parts>, mut body: Body) -> Response {
    if is_grpc(head.version, &head.headers) {
        let why = format!("this version of the replica does not know the method {}", head.uri.path());
        return Status::unimplemented(why).into_http();
    }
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
    let (front, everybody) = (&context.front, Principal::anonymous());
    let response = match Target::find(&head.method, head.uri.path()) {
        Some(Target::Api(route, path)) => return call(context, head, route, path, body).await,
        Some(Target::Etcd(method)) => return call_etcd(context, head, method, body).await,
        Some(Target::EtcdVersion) => etcd_gateway::version(),
        // Monitoring needs no token and is never delayed.
        Some(Target::Metrics | Target::Live | Target::Ready | Target::EtcdHealth)
            if !front.cell.read(|state| state.permissions(&everybody).may_monitor()) =>
        {
            return Err(Problem::new(
                Code::PermissionDenied,
                "the rules of the cell do not allow you to monitor this replica",
            ));
        }
        Some(Target::Metrics) => return Ok(context.metrics.serve(front, context.etcd.watch_count()).await),
        Some(Target::Live) => return Ok(health::live(front, head)),
        Some(Target::Ready) => return Ok(health::ready(front, head).await),
        Some(Target::EtcdHealth) => return Ok(etcd_gateway::health(&context.etcd, head).await),
        Some(Target::OpenApi) => respond(StatusCode::OK, JSON, openapi::DOCUMENT.as_str()),
        Some(Target::Dashboard(asset)) => dashboard::serve(&context.browsers, asset),
        None => no_target(head.uri.path()),
    };
    Ok(charged(response, head, admit(context, head, everybody, false).await?))
}

async fn call(
    context: &Arc<Context>,
    head: &Arc<Parts>,
    route: &Route,
    path: &str,
    body: &mut Body,
) -> Result<Response> {
    let identity = identify(context, head);
    let principal =
        identity.as_ref().map_or_else(|_| Principal::anonymous(), |identity| identity.principal.clone());
    let admission = admit(context, head, principal, route.is_urgent).await?;
    let identity = match identity {
        Err(_) if route.is_public => Identity::without_token(Principal::anonymous()),
        identity => identity?,
    };
    if route.method != Method::GET {
        context.browsers.permit_change(head, identity.has_token() || route.is_public)?;
        refuse_unsupported_conditions(route, &head.headers)?;
    }
    let timeout = TIMEOUT.read(&head.headers, number)?.filter(|milliseconds| *milliseconds > 0);
    let call = Call {
        context: Arc::clone(context),
        head: Arc::clone(head),
        identity,
        route: route.name,
        path: decode_path(path)?,
        timeout: timeout.map_or(DEFAULT_DEADLINE, Duration::from_millis).min(MAX_DEADLINE),
        _admission: Arc::clone(&admission),
    };
    let body = context.bodies.read(&head.headers, body, route.max_body_bytes).await?;
    admission.charge(body.len() as u64);
    let response = (route.handler)(call, body)?.await?;
    Ok(charged(response, head, admission))
}

/// etcd's gateway has only POST, so every call counts as a change.
async fn call_etcd(
    context: &Context,
    head: &Parts,
    method: bramah_etcd::Method,
    body: &mut Body,
) -> Result<Response> {
    let is_urgent = method == bramah_etcd::Method::LeaseKeepAlive;
    let admission = admit(context, head, Principal::anonymous(), is_urgent).await?;
    context.browsers.permit_change(head, false)?;
    let body = context.bodies.read(&head.headers, body, etcd_gateway::MAX_BODY_BYTES).await?;
    admission.charge(body.len() as u64);
    // Boxed, so that the future of all other requests stays small.
    let response = Box::pin(etcd_gateway::call(&context.etcd, method, head, body)).await;
    Ok(charged(response, head, admission))
}

/// Counts a response towards the share of its client. HTTP/2 buffers any number of responses that the client does not
/// read, so there the request stays open until its bytes are sent.
fn charged(response: Response, head: &Parts, admission: Arc<Admission>) -> Response {
    admission.charge(response.body().size_hint().lower());
    if head.version != Version::HTTP_2 {
        return response;
    }
    response.map(|body| {
        Body::new(body.map_frame(move |frame| frame.map_data(|data| admission.open_until_sent(data))))
    })
}

fn identify(context: &Context, head: &Parts) -> Result<Identity> {
    let token = bearer_token(&head.headers)?.or_else(|| context.browsers.token(&head.headers));
    Ok(context.front.authenticator.identify_by(token, head.extensions.get())?)
}

/// Waits until it is the turn of this request.
async fn admit(
    context: &Context,
    head: &Parts,
    principal: Principal,
    is_urgent: bool,
) -> Result<Arc<Admission>> {
    let (observer, connection) =
        (&context.front.observer, head.extensions.get::<Caller>().map(|caller| caller.remote));
    observer.note_request(connection);
    let address = connection.map(|connection| connection.ip());
    let pacing = if is_urgent { &context.urgent_pacing } else { &context.pacing };
    let admission = pacing.admit((address, principal), observer.last_grpc_call())?;
    if !admission.delay.is_zero() {
        tokio::time::sleep(admission.delay).await;
    }
    Ok(Arc::new(admission))
}

/// A caller that sends one of these relies on it, so it must not be ignored.
fn refuse_unsupported_conditions(route: &Route, headers: &HeaderMap) -> Result<()> {
    for name in [IF_MATCH.name, IF_NONE_MATCH.name, CALL.name, "Content-Range"] {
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

/// Whether a request with this head is a call of gRPC, which needs HTTP/2.
pub(crate) fn is_grpc(version: Version, headers: &HeaderMap) -> bool {
    let media_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    version == Version::HTTP_2
        && media_type.is_some_and(|media_type| media_type.starts_with(b"application/grpc"))
}
