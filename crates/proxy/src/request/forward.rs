//! Forwarding a request: picks an instance, sends the request, and retries if that is safe and the budget allows it.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_balance::{Call, GiveUp, Outcome, PickError, RetryState, Time, TrySettings};
use bramah_client::with_causes;
use futures_util::future::Either;
use http::{Response, StatusCode, request};
use tokio::time::Instant;

use super::client::{Client, InFlight};
use super::error_response::ErrorResponse;
use crate::downstream::interim::InterimResponses;
use crate::message::origin::{Forwarded, SEQUENCER};
use crate::routing::active_route::ActiveRoute;
use crate::upstream::active_call::ActiveCall;
use crate::upstream::directory::Directory;
use crate::upstream::endpoint::{Endpoint, SendError};
use crate::upstream::http1::RequestHead;
use crate::upstream::request_body::{RequestBodyError, SharedBody};
use crate::upstream::response_body::UpstreamBody;
use crate::worker::Worker;

/// How a request is to be sent.
#[derive(Debug)]
pub(crate) struct Plan<'a> {
    pub(crate) route: &'a ActiveRoute,
    /// The tokens in its affinity cookie.
    pub(crate) affinity: Vec<u64>,
    pub(crate) forwarded: Forwarded,
    /// Where to send interim responses.
    pub(crate) interim: Option<&'a InterimResponses>,
    pub(crate) http2: bool,
    /// Whether the connection may change to another protocol.
    pub(crate) upgrades: bool,
    pub(crate) idempotent: bool,
    pub(crate) key: Option<u64>,
    /// The time limit, from the end of the request to the beginning of the answer.
    pub(crate) limit: Duration,
}

/// The longest first pause if there is no other instance to try. It is Envoy's default, as in `bramah_balance`.
const PAUSE_FOR_SAME_INSTANCE: Duration = Duration::from_millis(25);

/// A refused connection loads nobody, so up to this many are neither tries nor taken from the budget.
const MAX_FREE_RETRIES: usize = 16;

const UNREACHABLE: &str = "no instance can take this request; try again later";

/// An instance's answer that has begun, and its call.
pub(crate) type UpstreamResponse = (Response<UpstreamBody>, ActiveCall);

/// Sends a request until an instance answers, or no other try is allowed.
pub(crate) async fn forward(
    client: &Client,
    plan: &Plan<'_>,
    head: &request::Parts,
    body: Option<SharedBody>,
    begun: Instant,
    in_flight: &mut InFlight,
) -> Result<UpstreamResponse, ErrorResponse> {
    let shared = &client.worker.shared;
    let mut now = shared.clock.at(begun.into_std());
    let (directory, mut again) =
        choose(plan, now).ok_or_else(|| no_instance(&client.worker, plan, PickError::NoInstances))?;
    directory.budget.earn(now);
    let mut failures: Option<FailedTries<'_>> = None;
    loop {
        let (directory, avoid) =
            failures.as_ref().map_or((directory, &[][..]), |it| (it.directory, &it.tried));
        let picked = again.take().map_or_else(|| directory.pick(now, plan.key, avoid), Ok);
        let (call, endpoint) =
            picked.map_err(|error| no_instance(&client.worker, plan, directory.explain(error)))?;
        in_flight.sent_to(&endpoint);
        let mut active_call = ActiveCall::new(call, Arc::clone(&endpoint), Arc::clone(&client.worker));
        let sent = {
            let sending = pin!(try_once(plan, (&endpoint, &client.worker), head, body.as_ref(), begun, now));
            active_call.unless_cut(sending).await
        };
        let error = match sent.unwrap_or(Err(SendError::Cut)) {
            Ok(response) => {
                if let Some(body) = &body {
                    body.lock().stop_keeping();
                }
                if response.status() == StatusCode::SWITCHING_PROTOCOLS && !plan.upgrades {
                    return Err(unrequested_upgrade(active_call));
                }
                return Ok((response, active_call));
            }
            Err(error) => error,
        };
        if let Some(body_error) = body.as_ref().and_then(|body| body.lock().error()) {
            return Err(body_failed(body_error));
        }
        let failures =
            failures.get_or_insert_with(|| FailedTries::new(client, directory, plan, begun + plan.limit));
        Box::pin(failures.wait_for_next(plan, active_call, error, body.as_ref())).await?;
        now = shared.clock.now();
    }
}

/// The target of a request, and a call to the instance that its cookie names.
#[allow(clippy::type_complexity, reason = "it is what a pick returns")]
fn choose<'a>(plan: &Plan<'a>, now: Time) -> Option<(&'a Directory, Option<(Call, Arc<Endpoint>)>)> {
    let again = plan.affinity.iter().find_map(|&token| {
        let mut weighted = plan.route.targets.iter().filter(|(weight, _)| *weight > 0);
        weighted.find_map(|(_, directory)| Some((&**directory, Some(directory.pick_again(now, token)?))))
    });
    again.or_else(|| Some((&**plan.route.choose(plan.key)?, None)))
}

/// Whether a request or connection that these instances have refused goes to another one for free.
pub(crate) fn is_retry_free(worker: &Worker, directory: &Directory, tried: &[Arc<str>]) -> bool {
    worker.shared.settings.retries.tries > 1
        && tried.len() <= MAX_FREE_RETRIES
        && directory.has_untried(tried)
}

fn no_instance(worker: &Worker, plan: &Plan<'_>, error: impl Display) -> ErrorResponse {
    worker.counts().no_instance.fetch_add(1, Relaxed);
    worker.failure_log.report_in_route(worker.clock().now(), &plan.route.written.name, None, &error);
    ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, UNREACHABLE).retry_later().because(error)
}

fn body_failed(error: RequestBodyError) -> ErrorResponse {
    let status = match error {
        RequestBodyError::TooLong => StatusCode::PAYLOAD_TOO_LARGE,
        RequestBodyError::Idle => StatusCode::REQUEST_TIMEOUT,
        RequestBodyError::Broken | RequestBodyError::Superseded => StatusCode::BAD_REQUEST,
    };
    ErrorResponse::new(status, error).close_connection()
}

fn unrequested_upgrade(active_call: ActiveCall) -> ErrorResponse {
    active_call.end(Outcome::Failure);
    let why = "the instance switched to another protocol, which the client had not requested";
    ErrorResponse::new(StatusCode::BAD_GATEWAY, why)
}

/// Sends the request once, within its time limit.
async fn try_once(
    plan: &Plan<'_>,
    (endpoint, worker): (&Endpoint, &Worker),
    head: &request::Parts,
    body: Option<&SharedBody>,
    begun: Instant,
    now: Time,
) -> Result<Response<UpstreamBody>, SendError> {
    let with_sequencer = endpoint.term.as_ref().map(|term| {
        let mut head = Box::new(head.clone());
        head.headers.insert(SEQUENCER, term.sequencer.clone());
        head
    });
    let head = with_sequencer.as_deref().unwrap_or(head);
    if let Some(body) = body {
        body.lock().gate = endpoint.gate();
    }
    let mut ends = begun + plan.limit;
    if let Some(each) = plan.route.times.each_try.filter(|_| plan.idempotent) {
        ends = ends.min(Instant::now() + each);
    }
    let mut sending = pin!(if plan.http2 {
        Either::Left(Box::pin(endpoint.send_http2(worker, head, body)))
    } else {
        let title_case = plan.upgrades || worker.shared.options.title_case_headers;
        let request = RequestHead { head, forwarded: &plan.forwarded, interim: plan.interim, title_case };
        Either::Right(endpoint.send_http1(worker, now, request, body, plan.route.times.stream_idle))
    });
    let mut timer = worker.timers.until(ends);
    loop {
        tokio::select! {
            biased;
            sent = &mut sending => return sent,
            () = poll_fn(|cx| timer.poll(cx)) => {
                // The limit counts from the end of the request, so a long body extends it.
                let moved = body.and_then(|body| body.lock().last_moved());
                match moved.map(|moved| moved + plan.limit).filter(|ends| *ends > Instant::now()) {
                    Some(ends) => timer.extend(ends),
                    None => {
                        if let Some(body) = body {
                            body.lock().blame_client();
                        }
                        return Err(SendError::TimedOut);
                    }
                }
            }
        }
    }
}

/// The failed tries of a request.
struct FailedTries<'a> {
    directory: &'a Directory,
    /// The targets of the route in which all instances were tried.
    exhausted: Vec<&'a Directory>,
    ends: Instant,
    worker: Arc<Worker>,
    retry_state: RetryState,
    /// The instances that were tried. Others are preferred.
    tried: Vec<Arc<str>>,
}

impl<'a> FailedTries<'a> {
    fn new(client: &Client, directory: &'a Directory, plan: &Plan<'_>, ends: Instant) -> Self {
        let shared = &client.worker.shared;
        let settings = TrySettings {
            tries: shared.settings.retries.tries,
            each: plan.route.times.each_try.unwrap_or(Duration::MAX),
            // Another instance can be tried at once. The same one needs a pause.
            first_pause: if directory.choices() > 1 { Duration::ZERO } else { PAUSE_FOR_SAME_INSTANCE },
            ..TrySettings::default()
        };
        let left = ends.saturating_duration_since(Instant::now());
        let retry_state = RetryState::of_call(settings, shared.clock.now() + left);
        FailedTries {
            directory,
            exhausted: Vec::new(),
            ends,
            worker: Arc::clone(&client.worker),
            retry_state,
            tried: Vec::new(),
        }
    }

    /// Ends a try that failed, and waits until the next one may begin. If there must be none, the error is what the
    /// client gets.
    async fn wait_for_next(
        &mut self,
        plan: &Plan<'a>,
        active_call: ActiveCall,
        error: SendError,
        body: Option<&SharedBody>,
    ) -> Result<(), ErrorResponse> {
        let shared = Arc::clone(&self.worker.shared);
        let instance = Arc::clone(&active_call.endpoint.id);
        let address = active_call.endpoint.address;
        let failure = Failure::of(&error, plan);
        tracing::debug!(%instance, %address, why = failure.reason, "an attempt failed");
        let is_unsent = matches!(error, SendError::Unsent(_));
        if is_unsent {
            active_call.unreachable();
        } else {
            active_call.end(if failure.blameless { Outcome::Cancelled } else { Outcome::Failure });
        }
        self.tried.push(Arc::clone(&instance));
        self.leave_exhausted_target(plan.route);
        if failure.status == StatusCode::GATEWAY_TIMEOUT {
            self.worker.counts().timed_out.fetch_add(1, Relaxed);
        }
        let replayable = body.is_none_or(|body| body.lock().can_replay());
        if !failure.safe || !replayable {
            return Err(self.give_up(plan, &instance, failure));
        }
        if is_unsent && Instant::now() < self.ends && is_retry_free(&self.worker, self.directory, &self.tried)
        {
            self.worker.counts().retries.fetch_add(1, Relaxed);
            return Ok(());
        }
        let retry = match self.retry_state.again(shared.clock.now(), &self.directory.budget, &shared.random) {
            Ok(retry) => retry,
            Err(why) => {
                if why == GiveUp::Budget {
                    self.worker.counts().retries_denied.fetch_add(1, Relaxed);
                }
                return Err(self.give_up(plan, &instance, failure));
            }
        };
        let pause = retry.begin.since(shared.clock.now());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        self.worker.counts().retries.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Goes on with another target of the route, if this one has no instance left to try.
    fn leave_exhausted_target(&mut self, route: &'a ActiveRoute) {
        if self.directory.has_untried(&self.tried) {
            return;
        }
        let is_new = |other: &Directory| {
            self.exhausted.iter().chain([&self.directory]).all(|it| !std::ptr::eq(*it, other))
        };
        let others =
            route.targets.iter().filter(|(weight, other)| *weight > 0 && other.serves() && is_new(other));
        if let Some((_, next)) = others.max_by_key(|(weight, _)| *weight) {
            self.exhausted.push(std::mem::replace(&mut self.directory, next));
            self.tried.clear();
        }
    }

    fn give_up(&self, plan: &Plan<'_>, instance: &str, failure: Failure) -> ErrorResponse {
        self.worker.failure_log.report_in_route(
            self.worker.clock().now(),
            &plan.route.written.name,
            Some(instance),
            &failure.reason,
        );
        failure.response().because(&failure.reason)
    }
}

/// Why a try failed.
#[derive(Debug)]
struct Failure {
    status: StatusCode,
    /// For the log.
    reason: String,
    /// Whether the request may be sent again.
    safe: bool,
    /// Whether the instance is not to blame: the connection had been idle for too long, or the stream was refused.
    blameless: bool,
}

impl Failure {
    fn of(error: &SendError, plan: &Plan<'_>) -> Self {
        match error {
            SendError::Unsent(why) => Failure {
                status: StatusCode::SERVICE_UNAVAILABLE,
                reason: why.to_string(),
                safe: true,
                blameless: false,
            },
            SendError::Lost { error, unprocessed, stale } => Failure {
                status: StatusCode::BAD_GATEWAY,
                reason: format!("its response could not be forwarded: {}", with_causes(error)),
                safe: *unprocessed || plan.idempotent,
                blameless: *unprocessed || *stale,
            },
            SendError::Cut => Failure {
                status: StatusCode::BAD_GATEWAY,
                reason: "it went down, or no longer leads".into(),
                safe: plan.idempotent,
                blameless: true,
            },
            SendError::TimedOut => Failure {
                status: StatusCode::GATEWAY_TIMEOUT,
                reason: "it did not answer in time".into(),
                safe: plan.idempotent,
                blameless: false,
            },
        }
    }

    /// What the client is told.
    fn response(&self) -> ErrorResponse {
        match self.status {
            // The request was not processed, so the client can safely send it again.
            StatusCode::SERVICE_UNAVAILABLE => ErrorResponse::new(self.status, UNREACHABLE).retry_later(),
            StatusCode::GATEWAY_TIMEOUT => {
                ErrorResponse::new(self.status, "the service did not answer in time")
            }
            _ => ErrorResponse::new(self.status, "the service's response could not be forwarded"),
        }
    }
}
