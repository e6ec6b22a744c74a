//! Decides whether a client may use a route: by its address, its rate, its password, and the word of another service.

use std::time::Duration;

use bramah_balance::Outcome;
use bramah_routes::ForwardAuth;
use futures_util::FutureExt;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, RETRY_AFTER, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, request};
use http_body_util::BodyExt;
use tokio::time::Instant;

use super::caller::Caller;
use super::client::{Client, InFlight};
use super::error_response::ErrorResponse;
use super::forward::{Plan, UpstreamResponse, forward};
use super::routing;
use crate::message::head::{self, Host, PresentHeaders};
use crate::routing::active_route::ActiveRoute;

const USER: HeaderName = HeaderName::from_static("x-forwarded-user");
const METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
const URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
const APPROVAL_LIMIT: Duration = Duration::from_secs(30);

pub(super) enum Verdict {
    /// With the headers that say who the client is, and the cookies that the approval has set.
    Admitted(HeaderMap, Vec<HeaderValue>),
    /// The answer of the service that was asked, such as a redirect to its sign-in page.
    Refused(Box<UpstreamResponse>),
}

/// `head` is still as the client has sent it.
pub(super) async fn admit(
    client: &Client,
    route: &ActiveRoute,
    (head, host, caller): (&request::Parts, &Host, &Caller<'_>),
    in_flight: &mut InFlight,
) -> Result<Verdict, ErrorResponse> {
    let shared = &client.worker.shared;
    let written = &route.written;
    let mut vouched = HeaderMap::new();
    if !written.admits(caller.address) {
        return Err(ErrorResponse::new(StatusCode::FORBIDDEN, "your address may not use this route"));
    }
    if let Some(Err(wait)) =
        route.limiter.as_ref().map(|limiter| limiter.take(caller.address, shared.clock.now()))
    {
        let error = ErrorResponse::new(
            StatusCode::TOO_MANY_REQUESTS,
            "you have sent too many requests; try again later",
        );
        return Err(error.with(RETRY_AFTER, (wait.as_secs() + 1).into()));
    }
    if !written.basic_auth.is_empty() {
        let busy = |_| {
            ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, "too many passwords wait to be checked")
                .retry_later()
        };
        let user = shared
            .passwords
            .user(&written.basic_auth, head.headers.get(AUTHORIZATION))
            .await
            .map_err(busy)?;
        in_flight.entry.iter_mut().for_each(|entry| entry.user.clone_from(&user));
        let user = user.and_then(|user| HeaderValue::from_bytes(user.as_bytes()).ok()).ok_or_else(|| {
            let challenge = HeaderValue::from_static("Basic realm=\"restricted\", charset=\"UTF-8\"");
            ErrorResponse::new(StatusCode::UNAUTHORIZED, "sign in with your name and password")
                .with(WWW_AUTHENTICATE, challenge)
        })?;
        vouched.insert(USER, user);
    }
    let mut cookies = Vec::new();
    if let Some((approver, auth)) = route.approver.as_deref().zip(written.forward_auth.as_ref()) {
        let (question, plan) = question(approver, auth, head, host, caller);
        let (mut answer, mut call) =
            forward(client, &plan, &question, None, Instant::now(), in_flight).await?;
        if !answer.status().is_success() {
            return Ok(Verdict::Refused(Box::new((answer, call))));
        }
        for name in &auth.copy_headers {
            vouched.extend(answer.headers().get_all(name).iter().map(|value| (name.clone(), value.clone())));
        }
        cookies.extend(answer.headers().get_all(SET_COOKIE).iter().cloned());
        // If the whole body has come, the connection can be used again.
        call.answered();
        while let Some(Some(Ok(_))) = answer.body_mut().frame().now_or_never() {}
        call.complete(answer.body_mut(), Outcome::Success);
    }
    Ok(Verdict::Admitted(vouched, cookies))
}

/// The request that asks for an approval. It has the client's headers, but not its body.
fn question<'a>(
    approver: &'a ActiveRoute,
    auth: &ForwardAuth,
    asked: &request::Parts,
    host: &Host,
    caller: &Caller<'_>,
) -> (request::Parts, Plan<'a>) {
    let (mut head, ()) = http::Request::new(()).into_parts();
    (head.method, head.uri, head.headers) = (Method::GET, auth.path.clone().into(), asked.headers.clone());
    let present = PresentHeaders::among(&head.headers);
    let mut forwarded = head::prepare(&mut head, present, host, caller.origin());
    // The service chooses its rule by the host, and a trusted balancer may pass on what a client claims.
    forwarded.host = host.header.clone();
    head.headers.remove(http::header::FORWARDED);
    head::for_http1(&mut head, present, host);
    vouch(&auth.copy_headers, HeaderMap::new(), &mut head.headers);
    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(http::header::HOST, host.header.clone());
    for (name, text) in [(METHOD, asked.method.as_str()), (URI, routing::target(asked))] {
        // What hyper has parsed has no control characters.
        head.headers
            .insert(name, HeaderValue::from_bytes(text.as_bytes()).unwrap_or(HeaderValue::from_static("")));
    }
    let plan = Plan {
        route: approver,
        affinity: Vec::new(),
        forwarded,
        interim: None,
        http2: false,
        upgrades: false,
        idempotent: true,
        key: None,
        limit: APPROVAL_LIMIT.min(approver.times.request),
    };
    (head, plan)
}

/// Sets the headers that say who the client is, after removing its own claims to the `reserved` ones, in any spelling.
pub(super) fn vouch(reserved: &[HeaderName], vouched: HeaderMap, headers: &mut HeaderMap) {
    let plain = |name: &HeaderName| name.as_str().replace('_', "-");
    let claims = headers.keys().filter(|name| reserved.iter().any(|it| plain(it) == plain(name)));
    for name in Vec::from_iter(claims.cloned()) {
        headers.remove(name);
    }
    headers.extend(vouched);
}
