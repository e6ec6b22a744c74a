//! The list of instances, and picking one of them for a call.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use arc_swap::ArcSwap;
use bramah_balance::{
    Balancer, Call, Instance, PickContext, PickError, RetryBudget, Settings as BalancerSettings, Time, key_of,
};
use fnv::FnvHashMap;
use parking_lot::Mutex;

use super::endpoint::{Endpoint, Treatment};
use crate::leadership::term::Term;
use crate::metrics::InstanceFigures;
use crate::settings::PolicyKind;
use crate::shared::Shared;

/// All instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Upstreams {
    /// In any order. If several have the same name, the last one counts.
    pub instances: Vec<Upstream>,
}

/// An instance and its address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Upstream {
    /// The instance as the balancer sees it.
    pub instance: Instance,
    /// The address that it listens on.
    pub address: SocketAddr,
}

impl Upstreams {
    /// A list of instances at these addresses, each named after its address.
    pub fn fixed(addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        let upstream =
            |address: SocketAddr| Upstream { instance: Instance::new(address.to_string()), address };
        Upstreams { instances: addresses.into_iter().map(upstream).collect() }
    }
}

/// The endpoints by the names of their instances. Each request looks one up, so the hash is a fast one. Colliding names
/// would slow it down, but whoever may register instances can do worse.
type Table = FnvHashMap<Arc<str>, Arc<Endpoint>>;

/// The instances of one backend.
#[derive(Debug, Default)]
pub(crate) struct Listed {
    pub(crate) upstreams: Arc<Upstreams>,
    /// If they are the addresses of a leader.
    pub(crate) term: Option<Arc<Term>>,
}

/// The balancer, and the endpoints of its instances.
#[derive(Debug)]
pub(crate) struct Directory {
    /// For logs and metrics. It is empty if the proxy has no other.
    name: String,
    pub(crate) budget: RetryBudget,
    balancer: Balancer,
    table: ArcSwap<Table>,
    /// The endpoints by their [tokens](Endpoint::token).
    tokens: ArcSwap<FnvHashMap<u64, Arc<Endpoint>>>,
    listed: Mutex<Arc<Listed>>,
    /// Whether any instance is healthy and has a weight.
    serves: AtomicBool,
    /// Whether all of those are ejected.
    is_all_ejected: AtomicBool,
    panicked: AtomicBool,
    treatment: Treatment,
    shared: Arc<Shared>,
    ejections: AtomicU64,
    /// The instances that were ejected at the last check.
    ejected: Mutex<BTreeSet<Arc<str>>>,
}

/// An instance may be removed after it was picked and before it is looked up, but this does not happen often in a row.
const PICKS: usize = 4;

impl Directory {
    pub(crate) fn new(name: String, policy: PolicyKind, treatment: Treatment, shared: &Arc<Shared>) -> Self {
        let settings = &shared.settings;
        let balancing = BalancerSettings {
            policy: policy.policy(settings.seed),
            outliers: settings.outliers.clone(),
            slow_start: settings.slow_start,
            // The proxy calls `maintain`, because building tables for consistent hashing takes too long for a request.
            picks_maintain: false,
            ..BalancerSettings::default()
        };
        Directory {
            name,
            treatment,
            budget: RetryBudget::new(settings.retries.budget),
            balancer: Balancer::new(balancing, shared.clock.now()),
            table: ArcSwap::default(),
            tokens: ArcSwap::default(),
            listed: Mutex::default(),
            serves: AtomicBool::new(false),
            is_all_ejected: AtomicBool::new(false),
            panicked: AtomicBool::new(false),
            shared: Arc::clone(shared),
            ejections: AtomicU64::new(0),
            ejected: Mutex::default(),
        }
    }

    /// Replaces the list of instances. Calls under way finish where they are, unless their endpoint [cuts](Endpoint::gate) them.
    pub(crate) fn update(&self, listed: &Arc<Listed>) {
        let earlier = std::mem::replace(&mut *self.listed.lock(), Arc::clone(listed));
        if Arc::ptr_eq(&earlier, listed) {
            return;
        }
        let Listed { upstreams, term } = &**listed;
        let before = self.table.load_full();
        let is_same_term = earlier.term.as_ref().map(Arc::as_ptr) == term.as_ref().map(Arc::as_ptr);
        let mut after = Table::default();
        for upstream in &upstreams.instances {
            let id = &upstream.instance.id;
            let known =
                before.get(id).filter(|known| is_same_term && known.address == upstream.address).cloned();
            let new = || {
                Arc::new(Endpoint::new(
                    &upstream.instance,
                    upstream.address,
                    term.clone(),
                    &self.treatment,
                    &self.shared,
                ))
            };
            let endpoint = known.unwrap_or_else(new);
            endpoint.set_healthy(upstream.instance.healthy);
            after.insert(id.clone(), endpoint);
        }
        // While the balancer changes, the table contains the instances of both lists, so that each picked instance is
        // found.
        let mut both = Table::clone(&before);
        both.extend(after.iter().map(|(id, endpoint)| (id.clone(), endpoint.clone())));
        self.table.store(Arc::new(both));
        let instances = upstreams
            .instances
            .iter()
            // A connection to a critical instance would outlast the fault, for example at a standby.
            .filter(|upstream| upstream.instance.healthy || !self.treatment.closes_on_down)
            .map(|upstream| upstream.instance.clone().at(upstream.address.to_string()));
        self.balancer.update(self.shared.clock.now(), instances);
        self.serves.store(
            upstreams.instances.iter().any(|it| it.instance.healthy && it.instance.weight > 0),
            Relaxed,
        );
        self.tokens
            .store(Arc::new(after.values().map(|endpoint| (endpoint.token, Arc::clone(endpoint))).collect()));
        let after = Arc::new(after);
        self.table.store(Arc::clone(&after));
        for (id, endpoint) in before.iter() {
            if !after.get(id).is_some_and(|stays| Arc::ptr_eq(stays, endpoint)) {
                endpoint.remove();
            }
        }
    }

    /// Lets the balancer do what depends on time, such as ending an ejection.
    pub(crate) fn maintain(&self) {
        self.balancer.maintain(self.shared.clock.now());
        let now: BTreeSet<Arc<str>> = self.balancer.ejected().into_iter().collect();
        let mut before = self.ejected.lock();
        let backend = Some(&*self.name).filter(|name| !name.is_empty());
        for instance in now.difference(&before) {
            self.ejections.fetch_add(1, Relaxed);
            tracing::warn!(backend, %instance, "an instance fails, and gets no calls for a time");
        }
        let panics = self.panics();
        let is_all_ejected =
            panics && self.balancer.set().members().iter().all(|member| now.contains(member.id()));
        self.is_all_ejected.store(is_all_ejected, Relaxed);
        *before = now;
        if !self.panicked.swap(panics, Relaxed) && panics {
            tracing::warn!(backend, "too few instances work, so failing ones get calls too");
        }
    }

    /// Picks an instance that is not among `avoid` if there is another.
    pub(crate) fn pick(
        &self,
        now: Time,
        key: Option<u64>,
        avoid: &[Arc<str>],
    ) -> Result<(Call, Arc<Endpoint>), PickError> {
        let avoid: Vec<&str> = avoid.iter().map(|id| &**id).collect();
        for _ in 0..PICKS {
            let mut call = self.balancer.pick(&PickContext { now, key, avoid: &avoid })?;
            if avoid.contains(&call.id()) {
                call = self.untried(now, &avoid).unwrap_or(call);
            }
            if let Some(endpoint) = self.table.load().get(call.id()) {
                return Ok((call, Arc::clone(endpoint)));
            }
        }
        Err(PickError::NoInstances)
    }

    /// Why a pick has failed, for the log.
    pub(crate) fn explain(&self, error: PickError) -> String {
        let name = if self.name.is_empty() { "the proxy's target" } else { &self.name };
        match error {
            PickError::NoInstances if !self.table.load().is_empty() => {
                format!("all instances of {name} are critical")
            }
            PickError::NoInstances => format!("{name} has no instance, or no leader"),
            error => format!("{name}: {error}"),
        }
    }

    /// An ejected instance may have recovered, so it is better than one that has just failed this request.
    fn untried(&self, now: Time, avoid: &[&str]) -> Option<Call> {
        let listed = Arc::clone(&self.listed.lock());
        let instances = listed.upstreams.instances.iter().map(|upstream| &upstream.instance);
        instances
            .filter(|it| it.weight > 0 && !avoid.contains(&&*it.id))
            .find_map(|it| self.balancer.call(&it.id, now, true))
    }

    /// Whether a healthy instance with a weight is not among these.
    pub(crate) fn has_untried(&self, tried: &[Arc<str>]) -> bool {
        self.untried(Time::ZERO, &Vec::from_iter(tried.iter().map(|id| &**id))).is_some()
    }

    /// Begins a call to the instance with this token, if that is healthy. One that is being drained keeps its clients.
    pub(crate) fn pick_again(&self, now: Time, token: u64) -> Option<(Call, Arc<Endpoint>)> {
        let endpoint = Arc::clone(self.tokens.load().get(&token)?);
        Some((self.balancer.call(&endpoint.id, now, false)?, endpoint))
    }

    pub(crate) fn has_token(&self, token: u64) -> bool {
        self.tokens.load().contains_key(&token)
    }

    pub(crate) fn serves(&self) -> bool {
        self.serves.load(Relaxed) && !self.is_all_ejected.load(Relaxed)
    }

    /// How many instances can be picked.
    pub(crate) fn choices(&self) -> usize {
        self.balancer.set().len()
    }

    pub(crate) fn endpoints(&self) -> Arc<Table> {
        self.table.load_full()
    }

    pub(crate) fn ejections(&self) -> u64 {
        self.ejections.load(Relaxed)
    }

    pub(crate) fn panics(&self) -> bool {
        self.balancer.panics()
    }

    /// In the order of names.
    pub(crate) fn figures(&self) -> Vec<InstanceFigures> {
        let now = self.shared.clock.now();
        let set = self.balancer.set();
        let ejected = self.balancer.ejected();
        let table = self.table.load();
        let mut all: Vec<_> = table
            .values()
            .map(|endpoint| {
                let member = set.members().iter().find(|member| *member.id() == *endpoint.id);
                let mut figures = InstanceFigures {
                    backend: self.name.clone(),
                    id: endpoint.id.to_string(),
                    address: endpoint.address.to_string(),
                    in_flight: member.map_or(0, |member| member.in_flight()),
                    ejected: ejected.contains(&endpoint.id),
                    waiting_connections: endpoint.kept_connections(),
                    latency_us: member
                        .and_then(|member| member.latency(now))
                        .map(|nanos| (nanos / 1e3) as u64),
                    ..InstanceFigures::default()
                };
                endpoint.counts().for_each(|counts| figures.add(counts));
                figures
            })
            .collect();
        all.sort_by(|one, other| one.id.cmp(&other.id));
        all
    }
}

/// The hash of a client's address, for policies that send the same client to the same instance.
pub(crate) fn source_key(address: IpAddr) -> u64 {
    match address.to_canonical() {
        IpAddr::V4(address) => key_of(&address.octets()),
        IpAddr::V6(address) => key_of(&address.octets()),
    }
}

#[cfg(test)]
mod tests {
    use bramah_balance::Outcome;

    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn listed(instances: Vec<Upstream>) -> Arc<Listed> {
        Arc::new(Listed { upstreams: Arc::new(Upstreams { instances }), term: None })
    }

    fn at(id: &str, port: u16) -> Upstream {
        Upstream { instance: Instance::new(id), address: address(port) }
    }

    /// Guarantee F-2: an instance that stays keeps its connections; one that moved is another.
    #[test]
    fn an_instance_is_a_name_at_an_address() {
        let shared = Shared::new(Default::default(), Default::default(), None, None).unwrap();
        let directory =
            Directory::new(String::new(), PolicyKind::Automatic, Treatment::default(), &Arc::new(shared));
        assert!(directory.pick(directory.shared.clock.now(), None, &[]).is_err());
        directory.update(&listed(vec![at("a", 1), at("b", 2)]));
        let before = directory.endpoints();
        directory.update(&listed(vec![at("a", 1), at("b", 3)]));
        let after = directory.endpoints();
        assert!(Arc::ptr_eq(&before["a"], &after["a"]) && !Arc::ptr_eq(&before["b"], &after["b"]));
        let (call, endpoint) = directory.pick(directory.shared.clock.now(), None, &["a".into()]).unwrap();
        assert_eq!(endpoint.address, address(3));
        assert_eq!(call.member().latency(call.begun_at()), None);
        call.end(directory.shared.clock.now(), Outcome::Success);
        let latency = |directory: &Directory| {
            let (call, _) = directory.pick(directory.shared.clock.now(), None, &["a".into()]).unwrap();
            call.member().latency(call.begun_at()).is_some()
        };
        assert!(latency(&directory), "it is known");
        directory.update(&listed(vec![at("a", 1), at("b", 4)]));
        assert!(!latency(&directory), "that was the one at the address before");
    }
}
