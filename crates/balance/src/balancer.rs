//! The balancer, which adds to a policy: changes of the set of instances, health, ejection, slow start, and
//! the panic threshold.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::member::{Rules, ZoneLoad};
use crate::outliers::Record;
use crate::policy::Automatic;
use crate::{
    Instance, LoadSettings, Member, Outcome, OutlierSettings, PickContext, Policy, Set, SlowStart, Time,
};

/// Balancer settings.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Settings {
    /// The policy. By default [`default_policy`](crate::default_policy) for the number of instances.
    pub policy: Box<dyn Policy>,
    /// How the load of an instance is measured.
    pub load: LoadSettings,
    /// When outliers are ejected, or `None` for never.
    pub outliers: Option<OutlierSettings>,
    /// The slow start for an instance that is new, healthy again, or no longer ejected. The initial instances
    /// start with their full share, because there are no others to take the calls.
    pub slow_start: SlowStart,
    /// The panic threshold (guarantee P-8). If less than this fraction of the healthy instances is not ejected, the ejected ones are
    /// used too, because the rest would be overloaded. Unhealthy instances are used only if none is healthy, and unreachable ones
    /// only if no other is. The default is 0.5. 0 disables panic mode.
    pub panic_below: f64,
    /// Whether picks also run due maintenance, such as ending an ejection. This takes time in proportion to
    /// the number of instances, and much more for consistent hashing tables. Set it to false if one of your
    /// threads calls [`Balancer::maintain`].
    pub picks_maintain: bool,
}

/// Each caller should use its own seed, with `Settings::seeded`. The default seed is 0.
impl Default for Settings {
    fn default() -> Self {
        Self::seeded(0)
    }
}

impl Settings {
    /// The defaults, with this seed for the policy.
    pub fn seeded(seed: u64) -> Self {
        Self::with(Automatic::seeded(seed))
    }

    /// The defaults, with this policy.
    pub fn with(policy: impl Policy + 'static) -> Self {
        Settings {
            policy: Box::new(policy),
            load: LoadSettings::default(),
            outliers: Some(OutlierSettings::default()),
            slow_start: SlowStart::default(),
            panic_below: 0.5,
            picks_maintain: true,
        }
    }
}

/// Why no instance was picked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PickError {
    /// There are no instances.
    #[error(
        "no instance to send this call to: the service has none that can be reached; wait until one registers"
    )]
    NoInstances,
    /// All instances have weight 0.
    #[error(
        "no instance to send this call to: all {count} instances of the service are being drained (weight 0); \
         give one a weight, or wait until another registers"
    )]
    AllDrained {
        /// The number of instances.
        count: usize,
    },
    /// All instances are unhealthy or ejected, and the panic threshold is 0.
    #[error(
        "no instance to send this call to: all {count} instances of the service are unhealthy or ejected; try again later, or set a panic threshold to use them anyway"
    )]
    NoneHealthy {
        /// The number of instances.
        count: usize,
    },
}

/// Picks instances from a set that changes over time.
///
/// A pick reads the set without a lock. Changes that are due at a certain time, such as the end of an
/// ejection, are made by a later pick or by [`maintain`](Self::maintain); other picks meanwhile use the
/// previous set.
#[derive(Debug)]
pub struct Balancer {
    rules: Arc<Rules>,
    outliers: Option<OutlierSettings>,
    panic_below: f64,
    picks_maintain: bool,
    view: ArcSwap<View>,
    state: Mutex<BalancerState>,
}

/// What picks read.
#[derive(Debug)]
struct View {
    set: Arc<Set>,
    policy: Box<dyn Policy>,
    why_none: PickError,
    panics: bool,
    /// All healthy instances by name, with whether each is ejected.
    healthy: Vec<(Arc<Member>, bool)>,
}

/// What one thread at a time changes, to make the next view.
#[derive(Debug)]
struct BalancerState {
    /// The instances, sorted by name.
    tracked: Vec<TrackedInstance>,
    zone_loads: BTreeMap<Arc<str>, Arc<ZoneLoad>>,
    begun: bool,
    next_interval: Time,
    /// The earliest time for the next view, because making one takes time in proportion to the number of
    /// instances.
    not_before: Time,
}

#[derive(Clone, Debug)]
struct TrackedInstance {
    instance: Instance,
    member: Arc<Member>,
    record: Record,
}

/// Minimum time between two views for each instance. Making a view takes about a third of it, unless the
/// policy has a table.
const VIEW_PER_INSTANCE: Duration = Duration::from_micros(1);
/// How many times another instance is picked for a call that should avoid the first one.
const MAX_ALTERNATIVES: u32 = 3;

impl Balancer {
    /// A balancer without instances.
    pub fn new(settings: Settings, now: Time) -> Self {
        let in_a_row = settings.outliers.as_ref().map_or(0, |outliers| outliers.failures_in_a_row);
        let rules = Arc::new(Rules::new(settings.load, settings.slow_start, in_a_row));
        let interval = settings.outliers.as_ref().map(|outliers| outliers.interval);
        let state = BalancerState {
            tracked: Vec::new(),
            zone_loads: BTreeMap::new(),
            begun: false,
            next_interval: interval.map_or(Time::NEVER, |interval| now + interval),
            not_before: Time::ZERO,
        };
        let view = View {
            set: Arc::default(),
            policy: settings.policy,
            why_none: PickError::NoInstances,
            panics: false,
            healthy: Vec::new(),
        };
        Balancer {
            rules,
            outliers: settings.outliers,
            panic_below: settings.panic_below,
            picks_maintain: settings.picks_maintain,
            view: ArcSwap::from_pointee(view),
            state: Mutex::new(state),
        }
    }

    /// Sets the instances. Existing ones keep their state: calls in flight, latency, ejection. An instance
    /// with another zone or address counts as new. If several instances have the same name, the last one
    /// counts.
    pub fn update(&self, now: Time, instances: impl IntoIterator<Item = Instance>) {
        let instances: BTreeMap<Arc<str>, Instance> =
            instances.into_iter().map(|instance| (instance.id.clone(), instance)).collect();
        let mut state = self.state.lock();
        let mut before: BTreeMap<Arc<str>, TrackedInstance> =
            state.tracked.drain(..).map(|tracked| (tracked.instance.id.clone(), tracked)).collect();
        let begun = std::mem::replace(&mut state.begun, true);
        for (id, instance) in instances {
            let tracked = match before.remove(&id).filter(|tracked| tracked.is_same(&instance)) {
                Some(tracked) => tracked.updated(instance, now),
                None => self.track(&mut state, instance, begun, now),
            };
            state.tracked.push(tracked);
        }
        self.update_ejections(&mut state, now);
        self.publish_view(&mut state, now);
    }

    fn track(
        &self,
        state: &mut BalancerState,
        instance: Instance,
        warm_up: bool,
        now: Time,
    ) -> TrackedInstance {
        let zone_load = state.zone_loads.entry(instance.zone.clone()).or_default().clone();
        let member = Arc::new(Member::new(&instance, self.rules.clone(), zone_load));
        if warm_up {
            member.begin_slow_start(now);
        }
        TrackedInstance { instance, member, record: Record::default() }
    }

    /// Picks an instance for a call, which begins now. If you do not make the call, drop the result.
    ///
    /// # Errors
    ///
    /// If no instance may be used; the error says why.
    pub fn pick(&self, context: &PickContext<'_>) -> Result<Call, PickError> {
        if self.picks_maintain && context.now.nanos() >= self.rules.due.load(Relaxed) {
            self.maintain(context.now);
        }
        let view = self.view.load();
        let place = view.policy.pick(context).ok_or(view.why_none)?;
        let call = Call::begun(&view.set, place, context.now);
        Ok(if context.avoids(&call.member) { another(&view, context, call) } else { call })
    }

    /// Begins a call to the healthy instance with this name, whatever its weight. An ejected one is taken only `despite_ejection`.
    pub fn call(&self, id: &str, now: Time, despite_ejection: bool) -> Option<Call> {
        let view = self.view.load();
        let place = view.healthy.binary_search_by(|(member, _)| member.id().cmp(id)).ok()?;
        let (member, _) =
            Some(&view.healthy[place]).filter(|(_, is_ejected)| despite_ejection || !is_ejected)?;
        member.begin();
        Some(Call { member: member.clone(), begun: now, ended: false })
    }

    /// Runs due maintenance, and returns when the next is due. Picks also do this, unless [they are
    /// configured not to](Settings::picks_maintain). A failing instance may need maintenance earlier, so call
    /// this about every 100 ms.
    pub fn maintain(&self, now: Time) -> Time {
        let due = Time::from_nanos(self.rules.due.load(Relaxed));
        let Some(mut state) = self.state.try_lock() else { return due };
        if now < due {
            return due;
        }
        if now < state.not_before {
            self.rules.due.store(state.not_before.nanos(), Relaxed);
            return state.not_before;
        }
        if self.update_ejections(&mut state, now) {
            self.publish_view(&mut state, now);
        }
        Time::from_nanos(self.rules.due.load(Relaxed))
    }

    /// The instances that can be picked now.
    pub fn set(&self) -> Arc<Set> {
        self.view.load().set.clone()
    }

    /// Whether the balancer is in panic mode: it uses instances that are ejected or unhealthy.
    pub fn panics(&self) -> bool {
        self.view.load().panics
    }

    /// The names of the ejected instances.
    pub fn ejected(&self) -> Vec<Arc<str>> {
        let state = self.state.lock();
        let ejected = state.tracked.iter().filter(|tracked| tracked.record.until.is_some());
        ejected.map(|tracked| tracked.instance.id.clone()).collect()
    }

    /// Begins and ends ejections, and sets the time of the next check. Returns whether picks need a new view.
    fn update_ejections(&self, state: &mut BalancerState, now: Time) -> bool {
        // This comes before the members are checked: a member that fails afterwards sets it again.
        self.rules.due.store(u64::MAX, Relaxed);
        let mut changed = self.view.load().set.is_warming();
        if let Some(outliers) = &self.outliers {
            changed |= state.readmit(now);
            changed |= state.eject_failing(outliers, now);
            if now >= state.next_interval {
                state.next_interval = now + outliers.interval;
                changed |= state.compare_rates(outliers, now);
            }
        }
        self.rules.due.fetch_min(state.next(now).nanos(), Relaxed);
        changed
    }

    /// Makes the next view.
    fn publish_view(&self, state: &mut BalancerState, now: Time) {
        let before = self.view.load();
        let active = || state.tracked.iter().filter(|tracked| tracked.instance.weight > 0);
        let count = active().count();
        let well = active().filter(|tracked| tracked.is_available()).count();
        let best = active().map(TrackedInstance::rank).min();
        let candidates = active().filter(|tracked| Some(tracked.rank()) == best).count();
        let panics = (well as f64) < candidates as f64 * self.panic_below;
        let picked = active().filter(|it| if panics { Some(it.rank()) == best } else { it.is_available() });
        let members = picked.map(|tracked| (tracked.member.clone(), tracked.instance.weight));
        let mut registered = BTreeMap::new();
        for tracked in active() {
            *registered.entry(tracked.instance.zone.clone()).or_insert(0) +=
                u64::from(tracked.instance.weight);
        }
        let set = Arc::new(Set::of(members, registered, now));
        let why_none = match (state.tracked.len(), count) {
            (0, _) => PickError::NoInstances,
            (count, 0) => PickError::AllDrained { count },
            (_, count) => PickError::NoneHealthy { count },
        };
        let policy = before.policy.over(&set);
        let healthy = state.tracked.iter().filter(|tracked| tracked.instance.healthy);
        let healthy = healthy.map(|tracked| (tracked.member.clone(), !tracked.is_available())).collect();
        self.view.store(Arc::new(View { set, policy, why_none, panics, healthy }));
        state.not_before = now + VIEW_PER_INSTANCE.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        state.forget_zones();
    }
}

/// Picks another instance than the one to avoid, if there is one. The first call counts as in flight
/// meanwhile, so that policies which compare calls in flight choose another.
fn another(view: &View, context: &PickContext<'_>, first: Call) -> Call {
    let mut avoided = vec![first];
    for _ in 0..MAX_ALTERNATIVES {
        let Some(place) = view.policy.pick(context) else { break };
        let call = Call::begun(&view.set, place, context.now);
        if !context.avoids(&call.member) {
            return call;
        }
        avoided.push(call);
    }
    match (0..view.set.len()).find(|&place| !context.avoids(&view.set[place])) {
        Some(place) => {
            view.set[place].begin();
            Call::begun(&view.set, place, context.now)
        }
        None => avoided.swap_remove(0),
    }
}

impl TrackedInstance {
    /// Whether this is the same instance, and not another one with its name.
    fn is_same(&self, instance: &Instance) -> bool {
        self.instance.zone == instance.zone && self.instance.address == instance.address
    }

    fn updated(self, instance: Instance, now: Time) -> TrackedInstance {
        if instance.healthy && !self.instance.healthy {
            self.member.begin_slow_start(now);
        }
        TrackedInstance { instance, ..self }
    }

    /// A panic uses only the instances with the lowest rank.
    fn rank(&self) -> (bool, bool) {
        (!self.instance.healthy, self.record.until.is_some() && self.record.is_unreachable)
    }

    fn is_available(&self) -> bool {
        self.instance.healthy && self.record.until.is_none()
    }
}

impl BalancerState {
    fn readmit(&mut self, now: Time) -> bool {
        let mut changed = false;
        for tracked in &mut self.tracked {
            if tracked.record.until.take_if(|until| *until <= now).is_some() {
                tracked.member.begin_slow_start(now);
                changed = true;
            }
        }
        changed
    }

    fn eject_failing(&mut self, outliers: &OutlierSettings, now: Time) -> bool {
        // An instance without calls does no harm, and must not take the place of one that does.
        let is_used = |tracked: &TrackedInstance| tracked.is_available() && tracked.instance.weight > 0;
        let failing = self.tracked.iter().enumerate();
        let failing = failing.filter(|(_, tracked)| is_used(tracked) && tracked.member.take_ejection_due());
        let failing: Vec<usize> = failing.map(|(place, _)| place).collect();
        self.eject(outliers, failing, now)
    }

    fn compare_rates(&mut self, outliers: &OutlierSettings, now: Time) -> bool {
        for tracked in self.tracked.iter_mut().filter(|tracked| tracked.record.until.is_none()) {
            OutlierSettings::interval_passed(&mut tracked.record);
        }
        let present = self.tracked.iter().enumerate().filter(|(_, tracked)| tracked.is_available());
        let too_low = outliers.too_low(present.map(|(place, tracked)| (place, &*tracked.member)));
        self.eject(outliers, too_low, now)
    }

    fn eject(&mut self, outliers: &OutlierSettings, places: Vec<usize>, now: Time) -> bool {
        let is_counted =
            |tracked: &&TrackedInstance| tracked.record.until.is_some() && !tracked.record.is_unreachable;
        let mut allowed =
            outliers.most(self.tracked.len()).saturating_sub(self.tracked.iter().filter(is_counted).count());
        let mut changed = false;
        for place in places {
            let TrackedInstance { member, record, .. } = &mut self.tracked[place];
            // An instance that accepts no connection takes no load off the others, so the limit does not apply.
            let is_unreachable = member.is_unreachable();
            if (is_unreachable || allowed > 0) && record.until.is_none() {
                outliers.eject(record, now);
                (record.is_unreachable, changed) = (is_unreachable, true);
                allowed -= usize::from(!is_unreachable);
            }
        }
        changed
    }

    /// When the next check is due.
    fn next(&self, now: Time) -> Time {
        let times =
            self.tracked.iter().flat_map(|tracked| [tracked.record.until, tracked.member.warm_at(now)]);
        times.flatten().fold(self.next_interval, Time::min)
    }

    fn forget_zones(&mut self) {
        let tracked = &self.tracked;
        if self.zone_loads.len() > tracked.len() {
            self.zone_loads.retain(|zone, _| tracked.iter().any(|tracked| tracked.instance.zone == *zone));
        }
    }
}

/// A call in flight to an instance. It holds no lock, and may outlive the balancer.
#[derive(Debug)]
#[must_use = "a dropped call counts as never made"]
pub struct Call {
    member: Arc<Member>,
    begun: Time,
    ended: bool,
}

impl Call {
    fn begun(set: &Set, place: usize, begun: Time) -> Self {
        Call { member: set.members()[place].clone(), begun, ended: false }
    }

    /// The instance name.
    pub fn id(&self) -> &str {
        self.member.id()
    }

    /// The instance.
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// When the call began.
    pub fn begun_at(&self) -> Time {
        self.begun
    }

    /// Ends the call.
    pub fn end(mut self, now: Time, outcome: Outcome) {
        self.ended = true;
        self.member.set_unreachable(false);
        self.member.end(self.begun, now, outcome);
    }

    /// Ends the call as a failure, because the instance accepted no connection. Any number of such instances can be ejected.
    pub fn end_unreachable(mut self, now: Time) {
        self.ended = true;
        self.member.set_unreachable(true);
        self.member.end(self.begun, now, Outcome::Failure);
    }
}

/// A call that was not ended says nothing about the instance.
impl Drop for Call {
    fn drop(&mut self) {
        if !self.ended {
            self.member.forget();
        }
    }
}
