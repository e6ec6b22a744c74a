//! One HTTP request, from its head to the beginning of its answer: checks the head, forwards the request, and counts
//! it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use bramah_balance::{Outcome, key_of};
use bytes::Bytes;
use http::header::HeaderMap;
use http::{Method, Request, Response, StatusCode, Version, request};
use http_body::Body;
use hyper::body::Incoming;
use hyper::ext::ReasonPhrase;
use hyper::upgrade::OnUpgrade;

use super::admission::{self, Verdict};
use super::caller::Caller;
use super::client::{Client, InFlight};
use super::error_response::{ErrorResponse, text_response};
use super::forward::{self, Plan};
use super::response_body::{Recipient, RelayedBody, ResponseBody, is_failure_of_grpc};
use super::{affinity, compression, routing, tunnel};
use crate::access_log;
use crate::message::head::{self, Host, PresentHeaders};
use crate::message::header;
use crate::message::origin::{CLIENT_SUBJECT, Forwarded};
use crate::routing::active_route::ActiveRoute;
use crate::settings::{HashBy, UpstreamHttp};
use crate::shared::Permit;
use crate::stage::Stage;
use crate::store::Store;
use crate::time::idle_timeout::IdleTimeout;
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
    if head.extensions.get::<OnUpgrade>().is_some() {
        // When hyper ends, it would give the connection to this upgrade, even if that was declined.
        client.state.set_can_rest(false);
    }
    if !body.is_end_stream() {
        // hyper may hold a part of the body even after the answer.
        client.state.set_rests_at_once(false);
    } else if head.headers.get(http::header::CONNECTION).is_some_and(|value| header::contains(value, "close"))
    {
        client.state.note_last_request();
    }
    // The future of an `async fn` would hold the request twice, and hyper copies the future.
    async move {
        let present = PresentHeaders::among(&head.headers);
        let grpc = head::is_grpc(&head.headers, present);
        let version = head.version;
        let begun = Instant::now();
        in_flight
            .entry
            .iter_mut()
            .for_each(|entry| entry.request = Some(access_log::Request::of(&head, client.tls)));
        let mut matched = None;
        let mut caller = None;
        let mut accepts_gzip = false;
        let own_answer = 'own: {
            let checked = || Ok(head::check(&head, &mut client.host.lock())?);
            let host = match framing_error.map_or_else(checked, |error| Err(ErrorResponse::from(error))) {
                Ok(host) => host,
                Err(error) => break 'own Err(error),
            };
            if let Some((store, token)) = challenge(&client, &head)
                && let Some(answer) = Box::pin(store.answer(&host.name().to_ascii_lowercase(), token)).await
            {
                break 'own Ok(text_response(StatusCode::OK, answer));
            }
            let (route, rest) =
                match client.router.find(&head.method, host.name(), head.uri.path(), &head.headers) {
                    Ok((route, rest)) => (&**matched.insert(route), rest.len()),
                    Err(miss) => break 'own Err(miss.into()),
                };
            let caller = &*caller.insert(Caller::of(&client, route, &host, &mut head.headers));
            if let Some(entry) = &mut in_flight.entry {
                entry.route = route.counts.is_some().then(|| Arc::clone(&route.written.name));
                (entry.client, entry.request_id) =
                    (Some(caller.address.to_canonical()), caller.request_id().cloned());
            }
            let longest = route.written.max_body.unwrap_or(client.worker.shared.settings.limits.body_bytes);
            if let Err(error) = head::check_length(&head, present, longest) {
                break 'own Err(error.into());
            }
            if let Some(port) =
                client.worker.shared.https_port.filter(|_| !caller.is_secure && !route.written.allow_http)
            {
                break 'own routing::to_https(port, &head, &host);
            }
            if let Err(error) = take_permit(&client, &mut in_flight) {
                break 'own Err(error);
            }
            accepts_gzip = route.written.compress && compression::is_accepted(&head);
            let mut vouched = None;
            let mut cookies = Vec::new();
            if route.is_guarded() {
                match Box::pin(admission::admit(&client, route, (&head, &host, caller), &mut in_flight)).await
                {
                    Ok(Verdict::Admitted(headers, set)) => {
                        (vouched, cookies) = (Some(Box::new(headers)), set)
                    }
                    Ok(Verdict::Refused(answer)) => {
                        in_flight.failed("the service of forward_auth has refused it");
                        let response =
                            relay(&client, route, *answer, (in_flight, BodyProgress::new()), grpc, version);
                        let response = for_method(&head.method, response);
                        return Ok(finish(
                            &client,
                            Some((route, caller)),
                            response,
                            (version, accepts_gzip),
                            begun,
                        ));
                    }
                    Err(error) => break 'own Err(error),
                }
            }
            if let Some(answer) = routing::rewrite_path(route, &mut head, rest)
                .map_or_else(|error| Some(Err(error)), |()| routing::own_answer(route, &head, &host))
            {
                break 'own answer;
            }
            let asked_host = route.written.strip_prefix.then(|| Box::new(host.clone()));
            let request = Admitted { head: &mut head, body, host, present, grpc, vouched };
            let Prepared { body, plan, upgrade } = prepare(&client, route, caller, request);
            let progress = body.as_ref().map(Arc::downgrade).unwrap_or_default();
            let mut upstream =
                match forward::forward(&client, &plan, &head, body, begun.into(), &mut in_flight).await {
                    Ok(upstream) => upstream,
                    Err(error) => break 'own Err(error),
                };
            affinity::remember(
                route,
                &plan.affinity,
                upstream.1.endpoint.token,
                client.tls,
                upstream.0.headers_mut(),
            );
            for cookie in cookies {
                upstream.0.headers_mut().append(http::header::SET_COOKIE, cookie);
            }
            if let Some(host) = asked_host {
                routing::rewrite_location(&client.router, route, &host, upstream.0.headers_mut());
            }
            let response = if upstream.0.status() == StatusCode::SWITCHING_PROTOCOLS {
                in_flight.answer_begins(StatusCode::SWITCHING_PROTOCOLS);
                tunnel::begin(&client, upgrade, upstream, in_flight.entry.take(), route.times.stream_idle)
            } else {
                let mut response = relay(&client, route, upstream, (in_flight, progress), grpc, version);
                mark_event_stream(&client, &head.method, &mut response);
                response
            };
            return Ok(finish(&client, Some((route, caller)), response, (version, accepts_gzip), begun));
        };
        let response = own_answer.unwrap_or_else(|error| {
            in_flight.failed(error.cause.as_deref().unwrap_or(&error.reason));
            error_response(&client, matched.as_deref(), error, grpc)
        });
        let response = for_method(&head.method, response);
        in_flight.answer_begins(response.status());
        in_flight.passed_on(response.body().size_hint().lower() as usize);
        in_flight.answer_ends(true);
        Ok(finish(&client, matched.as_deref().zip(caller.as_ref()), response, (version, accepts_gzip), begun))
    }
}

/// Lets an event stream end when the proxy stops, since its client reconnects. The stream that answers a POST cannot be resumed,
/// and ends by itself.
fn mark_event_stream(client: &Client, method: &Method, response: &mut Response<ResponseBody>) {
    let is_events = |kind: &http::HeaderValue| kind.as_bytes().starts_with(b"text/event-stream");
    if response.body().size_hint().exact().is_none()
        && method == Method::GET
        && response.headers().get(http::header::CONTENT_TYPE).is_some_and(is_events)
        && let ResponseBody::Relayed(relayed) = response.body_mut()
    {
        relayed.early_end = Some(Box::pin(client.worker.shared.streams_end.clone().cancelled_owned()));
    }
}

/// The token, if the request is for a challenge of ACME. It comes before the routes, so that none can hide it.
fn challenge<'a>(client: &'a Client, head: &'a request::Parts) -> Option<(&'a Store, &'a str)> {
    let store = client.worker.shared.store.as_deref()?;
    Some((store, head.uri.path().strip_prefix("/.well-known/acme-challenge/")?))
}

fn take_permit(client: &Client, in_flight: &mut InFlight) -> Result<(), ErrorResponse> {
    let shared = &client.worker.shared;
    let Some(permit) = Permit::take(shared, |shared| &shared.requests, shared.settings.limits.requests)
    else {
        client.worker.counts().over_limit.fetch_add(1, Relaxed);
        let why = "this proxy has reached its limit of concurrent requests; try again later";
        return Err(ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why).retry_later());
    };
    in_flight.hold(permit);
    Ok(())
}

fn error_response(
    client: &Client,
    route: Option<&ActiveRoute>,
    error: ErrorResponse,
    grpc: bool,
) -> Response<ResponseBody> {
    if error.close && error.status.is_client_error() {
        client.worker.counts().refused.fetch_add(1, Relaxed);
    }
    error.response(
        grpc,
        &route.map_or_else(|| client.router.error_pages(), |route| Arc::clone(&route.written.error_pages)),
    )
}

/// Leaves out the body for HEAD, which hyper does only in HTTP/1.
fn for_method(method: &Method, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
    if method == Method::HEAD && !response.body().is_end_stream() {
        let body = std::mem::replace(response.body_mut(), ResponseBody::Text(Bytes::new()));
        let length = body.size_hint().exact().map(|bytes| (http::header::CONTENT_LENGTH, bytes.into()));
        response.headers_mut().extend(length);
    }
    response
}

/// The last step for every answer to a request of this version.
fn finish(
    client: &Client,
    route: Option<(&ActiveRoute, &Caller<'_>)>,
    mut response: Response<ResponseBody>,
    (version, accepts_gzip): (Version, bool),
    begun: Instant,
) -> Response<ResponseBody> {
    if let Some((ActiveRoute { written, counts: Some(counts), .. }, caller)) = route {
        routing::set_headers(&written.response_headers, caller, response.headers_mut());
        counts.answered(response.status(), begun.elapsed());
        if written.compress {
            response = compression::apply(response, accepts_gzip);
        }
    }
    client.state.interim.end();
    if version == Version::HTTP_10 && response.headers().contains_key(http::header::CONNECTION) {
        // The header ends the connection. To an HTTP/1.1 answer, hyper would add `keep-alive` if the client asked for
        // it.
        *response.version_mut() = Version::HTTP_10;
    }
    client.worker.counts().answered(response.status());
    response
}

/// A request that may use its route.
struct Admitted<'a> {
    head: &'a mut request::Parts,
    body: Incoming,
    host: Host,
    present: PresentHeaders,
    grpc: bool,
    /// The headers that say who the client is, if the route is guarded.
    vouched: Option<Box<HeaderMap>>,
}

/// A request as it is forwarded.
struct Prepared<'a> {
    body: Option<SharedBody>,
    plan: Plan<'a>,
    /// The client's connection as bytes, if both sides change to another protocol.
    upgrade: Option<OnUpgrade>,
}

/// Turns a request into what an instance gets.
fn prepare<'a>(
    client: &'a Client,
    route: &'a ActiveRoute,
    caller: &Caller<'_>,
    Admitted { head, body, mut host, present, grpc, vouched }: Admitted<'_>,
) -> Prepared<'a> {
    let shared = &client.worker.shared;
    let limits = &shared.settings.limits;
    let protocol = head::upgrade(head, present);
    let expects = head::expects_continue(head, present);
    let mut forwarded = head::prepare(head, present, &host, caller.origin());
    if let Some(subject) = &client.subject {
        head.headers.insert(CLIENT_SUBJECT, subject.clone());
    }
    if let Some(vouched) = vouched {
        let reserved = route.written.forward_auth.as_ref().map_or(&[][..], |auth| &auth.copy_headers);
        admission::vouch(reserved, *vouched, &mut head.headers);
    }
    routing::set_request_headers(route, caller, &mut head.headers, &mut forwarded, &mut host);
    let plan = plan(client, route, (head, caller), grpc, protocol.is_some(), forwarded);
    // hyper adds one to each request that mentions an upgrade.
    let upgrade = head.extensions.remove().filter(|_| plan.upgrades);
    head.extensions.clear();
    if plan.http2 {
        head::for_http2(head, &plan.forwarded, &host);
    } else {
        head::for_http1(head, present, &host);
    }
    let limits = BodyLimits {
        // A gRPC stream may last for days, and its server limits each message.
        longest: route.written.max_body.unwrap_or(if grpc { u64::MAX } else { limits.body_bytes }),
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
    Prepared { body, plan, upgrade }
}

fn plan<'a>(
    client: &'a Client,
    route: &'a ActiveRoute,
    (head, caller): (&request::Parts, &Caller<'_>),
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
        affinity: affinity::tokens(route, &head.headers),
        key: hash_key(caller, route, &head.headers, &forwarded),
        limit: stated.unwrap_or(usual),
        interim: (head.version == Version::HTTP_11).then_some(&client.state.interim),
        forwarded,
    }
}

/// The hash key of the request, for policies that hash.
fn hash_key(
    caller: &Caller<'_>,
    route: &ActiveRoute,
    headers: &HeaderMap,
    forwarded: &Forwarded,
) -> Option<u64> {
    match route.hash_by.as_ref()? {
        HashBy::Header(name) => {
            let forwarded = forwarded.headers().find(|(known, _)| known == name);
            let value = forwarded.map(|(_, value)| value).or_else(|| headers.get(name));
            value.map(|value| key_of(value.as_bytes()))
        }
        HashBy::Cookie(name) => head::cookie(headers, name).map(key_of),
        HashBy::Source => Some(source_key(caller.address)),
    }
}

/// Turns an instance's answer into what the client gets.
fn relay(
    client: &Client,
    route: &ActiveRoute,
    (response, mut active_call): forward::UpstreamResponse,
    (mut in_flight, request): (InFlight, BodyProgress),
    grpc: bool,
    version: Version,
) -> Response<ResponseBody> {
    in_flight.answer_begins(response.status());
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
    let failures = route.failure_statuses;
    let failed = failures.contains(head.status) || grpc && is_failure_of_grpc(&head.headers, failures);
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
        grpc: grpc.then_some(failures),
        held: None,
        early_end: None,
        is_compressed: false,
        in_flight,
        recipient: Recipient::new(version, &client.state),
    };
    Response::from_parts(head, ResponseBody::Relayed(Box::new(relayed)))
}
