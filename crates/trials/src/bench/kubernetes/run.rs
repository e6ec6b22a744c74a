//! What the threads of one run share.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use xtask::processes::lock;

use super::client::Client;
use super::contents::Contents;
use super::latency::Sample;
use super::model::Kind;
use super::plan::Plan;

/// The deadline of every wait and of all retries of a call.
pub(super) const PATIENCE: Duration = Duration::from_secs(600);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What the store has acknowledged.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Ledger {
    pub(super) contents: [Contents; Kind::ALL.len()],
    pub(super) writes: [u64; Kind::ALL.len()],
    /// The keys and values of all puts.
    pub(super) written_bytes: u64,
}

impl Ledger {
    pub(super) fn data_bytes(&self) -> u64 {
        self.contents.iter().map(|contents| contents.bytes as u64).sum()
    }

    /// The size of all versions that were overwritten or deleted.
    pub(super) fn replaced_bytes(&self) -> u64 {
        self.written_bytes - self.data_bytes()
    }
}

/// What the writer has seen.
#[derive(Default)]
pub(super) struct Record {
    pub(super) ledger: Ledger,
    pub(super) latencies: Vec<Sample>,
    /// How late the writer noticed that writes were due.
    pub(super) lateness: Vec<Sample>,
    pub(super) unfinished: usize,
}

pub(super) struct Endpoint {
    pub(super) address: String,
    /// Clients avoid a replica from its kill until it has caught up, as they would behind a readiness probe.
    pub(super) is_ready: AtomicBool,
}

pub(super) struct Run {
    pub(super) name: &'static str,
    pub(super) plan: Plan,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) record: Mutex<Record>,
    /// What happened when. An activity under way ends at `Duration::MAX`.
    pub(super) activities: Mutex<Vec<(&'static str, Range<Duration>)>>,
    /// How often each error occurred that a client recovers from.
    pub(super) errors: Mutex<BTreeMap<String, u64>>,
    pub(super) watch_events: AtomicU64,
    pub(super) event_lease: AtomicU64,
    /// The part of [`Ledger::replaced_bytes`] that was compacted.
    pub(super) compacted_bytes: AtomicU64,
    pub(super) load_ends: AtomicBool,
    failure: OnceLock<String>,
    began: Instant,
}

impl Run {
    pub(super) fn new(name: &'static str, plan: Plan, addresses: Vec<String>) -> Self {
        Run {
            name,
            plan,
            endpoints: addresses
                .into_iter()
                .map(|address| Endpoint { address, is_ready: false.into() })
                .collect(),
            record: Mutex::default(),
            activities: Mutex::default(),
            errors: Mutex::default(),
            watch_events: 0.into(),
            event_lease: 0.into(),
            compacted_bytes: 0.into(),
            load_ends: false.into(),
            failure: OnceLock::new(),
            began: Instant::now(),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    pub(super) fn say(&self, text: &str) {
        eprintln!("{} {:>4} s: {text}", self.name, self.now().as_secs());
    }

    pub(super) fn ledger(&self) -> Ledger {
        lock(&self.record).ledger
    }

    /// The gigabytes of current keys and values, and the same with the history that the store has to keep.
    pub(super) fn gigabytes(&self) -> [f64; 2] {
        let compacted = self.compacted_bytes.load(Relaxed);
        let ledger = self.ledger();
        [ledger.data_bytes(), ledger.written_bytes - compacted].map(|bytes| bytes as f64 / 1e9)
    }

    /// Makes an error end all threads.
    pub(super) fn end_on_error<T>(&self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.failure.get_or_init(|| format!("{error:#}"))).ok()
    }

    /// Returns the first error that ended the run.
    pub(super) fn check(&self) -> Result<()> {
        self.failure.get().map_or(Ok(()), |failure| bail!("{failure}"))
    }

    pub(super) fn count_error(&self, error: String) {
        let mut errors = lock(&self.errors);
        if !errors.contains_key(&error) {
            self.say(&error);
        }
        *errors.entry(error).or_default() += 1;
    }

    /// Records `work` as an activity, and returns its seconds.
    pub(super) fn during(&self, name: &'static str, work: impl FnOnce() -> Result<()>) -> Result<f64> {
        let began = self.now();
        let index = {
            let mut activities = lock(&self.activities);
            activities.push((name, began..Duration::MAX));
            activities.len() - 1
        };
        work().context(name)?;
        let ended = self.now();
        lock(&self.activities)[index].1.end = ended;
        Ok((ended - began).as_secs_f64())
    }

    /// Returns false at once when the load ends.
    pub(super) fn sleep_until(&self, time: Duration) -> bool {
        while !self.load_ends.load(Relaxed) && self.failure.get().is_none() {
            let Some(left) = time.checked_sub(self.now()) else { return true };
            thread::sleep(left.min(RETRY_PAUSE));
        }
        false
    }

    pub(super) fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let began = Instant::now();
        loop {
            self.check()?;
            match attempt() {
                Err(_) if began.elapsed() < PATIENCE => thread::sleep(RETRY_PAUSE / 2),
                result => return result.with_context(|| format!("not within {PATIENCE:?}")),
            }
        }
    }

    /// The replica of an API server: its own, or the next one that is ready.
    pub(super) fn address(&self, api_server: usize) -> Result<&str> {
        let mut endpoints = self.endpoints.iter().cycle().skip(api_server).take(self.endpoints.len());
        Ok(&endpoints
            .find(|endpoint| endpoint.is_ready.load(Relaxed))
            .context("no replica is ready")?
            .address)
    }

    /// Makes calls for an API server, and repeats them after an error.
    pub(super) fn call<T>(
        &self,
        api_server: usize,
        what: &str,
        mut calls: impl FnMut(&mut Client) -> Result<T>,
    ) -> Result<T> {
        self.retry(|| {
            let result = calls(&mut Client::open(self.address(api_server)?)?);
            result.inspect_err(|error| self.count_error(format!("{what}: {error:#}")))
        })
    }

    /// Checks that each replica has exactly what was acknowledged. No write may be under way.
    pub(super) fn verify_replicas(&self) -> Result<()> {
        for replica in 0..self.endpoints.len() {
            for (kind, written) in Kind::ALL.into_iter().zip(self.ledger().contents) {
                let found =
                    self.call(replica, "list", |client| client.list(kind, 0, self.plan.range_stream))?;
                ensure!(
                    found == written,
                    "replica {} has {found:?} in {}, but {written:?} was acknowledged",
                    replica + 1,
                    kind.prefix()
                );
            }
        }
        Ok(())
    }
}
