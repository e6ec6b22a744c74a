//! An instance: its description, and what its calls show.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::decaying::Decaying;
use crate::{SlowStart, Time};

/// The description of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Instance {
    /// Its name, unique in the set. Consistent hashing uses it.
    pub id: Arc<str>,
    /// Its relative share of the calls. An instance with weight 0 is being drained, and never gets new calls.
    pub weight: u32,
    /// Its zone, or empty if unknown. If the zone changes, it counts as a new instance.
    pub zone: Arc<str>,
    /// Its address, or empty if the balancer does not need it. If the address changes, it counts as a new
    /// instance, because the old state no longer applies.
    pub address: Arc<str>,
    /// Whether its health checks pass.
    pub healthy: bool,
}

impl Instance {
    /// A healthy instance of weight 1, without a zone and an address.
    pub fn new(id: impl Into<Arc<str>>) -> Self {
        Instance { id: id.into(), weight: 1, zone: "".into(), address: "".into(), healthy: true }
    }

    /// The same instance with this weight.
    #[must_use]
    pub fn with_weight(self, weight: u32) -> Self {
        Instance { weight, ..self }
    }

    /// The old name of [`with_weight`](Self::with_weight).
    #[deprecated(note = "renamed to `with_weight`")]
    #[must_use]
    pub fn weighing(self, weight: u32) -> Self {
        self.with_weight(weight)
    }

    /// The same instance in this zone.
    #[must_use]
    pub fn in_zone(self, zone: impl Into<Arc<str>>) -> Self {
        Instance { zone: zone.into(), ..self }
    }

    /// The same instance at this address.
    #[must_use]
    pub fn at(self, address: impl Into<Arc<str>>) -> Self {
        Instance { address: address.into(), ..self }
    }

    /// The same instance with failing health checks.
    #[must_use]
    pub fn unhealthy(self) -> Self {
        Instance { healthy: false, ..self }
    }
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Outcome {
    /// The call got a response that does not indicate an instance fault.
    Success,
    /// The instance was at fault: it returned an internal error, lost the connection, or missed the deadline.
    Failure,
    /// The caller cancelled the call. Its duration is only a lower bound on the instance's latency.
    Cancelled,
}

/// How the load of an instance is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct LoadSettings {
    /// Without samples, the average latency decays to 1/e in this time. The default is 10 s, as in Finagle.
    pub latency_decay: Duration,
    /// A failed call counts as in flight for about this long after its end, with decreasing weight. Otherwise
    /// an instance that fails immediately would look like the fastest one, and attract all calls. Zero:
    /// failures do not count. Default: 1 s.
    pub failure_lasts: Duration,
}

impl Default for LoadSettings {
    fn default() -> Self {
        LoadSettings { latency_decay: Duration::from_secs(10), failure_lasts: Duration::from_secs(1) }
    }
}

/// What all members of a balancer share.
#[derive(Debug)]
pub(crate) struct Rules {
    pub(crate) load: LoadSettings,
    pub(crate) slow_start: SlowStart,
    /// After this many failures in a row, a member is to be ejected; 0: never.
    pub(crate) failures_in_a_row: u32,
    /// When the balancer has something to do next, in nanoseconds.
    pub(crate) due: AtomicU64,
}

impl Rules {
    pub(crate) fn new(load: LoadSettings, slow_start: SlowStart, failures_in_a_row: u32) -> Self {
        Rules { load, slow_start, failures_in_a_row, due: AtomicU64::new(0) }
    }
}

/// The calls in flight at all members of a zone.
#[derive(Debug, Default)]
pub(crate) struct ZoneLoad(pub(crate) AtomicU64);

/// Failures with less weight than this no longer count: one failure after three times `failure_lasts`.
const NEGLIGIBLE: f32 = 0.05;
/// The value of `Member::warming` after slow start.
const WARM: u64 = u64::MAX;
/// Calls and successes since the last check: two numbers of 32 bits in one word.
const ONE_CALL: u64 = 1 << 32;

/// An instance in use, with its live state, which it keeps when the set changes.
#[derive(Debug)]
pub struct Member {
    id: Arc<str>,
    zone: Arc<str>,
    rules: Arc<Rules>,
    zone_load: Arc<ZoneLoad>,
    in_flight: AtomicU32,
    in_a_row: AtomicU32,
    latency: Decaying,
    failures: Decaying,
    warming: AtomicU64,
    counted: AtomicU64,
    ejection_due: AtomicBool,
    /// Its last call got no connection.
    unreachable: AtomicBool,
}

impl Member {
    pub(crate) fn new(instance: &Instance, rules: Arc<Rules>, zone_load: Arc<ZoneLoad>) -> Self {
        Member {
            id: instance.id.clone(),
            zone: instance.zone.clone(),
            rules,
            zone_load,
            in_flight: AtomicU32::new(0),
            in_a_row: AtomicU32::new(0),
            latency: Decaying::default(),
            failures: Decaying::default(),
            warming: AtomicU64::new(WARM),
            counted: AtomicU64::new(0),
            ejection_due: AtomicBool::new(false),
            unreachable: AtomicBool::new(false),
        }
    }

    /// The instance name.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The zone of the instance; empty if unknown.
    pub fn zone(&self) -> &str {
        &self.zone
    }

    pub(crate) fn zone_load(&self) -> &Arc<ZoneLoad> {
        &self.zone_load
    }

    /// The number of calls that have begun and not ended.
    pub fn in_flight(&self) -> u32 {
        self.in_flight.load(Relaxed)
    }

    /// The number of calls in flight, plus the decaying count of recent failures.
    pub fn busy(&self, now: Time) -> f64 {
        f64::from(self.in_flight()) + self.fading_failures(now)
    }

    fn fading_failures(&self, now: Time) -> f64 {
        let failures = self.failures.get(now, self.rules.load.failure_lasts);
        // Among idle instances, the smallest remainder would decide, and one failure would keep calls away
        // for minutes.
        if failures < NEGLIGIBLE { 0.0 } else { f64::from(failures) }
    }

    /// Moving average of the latency in nanoseconds, which follows peaks immediately; `None` before the first
    /// response.
    pub fn latency(&self, now: Time) -> Option<f64> {
        let latency = self.latency.get(now, self.rules.load.latency_decay);
        (latency > 0.0).then_some(f64::from(latency))
    }

    /// Begins a call. Each must be ended with [`end`](Self::end) or [`forget`](Self::forget).
    pub fn begin(&self) {
        self.in_flight.fetch_add(1, Relaxed);
        self.zone_load.0.fetch_add(1, Relaxed);
    }

    /// Begins a call unless `most` or more are in flight.
    pub fn begin_below(&self, most: u32) -> bool {
        let begun = self.in_flight.fetch_update(Relaxed, Relaxed, |count| (count < most).then(|| count + 1));
        if begun.is_ok() {
            self.zone_load.0.fetch_add(1, Relaxed);
        }
        begun.is_ok()
    }

    /// Ends a call that says nothing about the instance, such as one that was never sent.
    pub fn forget(&self) {
        self.in_flight.fetch_sub(1, Relaxed);
        self.zone_load.0.fetch_sub(1, Relaxed);
    }

    /// Ends a call that began at `begun`.
    pub fn end(&self, begun: Time, now: Time, outcome: Outcome) {
        self.forget();
        let latency = (now.since(begun).as_nanos() as f32).max(1.0);
        let decay = self.rules.load.latency_decay;
        match outcome {
            Outcome::Success => {
                self.latency.peak(now, latency, decay);
                self.in_a_row.store(0, Relaxed);
                self.counted.fetch_add(ONE_CALL + 1, Relaxed);
            }
            Outcome::Failure => {
                // A fast failure is not a fast answer: it never lowers the average, and never begins one.
                if self.latency(now).is_some() {
                    self.latency.raise(now, latency, decay);
                }
                self.failed(now);
            }
            Outcome::Cancelled => self.latency.raise(now, latency, decay),
        }
    }

    pub(crate) fn set_unreachable(&self, unreachable: bool) {
        self.unreachable.store(unreachable, Relaxed);
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.unreachable.load(Relaxed)
    }

    fn failed(&self, now: Time) {
        let lasts = self.rules.load.failure_lasts;
        if !lasts.is_zero() {
            self.failures.add(now, 1.0, lasts);
        }
        self.counted.fetch_add(ONE_CALL, Relaxed);
        let in_a_row = self.in_a_row.fetch_add(1, Relaxed).saturating_add(1);
        if self.rules.failures_in_a_row > 0 && in_a_row == self.rules.failures_in_a_row {
            self.ejection_due.store(true, Relaxed);
            self.rules.due.fetch_min(now.nanos(), Relaxed);
        }
    }

    /// Whether the instance has had too many failures in a row since the last check, or has failed without a
    /// break since then: at that time, it was perhaps not possible to eject another one.
    pub(crate) fn take_ejection_due(&self) -> bool {
        let enough = self.rules.failures_in_a_row;
        let goes_on = enough > 0 && self.in_a_row.load(Relaxed) >= enough;
        self.ejection_due.load(Relaxed) && self.ejection_due.swap(false, Relaxed) || goes_on
    }

    /// The number of calls that ended since the last check, and how many of them succeeded.
    pub(crate) fn take_counts(&self) -> (u32, u32) {
        let counted = self.counted.swap(0, Relaxed);
        ((counted >> 32) as u32, counted as u32)
    }

    /// Begins slow start, with a small share and without recorded failures.
    pub(crate) fn begin_slow_start(&self, now: Time) {
        self.in_a_row.store(0, Relaxed);
        self.ejection_due.store(false, Relaxed);
        self.counted.store(0, Relaxed);
        if !self.rules.slow_start.window.is_zero() {
            self.warming.store(now.nanos().min(WARM - 1), Relaxed);
        }
    }

    /// When slow start ends, if it has not.
    pub(crate) fn warm_at(&self, now: Time) -> Option<Time> {
        let since = self.warming.load(Relaxed);
        let over = Time::from_nanos(since) + self.rules.slow_start.window;
        (since != WARM && over > now).then_some(over)
    }

    /// The fraction of the weight that currently applies, which is less than 1 during slow start.
    pub fn warmth(&self, now: Time) -> f64 {
        match self.warming.load(Relaxed) {
            WARM => 1.0,
            since => self.rules.slow_start.share(Time::from_nanos(since), now),
        }
    }
}
