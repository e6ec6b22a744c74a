//! One HTTP request, from its head to the beginning of its answer: checks the head, forwards the request, and counts
//! it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use bramah_balance::{Outcome, key_of};
use http::header::HeaderMap;
use http::{Request, Response, StatusCode, Version, request};
use http_body::Body;
use hyper::body::Incoming;
use hyper::ext::ReasonPhrase;
use hyper::upgrade::OnUpgrade;

use super::client::{Client, InFlight};
use super::error_response::ErrorResponse;
use super::forward::{self, Plan};
use super::response_body::{Recipient, RelayedBody, ResponseBody, is_failure_of_grpc};
use super::{routing, tunnel};
use crate::access_log;
use crate::idle_timeout::IdleTimeout;
use crate::message::head::{self, Host, PresentHeaders};
use crate::message::origin::{CLIENT_SUBJECT, Forwarded, Origin};
use crate::router::ActiveRoute;
use crate::settings::{HashBy, UpstreamHttp};
use crate::shared::Permit;
use crate::stage::Stage;
use crate::upstream::directory::source_key;
use crate::upstream::request_body::{BodyLimits, BodyProgress, ReplayableBody, SharedBody};

/// Answers a request. There is no error, because every failure has an answer.
pub(crate) fn handle(
    client: Arc<Client>,
    request: Request<Incoming>,
) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> {
    let framing_error = client.state.begin();
    let mut in_flight = InFlight::new(&client);
    client.worker.counts().requests.fetch_add(1, Relaxed);
    let (mut head, body) = request.into_parts();
    // The future of an `async fn` would hold the request twice, and hyper copies the future.
    async move {
        let present = PresentHeaders::among(&head.headers);
        let grpc = head::is_grpc(&head.headers, present);
        let (version, begun, mut matched) = (head.version, Instant::now(), None);
        in_flight.entry.iter_mut().for_each(|entry| entry.request = Some(access_log::Request::of(&head)));
        let own_answer = 'own: {
            let found = framing_error
                .map_or_else(|| find_route(&client, &mut head, present), |error| Err(error.into()));
            let (route, host) = match found {
                Ok((route, host)) => (&**matched.insert(route), host),
                Err(error) => break 'own Err(error),
            };
            if let Some(entry) = in_flight.entry.as_mut().filter(|_| route.counts.is_some()) {
                entry.route = Some(Arc::clone(&route.written.name));
            }
            if let Some(redirect) = routing::redirect(route, &head, &host).transpose() {
                break 'own redirect;
            }
            let request = Unchecked { head: &mut head, body, host, present, grpc };
            let Checked { body, plan, upgrade } = match check(&client, route, request, &mut in_flight) {
                Ok(checked) => checked,
                Err(error) => break 'own Err(error),
            };
            let progress = body.as_ref().map(Arc::downgrade).unwrap_or_default();
            let mut upstream =
                match forward::forward(&client, &plan, &head, body, begun.into(), &mut in_flight).await {
                    Ok(upstream) => upstream,
                    Err(error) => break 'own Err(error),
                };
            routing::set_affinity(
                route,
                plan.affinity,
                &upstream.1.endpoint,
                client.tls,
                upstream.0.headers_mut(),
            );
            in_flight.answer_begins(upstream.0.status());
            let mut response = if upstream.0.status() == StatusCode::SWITCHING_PROTOCOLS {
                tunnel::begin(&client, upgrade, upstream, in_flight.entry.take(), route.times.stream_idle)
            } else {
                relay(&client, route, upstream, (in_flight, progress), grpc, version)
            };
            finish(&client, Some(route), &mut response, version, begun);
            return Ok(response);
        };
        let mut response = own_answer.unwrap_or_else(|error| {
            if error.close && error.status.is_client_error() {
                client.worker.counts().refused.fetch_add(1, Relaxed);
            }
            error.response(grpc)
        });
        in_flight.answer_begins(response.status());
        in_flight.passed_on(response.body().size_hint().lower() as usize);
        in_flight.answer_ends(true);
        finish(&client, matched.as_deref(), &mut response, version, begun);
        Ok(response)
    }
}

fn find_route(
    client: &Client,
    head: &mut request::Parts,
    present: PresentHeaders,
) -> Result<(Arc<ActiveRoute>, Host), ErrorResponse> {
    let host =
        head::check(head, present, client.worker.shared.settings.limits.body_bytes, &mut client.host.lock())?;
    Ok((routing::route(&client.router, head, &host)?, host))
}

/// The last step for every answer to a request of this version.
fn finish(
    client: &Client,
    route: Option<&ActiveRoute>,
    response: &mut Response<ResponseBody>,
    version: Version,
    begun: Instant,
) {
    if let Some(ActiveRoute { written, counts: Some(counts), .. }) = route {
        routing::set_headers(&written.response_headers, response.headers_mut());
        counts.answered(response.status(), begun.elapsed());
    }
    client.state.interim.end();
    if version == Version::HTTP_10 && response.headers().contains_key(http::header::CONNECTION) {
        // The header ends the connection. To an HTTP/1.1 answer, hyper would add `keep-alive` if the client asked for
        // it.
        *response.version_mut() = Version::HTTP_10;
    }
    client.worker.counts().answered(response.status());
}

/// A request that has a route.
struct Unchecked<'a> {
    head: &'a mut request::Parts,
    body: Incoming,
    host: Host,
    present: PresentHeaders,
    grpc: bool,
}

/// A request that may be forwarded.
struct Checked<'a> {
    body: Option<SharedBody>,
    plan: Plan<'a>,
    /// The client's connection as bytes, if both sides change to another protocol.
    upgrade: Option<OnUpgrade>,
}

/// Checks a request, and turns its head into what an instance gets.
fn check<'a>(
    client: &'a Client,
    route: &'a ActiveRoute,
    Unchecked { head, body, mut host, present, grpc }: Unchecked<'_>,
    in_flight: &mut InFlight,
) -> Result<Checked<'a>, ErrorResponse> {
    let shared = &client.worker.shared;
    let limits = &shared.settings.limits;
    let Some(permit) = Permit::take(shared, |shared| &shared.requests, limits.requests) else {
        client.worker.counts().over_limit.fetch_add(1, Relaxed);
        let why = "this proxy has reached its limit of concurrent requests; try again later";
        return Err(ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why).retry_later());
    };
    in_flight.hold(permit);
    let (protocol, expects) = (head::upgrade(head, present), head::expects_continue(head, present));
    let origin =
        Origin { client: &client.address_text, tls: client.tls, trusted: shared.settings.trust_forwarded };
    let mut forwarded = head::prepare(head, present, &host, origin);
    if let Some(subject) = &client.subject {
        head.headers.insert(CLIENT_SUBJECT, subject.clone());
    }
    routing::set_request_headers(route, &mut head.headers, &mut forwarded, &mut host);
    let plan = plan(client, route, head, grpc, protocol.is_some(), forwarded);
    // hyper adds one to each request that mentions an upgrade.
    let upgrade = head.extensions.remove().filter(|_| plan.upgrades);
    head.extensions.clear();
    if plan.http2 {
        head::for_http2(head, &plan.forwarded, &host, shared.tls.is_for_instances());
    } else {
        head::for_http1(head, present, &host);
    }
    let limits = BodyLimits {
        // A gRPC stream may last for days, and its server limits each message.
        longest: if grpc { u64::MAX } else { limits.body_bytes },
        kept: shared.settings.retries.kept_body,
        idle: route.times.stream_idle,
    };
    let body = ReplayableBody::of(body, limits);
    if let Some(protocol) = protocol {
        head.headers.insert(http::header::CONNECTION, http::HeaderValue::from_static("upgrade"));
        head.headers.insert(http::header::UPGRADE, protocol);
    }
    // The instance answers `Expect`, so that it can refuse a body unsent. HTTP/2 sends the body at once.
    if expects && body.is_some() && !plan.http2 {
        head.headers.insert(http::header::EXPECT, http::HeaderValue::from_static("100-continue"));
    }
    if !plan.http2 && body.is_some() && !head.headers.contains_key(http::header::CONTENT_LENGTH) {
        // Without a length, only chunks can mark the end of the body.
        head.headers.insert(http::header::TRANSFER_ENCODING, http::HeaderValue::from_static("chunked"));
    }
    Ok(Checked { body, plan, upgrade })
}

fn plan<'a>(
    client: &'a Client,
    route: &'a ActiveRoute,
    head: &request::Parts,
    grpc: bool,
    upgrades: bool,
    forwarded: Forwarded,
) -> Plan<'a> {
    let settings = &client.worker.shared.settings;
    let stated = if grpc { head::grpc_timeout(&head.headers) } else { None };
    let usual = if grpc { route.times.stream_idle } else { route.times.request };
    // A route's own timeout also bounds what a call states.
    let stated = stated.into_iter().chain(route.written.timeout).min();
    Plan {
        http2: !upgrades && (grpc || settings.upstream_http == UpstreamHttp::Http2),
        upgrades,
        idempotent: head::is_idempotent(&head.method),
        route,
        affinity: routing::affinity(route, &head.headers),
        key: hash_key(client, route, &head.headers, &forwarded),
        limit: stated.unwrap_or(usual),
        interim: (head.version == Version::HTTP_11).then_some(&client.state.interim),
        forwarded,
    }
}

/// The hash key of the request, for policies that hash.
fn hash_key(client: &Client, route: &ActiveRoute, headers: &HeaderMap, forwarded: &Forwarded) -> Option<u64> {
    match route.hash_by.as_ref()? {
        HashBy::Header(name) => {
            let forwarded = forwarded.headers().into_iter().find(|(known, _)| known == name);
            let value = forwarded.map(|(_, value)| value).or_else(|| headers.get(name));
            value.map(|value| key_of(value.as_bytes()))
        }
        HashBy::Cookie(name) => head::cookie(headers, name).map(key_of),
        HashBy::Source => Some(source_key(client.address)),
    }
}

/// Turns an instance's answer into what the client gets.
fn relay(
    client: &Client,
    route: &ActiveRoute,
    (response, mut active_call): forward::UpstreamResponse,
    (in_flight, request): (InFlight, BodyProgress),
    grpc: bool,
    version: Version,
) -> Response<ResponseBody> {
    active_call.answered();
    client.state.allow_stall(route.times.stream_idle);
    let shared = &client.worker.shared;
    let (mut head, body) = response.into_parts();
    head::remove_hop_by_hop(&mut head.headers);
    let reason = head.extensions.remove::<ReasonPhrase>();
    head.extensions.clear();
    if head.status.canonical_reason().is_none() {
        // A status without a standard name keeps the name that the instance gave it, if any.
        head.extensions.insert(reason.unwrap_or(ReasonPhrase::from_static(b"")));
    }
    let failed = is_failure(head.status) || grpc && is_failure_of_grpc(&head.headers);
    head.version = if version == Version::HTTP_2 { Version::HTTP_2 } else { Version::HTTP_11 };
    // For an HTTP/1.0 client, only the end of the connection can mark the end of an answer without a length.
    let ends_by_closing = version == Version::HTTP_10 && body.size_hint().exact().is_none();
    if ends_by_closing || version < Version::HTTP_2 && shared.stage() >= Stage::Draining {
        head.headers.insert(http::header::CONNECTION, http::HeaderValue::from_static("close"));
    }
    let relayed = RelayedBody {
        body,
        call: Some(active_call),
        idle: IdleTimeout::new(route.times.stream_idle),
        request,
        outcome: if failed { Outcome::Failure } else { Outcome::Success },
        grpc,
        in_flight,
        recipient: Recipient::new(version, &client.state),
    };
    Response::from_parts(head, ResponseBody::Relayed(Box::new(relayed)))
}

/// Whether a status counts as a failure of the instance: any 5xx except the one for an unknown method.
fn is_failure(status: StatusCode) -> bool {
    status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED
}
