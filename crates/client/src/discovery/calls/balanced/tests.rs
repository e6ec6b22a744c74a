//! Tests with scripted instances, on a paused clock.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use bramah_balance::{GiveUp, Locality, OutlierSettings, RoundRobin, SmoothWeighted};
use bramah_wire::registry::Instance as Described;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::*;

/// What an instance does with a call.
#[derive(Clone, Copy, Debug)]
enum Act {
    /// Succeeds after so many milliseconds.
    Answer(u64),
    /// Answers after this time that the call failed.
    AnswerFailed(u64),
    /// The connection breaks after this time, and the call may have been executed.
    Lose(u64),
    /// Reports after this time that it did not execute the call.
    Refuse(u64),
    /// The request comes back unsent after this time, and can no longer be copied.
    ReturnUnsent(u64),
    /// Never answers.
    Hang,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    may_repeat: bool,
    can_be_copied: bool,
    allowed_ms: u64,
}

const ONCE: Request = Request { may_repeat: false, can_be_copied: true, allowed_ms: 10_000 };
const AGAIN: Request = Request { may_repeat: true, ..ONCE };

#[derive(Debug, thiserror::Error)]
#[error("as it was told")]
struct Failed {
    was_refused: bool,
    request: Option<Request>,
}

/// What happens to the calls, in their order, whichever instance gets them. All later calls succeed at once.
#[derive(Clone, Default)]
struct Script {
    acts: Arc<Mutex<VecDeque<Act>>>,
    /// Which instances got the calls.
    called: Arc<Mutex<Vec<Arc<str>>>>,
    /// How many calls were dropped before they ended.
    given_up: Arc<AtomicU64>,
    /// How long connecting takes, by instance; 0 for all others.
    connecting: Arc<Mutex<HashMap<Arc<str>, Duration>>>,
    connections: Arc<AtomicU64>,
    /// How long a failed answer asks the client to wait before it retries; `NEVER`: it must not retry.
    pushback_ms: Arc<AtomicU64>,
}

const NEVER: u64 = u64::MAX;

#[derive(Clone)]
struct Instance {
    id: Arc<str>,
    script: Script,
}

struct GivenUp(Arc<AtomicU64>);

impl Drop for GivenUp {
    fn drop(&mut self) {
        self.0.fetch_add(1, SeqCst);
    }
}

impl Service<Request> for Instance {
    type Response = (Arc<str>, bool);
    type Error = Failed;
    type Future = BoxFuture<'static, Result<Self::Response, Failed>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failed>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let Instance { id, script } = self.clone();
        script.called.lock().push(id.clone());
        let act = script.acts.lock().pop_front().unwrap_or(Act::Answer(0));
        Box::pin(async move {
            let unended = GivenUp(script.given_up.clone());
            let (ms, result) = match act {
                Act::Answer(ms) => (ms, Ok((id, true))),
                Act::AnswerFailed(ms) => (ms, Ok((id, false))),
                Act::Lose(ms) => (ms, Err(Failed { was_refused: false, request: None })),
                Act::Refuse(ms) => (ms, Err(Failed { was_refused: true, request: None })),
                Act::ReturnUnsent(ms) => {
                    let request = Some(Request { can_be_copied: false, ..request });
                    (ms, Err(Failed { was_refused: true, request }))
                }
                Act::Hang => pending().await,
            };
            sleep(Duration::from_millis(ms)).await;
            std::mem::forget(unended);
            result
        })
    }
}

impl Connector<Request> for Script {
    type Service = Instance;
    type Response = (Arc<str>, bool);
    type Error = Failed;

    fn connect(
        &self,
        instance: &Registered,
    ) -> impl Future<Output = Result<Instance, BoxError>> + Send + 'static {
        let service = Instance { id: instance.id.clone(), script: self.clone() };
        self.connections.fetch_add(1, SeqCst);
        let takes = self.connecting.lock().get(&instance.id).copied().unwrap_or_default();
        async move {
            sleep(takes).await;
            Ok(service)
        }
    }

    fn copy(&self, request: &Request) -> Option<Request> {
        request.can_be_copied.then_some(*request)
    }

    fn may_repeat(&self, request: &Request) -> bool {
        request.may_repeat
    }

    fn allowed(&self, request: &Request) -> Option<Duration> {
        Some(Duration::from_millis(request.allowed_ms))
    }

    fn unsent(&self, mut error: Failed) -> Result<Request, Failed> {
        error.request.take().ok_or(error)
    }

    fn was_refused(&self, error: &Failed) -> bool {
        error.was_refused
    }

    fn judge(&self, (_, is_well): &(Arc<str>, bool)) -> Verdict {
        if *is_well { Verdict::Well } else { Verdict::Failed }
    }

    fn pushback(&self, _: &(Arc<str>, bool)) -> Option<Duration> {
        Some(self.pushback_ms.load(SeqCst)).filter(|ms| *ms != NEVER).map(Duration::from_millis)
    }
}

type Calls = Arc<Inner<Script, Request>>;

fn snapshot(instances: impl IntoIterator<Item = (&'static str, Described)>) -> Snapshot {
    let of = |(id, instance): (&'static str, Described)| {
        (Arc::from(id), Arc::new(Registered::new("web", id, instance)))
    };
    let instances: BTreeMap<Arc<str>, Arc<Registered>> = instances.into_iter().map(of).collect();
    Snapshot { services: BTreeMap::from([("web".into(), Arc::new(instances))]), ..Snapshot::default() }
}

fn known<const N: usize>(ids: [&'static str; N]) -> Snapshot {
    snapshot(ids.map(|id| (id, Described::new("127.0.0.1", 1))))
}

fn calls(settings: CallSettings, acts: &[Act], known: &Snapshot) -> (Calls, Script) {
    let script = Script { acts: Arc::new(Mutex::new(acts.iter().copied().collect())), ..Script::default() };
    let inner = Inner::new("web", script.clone(), settings);
    inner.update(known);
    (Arc::new(inner), script)
}

impl Inner<Script, Request> {
    /// Sends a call that fails at once if there is no instance.
    async fn send(&self, request: Request) -> Result<(Arc<str>, bool), CallError> {
        self.call(request, IfNoInstance::Fail).await
    }
}

fn settings(tries: u32) -> CallSettings {
    let outliers = Some(OutlierSettings { failures_in_a_row: 1, ..OutlierSettings::default() });
    CallSettings {
        balancer: Settings { outliers, ..Settings::with(RoundRobin::seeded(0)) },
        tries: TrySettings { tries, ..CallSettings::default().tries },
        ..CallSettings::default()
    }
}

/// Hedging that learns from a single answer how long calls take, and allows `per_call` hedges for each call.
fn hedging(per_call: f64) -> Option<HedgeSettings> {
    Some(HedgeSettings { answers: 1, per_call, ..HedgeSettings::default() })
}

async fn ejected(calls: &Calls) -> Vec<Arc<str>> {
    // One moment later, so that a change at this very moment counts.
    sleep(Duration::from_millis(1)).await;
    calls.balancer.maintain(calls.clock.now());
    calls.balancer.ejected()
}

/// Guarantee F-1: a call that waits for an instance is sent to the first one that appears, whether there was none or
/// only drained ones before. It fails at its deadline if none appears. Other calls fail at once.
#[tokio::test(start_paused = true)]
async fn a_call_can_wait_for_an_instance() {
    let drained = || snapshot([("a", Described { weight: 0, ..Described::new("127.0.0.1", 1) })]);
    for (nobody, request) in [(known([]), ONCE), (drained(), AGAIN)] {
        let (calls, script) = calls(settings(1), &[], &nobody);
        let begun = tokio::time::Instant::now();
        let error = calls.send(request).await.unwrap_err();
        assert!(matches!(error, CallError::NoInstance { .. }) && begun.elapsed().is_zero(), "{error:?}");
        let waiting = tokio::spawn({
            let calls = calls.clone();
            async move { calls.call(request, IfNoInstance::Wait).await }
        });
        // Longer than the time limit of one try.
        sleep(Duration::from_millis(4_999)).await;
        assert!(!waiting.is_finished());
        calls.update(&known(["b"]));
        assert_eq!(waiting.await.unwrap().unwrap(), ("b".into(), true));
        assert!(begun.elapsed() < Duration::from_millis(5_010), "{:?}", begun.elapsed());
        assert_eq!(script.called.lock().len(), 1);

        calls.update(&nobody);
        let begun = tokio::time::Instant::now();
        let hasty = Request { allowed_ms: 700, ..request };
        let error = calls.call(hasty, IfNoInstance::Wait).await.unwrap_err();
        assert!(matches!(error, CallError::NoInstance { .. }), "{error:?}");
        let waited = begun.elapsed();
        assert!(waited >= Duration::from_millis(700) && waited < Duration::from_millis(720), "{waited:?}");
    }
}

/// Guarantee F-1: a call that waits is sent to the only instance as soon as that is no longer ejected.
#[tokio::test(start_paused = true)]
async fn a_call_can_wait_for_an_ejected_instance() {
    let mut strict = settings(1);
    strict.balancer.panic_below = 0.0;
    let ejection = Duration::from_secs(5);
    strict.balancer.outliers =
        Some(OutlierSettings { failures_in_a_row: 1, ejection, ..OutlierSettings::default() });
    let (calls, _) = calls(strict, &[Act::Lose(0)], &known(["a"]));
    calls.send(ONCE).await.unwrap_err();
    assert_eq!(ejected(&calls).await, ["a".into()]);
    assert!(matches!(calls.send(ONCE).await, Err(CallError::NoInstance { .. })));
    let begun = tokio::time::Instant::now();
    calls.call(ONCE, IfNoInstance::Wait).await.unwrap();
    assert!(begun.elapsed() > ejection / 2, "{:?}", begun.elapsed());
}

/// Guarantee F-1: whatever the last try does, the caller gets the answer of an earlier one, or learns that the call
/// may have been executed.
#[tokio::test(start_paused = true)]
async fn no_try_is_forgotten() {
    for (acts, may_have_been_done) in [
        ([Act::Lose(0), Act::ReturnUnsent(0)], true),
        ([Act::Lose(0), Act::Refuse(0)], true),
        ([Act::ReturnUnsent(0), Act::Lose(0)], true),
        ([Act::ReturnUnsent(0), Act::Refuse(0)], false),
    ] {
        let (calls, script) = calls(settings(2), &acts, &known(["a", "b"]));
        let error = calls.send(AGAIN).await.unwrap_err();
        assert_eq!(error.may_have_been_done(), may_have_been_done, "{acts:?}: {error}");
        assert!(error.to_string().contains("all 2 attempts"), "{error}");
        assert_eq!(script.called.lock().len(), 2);
    }
    for last in [Act::Lose(0), Act::ReturnUnsent(0)] {
        let (calls, script) = calls(settings(2), &[Act::AnswerFailed(0), last], &known(["a", "b"]));
        let (who, is_well) = calls.send(AGAIN).await.unwrap();
        assert_eq!((who, is_well), (script.called.lock()[0].clone(), false), "the answer of the first");
    }
}

/// A failed answer may ask the client to wait before it retries, or not to retry at all.
#[tokio::test(start_paused = true)]
async fn an_instance_may_push_back() {
    for (pushback, tries) in [(0, 2), (3_000, 2), (11_000, 1), (NEVER, 1)] {
        let (calls, script) = calls(settings(2), &[Act::AnswerFailed(0), Act::Answer(0)], &known(["a", "b"]));
        script.pushback_ms.store(pushback, SeqCst);
        let begun = tokio::time::Instant::now();
        let (_, is_well) = calls.send(AGAIN).await.unwrap();
        assert_eq!((is_well, script.called.lock().len()), (tries == 2, tries), "{pushback}");
        assert!(tries == 1 || begun.elapsed() >= Duration::from_millis(pushback));
    }
}

/// Guarantee F-1: a call may have been executed even if all instances are gone by the end.
#[tokio::test(start_paused = true)]
async fn a_call_may_have_been_done_by_one_that_is_gone() {
    let (calls, _) = calls(settings(3), &[Act::Hang], &known(["a"]));
    let call = tokio::spawn({
        let calls = calls.clone();
        async move { calls.send(AGAIN).await }
    });
    sleep(Duration::from_millis(10)).await;
    calls.update(&known([]));
    let error = call.await.unwrap().unwrap_err();
    assert!(matches!(error, CallError::TimedOut { .. }) && error.may_have_been_done(), "{error:?}");
    let nobody = calls.send(AGAIN).await.unwrap_err();
    assert!(!nobody.may_have_been_done());
}

/// Guarantees F-1, P-8: either of two parallel tries may have been executed.
#[tokio::test(start_paused = true)]
async fn either_try_of_a_hedged_call_may_have_been_done() {
    let first = [Act::Answer(5)];
    for (halves, may_have_been_done) in [
        ([Act::Lose(100), Act::ReturnUnsent(0)], true),
        ([Act::Lose(100), Act::ReturnUnsent(300)], true),
        ([Act::ReturnUnsent(100), Act::Lose(0)], true),
        ([Act::ReturnUnsent(100), Act::Lose(300)], true),
        ([Act::ReturnUnsent(100), Act::Refuse(0)], false),
    ] {
        let settings = CallSettings { hedging: hedging(1.0), ..settings(1) };
        let (calls, script) = calls(settings, &[&first[..], &halves].concat(), &known(["a", "b"]));
        calls.send(AGAIN).await.unwrap();
        let error = calls.send(AGAIN).await.unwrap_err();
        assert_eq!(error.may_have_been_done(), may_have_been_done, "{halves:?}: {error}");
        assert_eq!(script.called.lock().len(), 3);
    }
}

/// Guarantee P-8: when the first try takes longer than earlier calls did, a second one is sent to another instance.
/// The slower one is dropped, which does not count as a failure.
#[tokio::test(start_paused = true)]
async fn a_hedge_goes_elsewhere_and_the_loser_is_given_up() {
    for (acts, winner) in [([Act::Hang, Act::Answer(5)], 1), ([Act::Answer(20), Act::Hang], 0)] {
        let settings = CallSettings { hedging: hedging(1.0), ..settings(1) };
        let (calls, script) = calls(settings, &[&[Act::Answer(5)], &acts[..]].concat(), &known(["a", "b"]));
        calls.send(AGAIN).await.unwrap();
        script.called.lock().clear();
        let (who, _) = calls.send(AGAIN).await.unwrap();
        let called = script.called.lock().clone();
        assert!(called.len() == 2 && called[0] != called[1] && called[winner] == who, "{called:?}, {who}");
        assert_eq!(script.given_up.load(SeqCst), 1);
        assert_eq!((ejected(&calls).await, calls.balancer.set().in_flight()), (vec![], 0));
    }
}

/// Guarantee P-8: a call is not hedged if it must not be repeated, if there is no other instance, or if the budget is
/// empty.
#[tokio::test(start_paused = true)]
async fn some_calls_are_never_hedged() {
    let slow = [Act::Answer(5), Act::Answer(500)];
    for (per_call, request, instances) in
        [(1.0, ONCE, known(["a", "b"])), (1.0, AGAIN, known(["a"])), (0.0, AGAIN, known(["a", "b"]))]
    {
        let settings = CallSettings { hedging: hedging(per_call), ..settings(1) };
        let (calls, script) = calls(settings, &slow, &instances);
        calls.send(AGAIN).await.unwrap();
        calls.send(request).await.unwrap();
        assert_eq!(script.called.lock().len(), 2, "{request:?}, {per_call}");
        assert_eq!(calls.balancer.set().in_flight(), 0);
    }
}

/// Guarantee P-8: the number of hedges is limited in proportion to the calls.
#[tokio::test(start_paused = true)]
async fn hedges_have_a_budget() {
    let settings = CallSettings { hedging: hedging(0.1), ..settings(1) };
    let (calls, script) = calls(settings, &[Act::Answer(1)], &known(["a", "b"]));
    calls.send(AGAIN).await.unwrap();
    for _ in 0..99 {
        // The first try is slow, so it is hedged if the budget allows. A hedge succeeds at once.
        script.acts.lock().extend([Act::Answer(50)]);
        calls.send(AGAIN).await.unwrap();
        script.acts.lock().clear();
    }
    let hedges = script.called.lock().len() - 100;
    assert!((9..=10).contains(&hedges), "{hedges}");
}

/// Guarantee F-1: if a request comes back and can no longer be copied, the client sends its earlier copy.
#[tokio::test(start_paused = true)]
async fn a_copy_is_sent_rather_than_the_returned_request() {
    let (calls, script) =
        calls(settings(3), &[Act::ReturnUnsent(0), Act::Refuse(0)], &known(["a", "b", "c"]));
    calls.send(ONCE).await.unwrap();
    assert_eq!(script.called.lock().len(), 3);
    // Without a copy, the returned request itself is sent once more.
    script.acts.lock().extend([Act::ReturnUnsent(0), Act::Refuse(0)]);
    let error = calls.send(Request { can_be_copied: false, ..ONCE }).await.unwrap_err();
    assert!(matches!(error, CallError::NotSent { .. }), "{error:?}");
}

/// Guarantee P-8: an instance that refuses a call because it shuts down is not ejected. One that loses a call, or
/// answers that it failed, is.
#[tokio::test(start_paused = true)]
async fn an_instance_that_shuts_down_is_not_ejected() {
    for (act, is_to_blame) in [
        (Act::Refuse(0), false),
        (Act::ReturnUnsent(0), false),
        (Act::Lose(0), true),
        (Act::AnswerFailed(0), true),
    ] {
        let (calls, script) = calls(settings(2), &[act], &known(["a", "b"]));
        calls.send(AGAIN).await.unwrap();
        let blamed = if is_to_blame { vec![script.called.lock()[0].clone()] } else { vec![] };
        assert_eq!(ejected(&calls).await, blamed, "{act:?}");
    }
}

/// Guarantee F-1: callers wait for the same connection, each until its own deadline. Connecting continues after a
/// caller has given up, which does not count against the instance.
#[tokio::test(start_paused = true)]
async fn callers_share_a_connection_and_keep_their_own_deadlines() {
    let (calls, script) = calls(settings(1), &[], &known(["a"]));
    script.connecting.lock().insert("a".into(), Duration::from_millis(500));
    let hasty = Request { allowed_ms: 50, ..ONCE };
    let (short, long) = tokio::join!(calls.send(hasty), calls.send(ONCE));
    let short = short.unwrap_err();
    assert!(matches!(short, CallError::NotSent { .. }), "{short:?}");
    assert!(long.is_ok(), "{long:?}");
    assert!(calls.send(hasty).await.is_ok(), "it is connected now");
    assert_eq!((script.connections.load(SeqCst), ejected(&calls).await), (1, vec![]));
}

/// Guarantee P-8: an instance that cannot be reached is ejected, even if no caller waits until connecting fails.
#[tokio::test(start_paused = true)]
async fn an_unreachable_instance_is_ejected() {
    let (calls, script) = calls(settings(1), &[], &known(["a"]));
    script.connecting.lock().insert("a".into(), Duration::from_secs(3_600));
    let hasty = Request { allowed_ms: 50, ..ONCE };
    for _ in 0..3 {
        calls.send(hasty).await.unwrap_err();
    }
    assert_eq!((script.connections.load(SeqCst), ejected(&calls).await), (1, vec![]));
    sleep(Duration::from_secs(1)).await;
    assert_eq!((ejected(&calls).await, calls.balancer.set().in_flight()), (vec!["a".into()], 0));
    // The next call connects again.
    calls.send(hasty).await.unwrap_err();
    assert_eq!(script.connections.load(SeqCst), 2);
}

/// Guarantee F-1: if an instance's address changes it counts as another instance: the client connects again, and
/// forgets earlier failures.
#[tokio::test(start_paused = true)]
async fn an_instance_that_moved_is_another() {
    let (calls, script) = calls(settings(1), &[Act::Lose(0)], &known(["a"]));
    calls.send(ONCE).await.unwrap_err();
    assert_eq!(ejected(&calls).await, ["a".into()]);
    calls.update(&known(["a"]));
    assert_eq!((ejected(&calls).await, script.connections.load(SeqCst)), (vec!["a".into()], 1));
    calls.update(&snapshot([("a", Described::new("127.0.0.1", 2))]));
    assert_eq!(ejected(&calls).await, []);
    calls.send(ONCE).await.unwrap();
    assert_eq!(script.connections.load(SeqCst), 2);
}

/// Guarantee P-8: an instance whose calls keep failing gets none for a while. If all instances fail, retries stop
/// when the budget is empty.
#[tokio::test(start_paused = true)]
async fn failures_eject_and_retries_have_a_budget() {
    let budget = BudgetSettings { per_call: 0.2, per_second: 0.0, window: Duration::from_secs(1_000) };
    let all_fail = CallSettings {
        budget,
        balancer: Settings { outliers: None, ..Settings::with(RoundRobin::seeded(0)) },
        ..settings(3)
    };
    let (failing, script) = calls(all_fail, &[Act::Lose(0); 200], &known(["a", "b"]));
    let mut denied = 0;
    for _ in 0..50 {
        let error = failing.send(AGAIN).await.unwrap_err();
        denied += u64::from(matches!(error, CallError::Failed { give_up: Some(GiveUp::Budget), .. }));
    }
    assert_eq!(script.called.lock().len(), 60, "a fifth of 50 retries");
    assert!(denied >= 40, "{denied}");

    let (calls, script) = calls(settings(2), &[Act::Lose(0)], &known(["a", "b"]));
    calls.send(AGAIN).await.unwrap();
    let bad = script.called.lock()[0].clone();
    assert_eq!(ejected(&calls).await, std::slice::from_ref(&bad));
    script.called.lock().clear();
    for _ in 0..20 {
        calls.send(AGAIN).await.unwrap();
    }
    assert!(!script.called.lock().contains(&bad));
}

/// Guarantees F-1, P-3, P-7: the client uses the weights and zones of the registry, and follows their changes.
#[tokio::test(start_paused = true)]
async fn weights_and_zones_are_the_registrys() {
    let at =
        |weight, zone: &str| Described { weight, zone: Some(zone.into()), ..Described::new("127.0.0.1", 1) };
    let share = async |calls: &Calls, script: &Script| {
        script.called.lock().clear();
        for _ in 0..400 {
            calls.send(ONCE).await.unwrap();
        }
        let called = script.called.lock();
        ["a", "b", "c"].map(|id| called.iter().filter(|called| &***called == id).count())
    };
    let policy = |policy: Settings| CallSettings { balancer: policy, ..settings(1) };
    let weighing = snapshot([("a", at(3, "x")), ("b", at(1, "x")), ("c", at(0, "x"))]);
    let (by_weight, script) = calls(policy(Settings::with(SmoothWeighted::new())), &[], &weighing);
    assert_eq!(share(&by_weight, &script).await, [300, 100, 0]);
    by_weight.update(&snapshot([("a", at(1, "x")), ("b", at(3, "x")), ("c", at(0, "x"))]));
    assert_eq!(share(&by_weight, &script).await, [100, 300, 0]);

    let zones = snapshot([("a", at(1, "north")), ("b", at(1, "south")), ("c", at(1, "north"))]);
    let local = Locality::new("north", RoundRobin::seeded(1), 1);
    let (by_zone, script) = calls(policy(Settings::with(local)), &[], &zones);
    assert_eq!(share(&by_zone, &script).await, [200, 0, 200]);
    by_zone.update(&snapshot([("b", at(1, "south"))]));
    assert_eq!(share(&by_zone, &script).await, [0, 400, 0], "better far away than nowhere");
}
