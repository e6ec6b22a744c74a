//! What a storm observes of locks, ephemeral nodes and transactions: what applications rely on, and samples
//! of the state of every replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bramah_checkers::check::Report;
use bramah_checkers::check::locks::{Delay, Hold, Sample, check_delays, check_holds, check_queues};
use bramah_machine::{Path, SessionId, State};
use parking_lot::Mutex;

use crate::engine;

/// Number of locks that applications use.
pub(super) const LOCKS: u64 = 3;
/// The lock-delay of the first lock; the others have none.
pub(super) const LOCK_DELAY_MS: u64 = 3_000;
/// Transactions move values between these counters, so their sum is always zero.
pub(super) const PAIR: [&str; 2] = ["/pair-a", "/pair-b"];
/// The counter of callers without a session and without a key.
pub(super) const KEYLESS: &str = "/keyless";
/// If two samples of a replica are further apart in the time of the cell, they show nothing about a
/// lock-delay, which may have ended in between.
const DENSE_MS: u64 = 600;
const NS_PER_MS: u64 = 1_000_000;

/// The name of a lock.
pub(super) fn lock(key: u64) -> String {
    format!("/lock-{key}")
}

/// The records. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Observations(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    holds: Vec<Hold>,
    samples: Vec<Sample>,
    delays: Vec<Delay>,
    /// The newest sequencer that each guarded resource has seen.
    fences: BTreeMap<Arc<str>, (u64, u64)>,
    last: BTreeMap<u64, LastSample>,
    /// The increments of counters that nothing else changes.
    increments: BTreeMap<&'static str, IncrementCounts>,
    /// Texts that only authorized principals may get.
    secrets: Vec<String>,
    /// How many answers an unauthorized client got that tried to learn secrets.
    heard: u64,
    anomalies: BTreeSet<String>,
}

/// Increments of a counter by one, with the answers to their callers.
#[derive(Clone, Copy, Default)]
struct IncrementCounts {
    attempted: i64,
    done: i64,
    undone: i64,
}

/// The last sample of a replica.
#[derive(Default)]
struct LastSample {
    cell_ms: u64,
    holders: BTreeMap<u64, Vec<(u64, u64)>>,
    /// Since when the holder of each lock is known to be dead, by the time of the cell.
    dead: BTreeMap<u64, u64>,
}

impl Observations {
    /// Records how long an application relied on a lock.
    pub(super) fn record_hold(&self, hold: Hold) {
        self.0.lock().holds.push(hold);
    }

    /// Records when a lock was acquired after the death of its holder.
    pub(super) fn record_delay(&self, delay: Delay) {
        self.0.lock().delays.push(delay);
    }

    /// Writes to the resource that a lock guards. Returns `false` if a newer holder has already written.
    pub(super) fn write_guarded(&self, lock: &Arc<str>, sequencer: (u64, u64)) -> bool {
        let mut entries = self.0.lock();
        let newest = entries.fences.entry(Arc::clone(lock)).or_default();
        let fits = sequencer >= *newest;
        *newest = sequencer.max(*newest);
        fits
    }

    /// Records that a client increments a counter, with unknown outcome so far.
    pub(super) fn record_attempt(&self, counter: &'static str) {
        self.0.lock().increments.entry(counter).or_default().attempted += 1;
    }

    /// Records the outcome: it was done, or certainly not.
    pub(super) fn record_outcome(&self, counter: &'static str, done: bool) {
        let mut entries = self.0.lock();
        let count = entries.increments.entry(counter).or_default();
        *(if done { &mut count.done } else { &mut count.undone }) += 1;
    }

    /// Records a text that only authorized principals may get from now on.
    pub(super) fn add_secret(&self, secret: String) {
        self.0.lock().secrets.push(secret);
    }

    /// Checks an answer to somebody who may read nothing that is hidden.
    pub(super) fn check_answer(&self, from: &str, told: &str) {
        let mut entries = self.0.lock();
        entries.heard += 1;
        if let Some(secret) = entries.secrets.iter().find(|secret| told.contains(&***secret)) {
            let anomaly =
                format!("{from} reveals the secret {secret} to somebody who may not read it: {told}");
            entries.anomalies.insert(anomaly);
        }
    }

    /// The number of such answers.
    pub(super) fn answer_count(&self) -> u64 {
        self.0.lock().heard
    }

    /// Records an anomaly.
    pub(super) fn report(&self, anomaly: String) {
        self.0.lock().anomalies.insert(anomaly);
    }

    /// Checks a sample of a replica's state. `closing` are the sessions that their clients have ended, or are
    /// about to end.
    pub(super) fn check_sample(&self, replica: u64, applied: u64, state: &State, closing: &BTreeSet<u64>) {
        let mut entries = self.0.lock();
        let entries = &mut *entries;
        for key in 0..LOCKS {
            entries.samples.extend(sample(replica, applied, key, state));
        }
        entries.anomalies.extend(unequal_pair(replica, applied, state));
        let last = entries.last.entry(replica).or_default();
        entries.delays.extend(last.compare(state, closing));
    }

    /// Checks that nothing of the sessions remains when there are none, and that the counters have the
    /// expected values. `replayed`: copies of what clients sent have arrived.
    pub(super) fn check_end(&self, replica: u64, state: &State, replayed: bool) {
        let ephemeral: Vec<&str> =
            state.nodes().filter(|(_, node)| node.stat().ephemeral).map(|(path, _)| path.as_str()).collect();
        let held = state.locks().filter(|lock| lock.holders().next().is_some()).count();
        let left = (ephemeral.len(), state.handle_count(), held);
        if left != (0, 0, 0) {
            self.report(format!(
                "replica {replica} has no sessions, but still has the ephemeral nodes {ephemeral:?}, {} handles and {held} held locks",
                state.handle_count()
            ));
        }
        let increments = self.0.lock().increments.clone();
        for (path, count) in increments {
            let value = counter(state, path).unwrap_or(0);
            let most =
                if replayed { most_after_a_replay(path, count) } else { count.attempted - count.undone };
            if !(count.done..=most).contains(&value) {
                let IncrementCounts { attempted, done, undone } = count;
                self.report(format!(
                    "of {attempted} increments of {path}, {done} were certainly done and {undone} certainly not, but replica {replica} has the value {value}"
                ));
            }
        }
    }

    /// The anomalies, and the reports of the checkers.
    pub(super) fn check(&self) -> (Vec<String>, [Report; 3]) {
        let entries = self.0.lock();
        let reports =
            [check_holds(&entries.holds), check_queues(&entries.samples), check_delays(&entries.delays)];
        (entries.anomalies.iter().cloned().collect(), reports)
    }
}

/// A copy of a refused call may have been done, and a call without a session or a key is done for each copy.
fn most_after_a_replay(path: &str, count: IncrementCounts) -> i64 {
    if path == KEYLESS { i64::MAX } else { count.attempted }
}

fn sample(replica: u64, applied: u64, key: u64, state: &State) -> Option<Sample> {
    let path = Path::parse(&lock(key)).ok()?;
    let instance = state.node(&path)?.instance;
    let found = state.lock(&path)?;
    Some(Sample {
        replica,
        applied,
        lock: (path.as_str().into(), instance),
        holders: found.holders().map(|(session, handle, _)| (session.0, handle.0)).collect(),
        waiters: found.queue().map(|(number, it)| (it.session.0, it.handle.0, number)).collect(),
    })
}

/// Guarantee N-9: no state shows a part of a transaction.
fn unequal_pair(replica: u64, applied: u64, state: &State) -> Option<String> {
    let one = counter(state, PAIR[0])?;
    let other = counter(state, PAIR[1]).unwrap_or(0);
    (one + other != 0).then(|| {
        format!(
            "replica {replica} shows a part of a transaction at entry {applied}: {PAIR:?} are {one} and {other}"
        )
    })
}

fn counter(state: &State, path: &str) -> Option<i64> {
    state.get_counter(&Path::parse(path).ok()?).ok().map(|(value, _)| value)
}

impl LastSample {
    /// Compares with the previous sample, and finds locks that were acquired after the death of their holder.
    fn compare(&mut self, state: &State, closing: &BTreeSet<u64>) -> Vec<Delay> {
        let cell_ms = state.time_ms();
        let dense = cell_ms >= self.cell_ms && cell_ms - self.cell_ms < DENSE_MS;
        let mut found = Vec::new();
        // Only the first lock has a lock-delay.
        let key = 0;
        let now = sample(0, 0, key, state).map(|sample| sample.holders).unwrap_or_default();
        let before = self.holders.insert(key, now.clone()).unwrap_or_default();
        let is_dead =
            |session: u64| state.session(SessionId(session)).is_none() && !closing.contains(&session);
        if before.iter().any(|holder| !now.contains(holder) && is_dead(holder.0)) {
            self.dead.insert(key, cell_ms);
        }
        let died = self.dead.get(&key).copied();
        if let Some(died) = died.filter(|_| now.iter().any(|holder| !before.contains(holder))) {
            self.dead.remove(&key);
            if dense {
                let next = self.cell_ms * NS_PER_MS;
                let died = died * NS_PER_MS;
                let delay = LOCK_DELAY_MS * NS_PER_MS;
                found.push(Delay { lock: lock(key).into(), died, next, delay });
            }
        }
        if !dense {
            self.dead.remove(&key);
        }
        self.cell_ms = cell_ms;
        found
    }
}

/// The present time, as in the records.
pub(super) fn now_ns() -> u64 {
    engine::now_ns()
}
