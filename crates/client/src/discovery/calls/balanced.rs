//! A `tower` service that sends calls to the instances of a service (guarantee F-1).

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bramah_balance::{
    Balancer, BudgetSettings, HedgeSettings, Hedging, Instance, Outcome, PickContext, RandomSource,
    RetryBudget, RetryState, Settings, Time, TrySettings,
};
use futures_util::future::{BoxFuture, Either, select};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout_at;
use tower::{Service, ServiceExt};

use super::call_error::CallError;
use super::clock::Clock;
use super::connection::InstanceConnection;
use super::connector::{BoxError, Connector, InFlight, Verdict};
use super::failed_try::{FailedTry, Report, TryResult};
use crate::discovery::follow::Follower;
use crate::discovery::registered::Registered;
use crate::discovery::snapshot::Snapshot;
use crate::session::runtime::Runtime;

/// Nothing tells that an ejected instance may be picked again, so a call that waits for an instance checks this
/// often.
const CHECK_AGAIN: Duration = Duration::from_millis(100);

/// Settings for calls to a service.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct CallSettings {
    /// The load balancer settings. Give each process its own seed, unless you want reproducible picks.
    pub balancer: Settings,
    /// The number of attempts, and the per-attempt timeout for calls that can be retried.
    pub tries: TrySettings,
    /// The retry budget.
    pub budget: BudgetSettings,
    /// Hedging, which also sends a slow call to a second instance. It applies only to calls that are safe to
    /// repeat. Default: off.
    pub hedging: Option<HedgeSettings>,
    /// The timeout until the response starts, across all attempts. Default: 10 s.
    pub deadline: Duration,
    /// The timeout for connecting to an instance. A call whose own deadline is earlier stops waiting, but
    /// other calls can still use the connection once it is established. Default: 1 s.
    pub connect: Duration,
}

impl Default for CallSettings {
    fn default() -> Self {
        Self {
            balancer: Settings::seeded(rand::random()),
            tries: TrySettings { first_pause: Duration::ZERO, ..TrySettings::default() },
            budget: BudgetSettings::default(),
            hedging: None,
            deadline: Duration::from_secs(10),
            connect: Duration::from_secs(1),
        }
    }
}

/// Sends each call to one of the service's current instances. Clones share all state.
///
/// * The first call to an instance opens the connection. The connection is dropped when the instance is
///   removed, but calls in flight continue.
/// * A call that was definitely not sent is retried on another instance. A call that may have been sent is
///   retried only if its [`Connector`] [allows it](Connector::may_repeat). All retries share a budget.
/// * If the client cannot reach the cell, calls go to the last known instances.
pub struct Balanced<C: Connector<R>, R: Send + 'static> {
    inner: Arc<Inner<C, R>>,
    follow: Arc<FollowTask>,
    runtime: Runtime,
    if_no_instance: IfNoInstance,
}

/// What happens to a call if no instance can get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IfNoInstance {
    Fail,
    Wait,
}

/// The task that takes over new snapshots. It ends with the last clone of [`Balanced`].
struct FollowTask(JoinHandle<()>);

impl Drop for FollowTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The connections to instances, by the ids of the instances.
type Connections<S> = HashMap<Arc<str>, Arc<InstanceConnection<S>>>;

struct Inner<C: Connector<R>, R> {
    service: Arc<str>,
    connector: C,
    clock: Clock,
    balancer: Balancer,
    connections: RwLock<Connections<C::Service>>,
    tries: TrySettings,
    budget: RetryBudget,
    random: RandomSource,
    hedging: Option<Hedging>,
    deadline: Duration,
    connect: Duration,
    /// Wakes the calls that wait for an instance when the instances have changed.
    changes: watch::Sender<()>,
}

impl<C: Connector<R>, R: Send + 'static> Clone for Balanced<C, R> {
    fn clone(&self) -> Self {
        let Self { inner, follow, runtime, if_no_instance } = self;
        let inner = inner.clone();
        let follow = follow.clone();
        let runtime = runtime.clone();
        Self { inner, follow, runtime, if_no_instance: *if_no_instance }
    }
}

impl<C: Connector<R>, R: Send + 'static> std::fmt::Debug for Balanced<C, R> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Inner { service, balancer, .. } = &*self.inner;
        formatter.debug_struct("Balanced").field("service", service).field("balancer", balancer).finish()
    }
}

impl<C: Connector<R>, R: Send + 'static> Balanced<C, R> {
    /// Creates a balanced service for the instances of `service`. `follower` must follow that service.
    pub fn new(service: &str, follower: Follower, connector: C, settings: CallSettings) -> Self {
        let inner = Arc::new(Inner::new(service, connector, settings));
        inner.update(&follower.snapshot());
        let runtime = follower.runtime.clone();
        let follow = Arc::new(FollowTask(runtime.spawn(follow(inner.clone(), follower))));
        Self { inner, follow, runtime, if_no_instance: IfNoInstance::Fail }
    }

    /// Makes calls wait for an instance until their deadline, like gRPC's *wait for ready*. By default they
    /// fail immediately with [`CallError::NoInstance`].
    #[must_use]
    pub fn wait_for_ready(self) -> Self {
        Self { if_no_instance: IfNoInstance::Wait, ..self }
    }

    /// The balancer, which picks the instances.
    #[must_use]
    pub fn balancer(&self) -> &Balancer {
        &self.inner.balancer
    }

    /// Sends a call.
    ///
    /// # Errors
    /// [`CallError`] says whether the call [may have been executed](CallError::may_have_been_done).
    pub async fn send(&self, request: R) -> Result<C::Response, CallError> {
        self.runtime.run(self.inner.call(request, self.if_no_instance)).await
    }
}

impl<C: Connector<R>, R: Send + 'static> Service<R> for Balanced<C, R> {
    type Response = C::Response;
    type Error = CallError;
    type Future = BoxFuture<'static, Result<C::Response, CallError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: R) -> Self::Future {
        let inner = self.inner.clone();
        let runtime = self.runtime.clone();
        let if_no_instance = self.if_no_instance;
        Box::pin(async move { runtime.run(inner.call(request, if_no_instance)).await })
    }
}

async fn follow<C: Connector<R>, R: Send + 'static>(inner: Arc<Inner<C, R>>, mut follower: Follower) {
    // The snapshot may have changed since `Balanced::new` took it over. Taking it over twice does no harm.
    inner.update(&follower.snapshot());
    while let Some(snapshot) = follower.changed().await {
        inner.update(&snapshot);
    }
    // The client was closed. Calls still go to the instances that were known last.
}

/// The instances that were picked for the tries of a call.
#[derive(Default)]
struct PickedInstances(parking_lot::Mutex<Vec<Arc<str>>>);

impl<C: Connector<R>, R: Send + 'static> Inner<C, R> {
    fn new(service: &str, connector: C, settings: CallSettings) -> Self {
        let clock = Clock::start();
        let CallSettings { balancer, tries, budget, hedging, deadline, connect } = settings;
        Self {
            service: service.into(),
            connector,
            clock,
            balancer: Balancer::new(balancer, clock.now()),
            connections: RwLock::default(),
            tries,
            budget: RetryBudget::new(budget),
            random: RandomSource::seeded(rand::random()),
            hedging: hedging.map(Hedging::new),
            deadline,
            connect,
            changes: watch::Sender::new(()),
        }
    }

    /// Takes over the instances of a snapshot.
    fn update(&self, snapshot: &Snapshot) {
        let mut connections = self.connections.write();
        connections.retain(|id, connection| {
            snapshot.get(&self.service, id).is_some_and(|now| connection.is_at(now))
        });
        for registered in snapshot.instances(&self.service) {
            connections
                .entry(registered.id.clone())
                .or_insert_with(|| Arc::new(InstanceConnection::new(registered.clone())));
        }
        drop(connections);
        let instances = snapshot.instances(&self.service).map(|registered| as_balanced(registered));
        self.balancer.update(self.clock.now(), instances);
        self.changes.send_replace(());
    }

    async fn call(&self, mut request: R, if_no_instance: IfNoInstance) -> Result<C::Response, CallError> {
        let begun = self.clock.now();
        let connector = &self.connector;
        let allowed = self.connector.allowed(&request);
        let last = begun + allowed.map_or(self.deadline, |allowed| allowed.min(self.deadline));
        let may_repeat = connector.may_repeat(&request);
        let key = connector.key(&request);
        let mut retry_state = RetryState::of_call(self.tries, last);
        self.budget.earn(begun);
        let mut deadline = if may_repeat { retry_state.deadline(begun) } else { last };
        let picked = PickedInstances::default();
        let mut before = None;
        // Subscribed before the first pick, so that no change is missed.
        let mut changes = (if_no_instance == IfNoInstance::Wait).then(|| self.changes.subscribe());
        loop {
            let spare = connector.copy(&request);
            let hedge = spare.as_ref().filter(|_| may_repeat).and_then(|spare| connector.copy(spare));
            let mut failed = match self.hedged(request, hedge, key, &picked, deadline).await {
                Ok(response) => return Ok(response),
                Err(failed) => failed,
            };
            let no_instance = matches!(failed.report.error, CallError::NoInstance { .. });
            if no_instance
                && let Some(changes) = &mut changes
                && self.clock.now() < last
                && let Some(unsent) = failed.request.take()
            {
                self.wait_for_change(changes, last).await;
                // The request was not sent, so this does not count as a try.
                deadline = if may_repeat { retry_state.deadline(self.clock.now()) } else { last };
                request = unsent;
                continue;
            }
            let pushback = failed
                .report
                .answer
                .as_ref()
                .map_or(Some(Duration::ZERO), |answer| connector.pushback(answer));
            let report = failed.report.or_earlier(before);
            let in_time = |pause: &Duration| pause.is_zero() || self.clock.now() + *pause < last;
            let Some(pause) = pushback.filter(|pause| !no_instance && in_time(pause)) else {
                return report.into_result(None);
            };
            // The copy is better than the request that came back, which perhaps cannot be copied again.
            let again = spare.filter(|_| may_repeat || failed.not_done).or(failed.request);
            let Some(next) = again else { return report.into_result(None) };
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            let retry = match retry_state.again(self.clock.now(), &self.budget, &self.random) {
                Ok(retry) => retry,
                Err(why) => return report.into_result(Some(why)),
            };
            before = Some(report);
            tokio::time::sleep_until(self.clock.instant(retry.begin)).await;
            deadline = if may_repeat { retry.deadline } else { last };
            request = next;
        }
    }

    /// Waits until the instances have changed, or an ejected one may be back.
    async fn wait_for_change(&self, changes: &mut watch::Receiver<()>, last: Time) {
        let until = self.clock.instant(last.min(self.clock.now() + CHECK_AGAIN));
        let _ = timeout_at(until, changes.changed()).await;
    }

    /// Makes one try. If it takes long and there is a `copy` to send, makes a second try at another instance
    /// meanwhile.
    async fn hedged(
        &self,
        request: R,
        copy: Option<R>,
        key: Option<u64>,
        picked: &PickedInstances,
        deadline: Time,
    ) -> TryResult<R, C::Response> {
        let Some(hedging) = &self.hedging else { return self.attempt(request, key, picked, deadline).await };
        let begun = self.clock.now();
        let second_at = hedging.begin(begun);
        let first = self.attempt(request, key, picked, deadline);
        tokio::pin!(first);
        let result = match copy.zip(second_at) {
            None => first.await,
            Some((copy, at)) => match timeout_at(self.clock.instant(at), &mut first).await {
                Ok(done) => done,
                Err(_) => match self.pick_for_hedge(hedging, key, picked) {
                    None => first.await,
                    Some((call, id)) => {
                        let second = self.attempt_at(call, id, copy, deadline);
                        tokio::pin!(second);
                        match select(first, second).await {
                            Either::Left((Err(failed), second)) => {
                                second.await.map_err(|second| Box::new(second.and_concurrent(*failed)))
                            }
                            Either::Right((Err(failed), first)) => {
                                first.await.map_err(|first| Box::new(first.and_concurrent(*failed)))
                            }
                            either => either.factor_first().0,
                        }
                    }
                },
            },
        };
        if result.is_ok() {
            hedging.answered(self.clock.now().since(begun));
        }
        result
    }

    async fn attempt(
        &self,
        request: R,
        key: Option<u64>,
        picked: &PickedInstances,
        deadline: Time,
    ) -> TryResult<R, C::Response> {
        match self.pick_for_try(key, picked) {
            Ok((call, id)) => self.attempt_at(call, id, request, deadline).await,
            Err(error) => Err(Box::new(FailedTry::unsent(error, request))),
        }
    }

    async fn attempt_at(
        &self,
        call: InFlight,
        id: Arc<str>,
        request: R,
        deadline: Time,
    ) -> TryResult<R, C::Response> {
        let begun = self.clock.now();
        let (mut service, call) = match self.ready_service(&id, call, deadline).await {
            Ok(ready) => ready,
            Err(error) => return Err(self.not_sent(&id, error, request)),
        };
        let limit = self.clock.instant(deadline);
        let Ok(answered) = timeout_at(limit, service.call(request)).await else {
            call.end(Outcome::Failure);
            let waited = self.clock.now().since(begun);
            let error =
                CallError::TimedOut { service: self.service.clone(), instance: id, waited, give_up: None };
            return Err(Box::new(FailedTry::without_answer(error, false)));
        };
        match answered {
            Ok(response) => self.check_answer(response, call, &id),
            Err(error) => {
                call.end(self.outcome_of(&error));
                Err(self.failed(error, &id))
            }
        }
    }

    /// What an error says of the instance. A refusal, as by an instance that shuts down, is not counted as a failure.
    fn outcome_of(&self, error: &C::Error) -> Outcome {
        if self.connector.was_refused(error) { Outcome::Cancelled } else { Outcome::Failure }
    }

    fn pick(
        &self,
        now: Time,
        key: Option<u64>,
        before: &[Arc<str>],
    ) -> Result<(InFlight, Arc<str>), CallError> {
        let avoid: Vec<&str> = before.iter().map(|id| &**id).collect();
        let call = self.balancer.pick(&PickContext { now, key, avoid: &avoid });
        let call = call.map_err(|source| CallError::NoInstance { service: self.service.clone(), source })?;
        let id: Arc<str> = call.id().into();
        Ok((InFlight::new(call, self.clock), id))
    }

    fn pick_for_try(
        &self,
        key: Option<u64>,
        picked: &PickedInstances,
    ) -> Result<(InFlight, Arc<str>), CallError> {
        let mut before = picked.0.lock();
        self.pick(self.clock.now(), key, &before).inspect(|(_, id)| before.push(id.clone()))
    }

    /// Picks an instance that has had no try of this call yet, if there is one and the budget allows a second try.
    fn pick_for_hedge(
        &self,
        hedging: &Hedging,
        key: Option<u64>,
        picked: &PickedInstances,
    ) -> Option<(InFlight, Arc<str>)> {
        let mut before = picked.0.lock();
        let now = self.clock.now();
        let (call, id) = self.pick(now, key, &before).ok()?;
        if before.contains(&id) || !hedging.may_send(now) {
            call.forget();
            return None;
        }
        before.push(id.clone());
        Some((call, id))
    }

    /// The service of an instance, ready to be called. If this fails the call has ended, with the right outcome for
    /// the instance.
    async fn ready_service(
        &self,
        id: &str,
        call: InFlight,
        deadline: Time,
    ) -> Result<(C::Service, InFlight), BoxError> {
        let Some(connection) = self.connections.read().get(id).cloned() else {
            call.forget();
            return Err("it was just removed".into());
        };
        let limit = self.clock.instant(deadline);
        let mut service = match connection.ready(&self.connector) {
            Some(service) => service,
            None => {
                let mut attempt = connection.connect(&self.connector, self.connect);
                match timeout_at(limit, attempt.ended()).await {
                    Ok(Ok(service)) => service,
                    Ok(Err(error)) => {
                        call.end(Outcome::Failure);
                        return Err(error);
                    }
                    Err(_) => {
                        // Whether the instance failed is known when the attempt ends, which has a time limit of its
                        // own.
                        tokio::spawn(async move {
                            let failed = attempt.ended().await.is_err();
                            call.end(if failed { Outcome::Failure } else { Outcome::Cancelled });
                        });
                        return Err("it was not connected in time".into());
                    }
                }
            }
        };
        let error = match timeout_at(limit, service.ready()).await {
            Ok(Ok(_)) => return Ok((service, call)),
            Ok(Err(error)) => {
                call.end(self.outcome_of(&error));
                error.into()
            }
            Err(_) => {
                call.end(Outcome::Failure);
                "it was not ready in time".into()
            }
        };
        Err(error)
    }

    fn check_answer(
        &self,
        response: C::Response,
        call: InFlight,
        id: &Arc<str>,
    ) -> TryResult<R, C::Response> {
        match self.connector.judge(&response) {
            Verdict::Well => Ok(self.connector.finish(response, call)),
            Verdict::Failed => {
                call.end(Outcome::Failure);
                let error = CallError::Failed {
                    service: self.service.clone(),
                    instance: id.clone(),
                    source: "it answered with a failure".into(),
                    give_up: None,
                };
                let report = Report { error, answer: Some(response) };
                Err(Box::new(FailedTry { request: None, not_done: false, report }))
            }
        }
    }

    fn failed(&self, error: C::Error, id: &Arc<str>) -> Box<FailedTry<R, C::Response>> {
        let not_done = self.connector.was_refused(&error);
        match self.connector.unsent(error) {
            Ok(request) => self.not_sent(id, "the connection is being closed".into(), request),
            Err(error) => {
                let service = self.service.clone();
                let instance = id.clone();
                let source = error.into();
                let error = match not_done {
                    true => CallError::NotSent { service, instance, source, give_up: None },
                    false => CallError::Failed { service, instance, source, give_up: None },
                };
                Box::new(FailedTry::without_answer(error, not_done))
            }
        }
    }

    fn not_sent(&self, id: &Arc<str>, source: BoxError, request: R) -> Box<FailedTry<R, C::Response>> {
        let service = self.service.clone();
        let instance = id.clone();
        Box::new(FailedTry::unsent(CallError::NotSent { service, instance, source, give_up: None }, request))
    }
}

fn as_balanced(registered: &Registered) -> Instance {
    Instance {
        id: registered.id.clone(),
        weight: registered.instance.weight,
        zone: registered.instance.zone.as_deref().unwrap_or("").into(),
        address: registered.instance.authority().into(),
        healthy: registered.instance.health.serves(),
    }
}

#[cfg(test)]
mod tests;
