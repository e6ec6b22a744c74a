//! The result of a storm: runs every checker over all records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bramah_checkers::check::{digests, exactly_once, linear, sessions};
use bramah_checkers::history::{Counts, History};
use serde::Serialize;

use super::Storm;
use super::client::{KEYS, counter};
use super::timeline::Note;

/// How long after its lease a session may still exist: each change of leader gives it a full lease again.
const LATEST_END: Duration = Duration::from_secs(120);

/// Minimum number of answers in a storm of 30 s; with fewer, the cell did not serve its clients.
const FEWEST_ANSWERS: u64 = 10;

/// If workers pause for longer, there is no minimum.
const MAX_THINK_TIME: Duration = Duration::from_secs(1);

/// The result of a storm.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The seed of all randomness.
    pub seed: u64,
    /// Simulated time in milliseconds.
    pub simulated_ms: u64,
    /// Real time in milliseconds, including the checks. The caller measures it, because time within the storm
    /// is simulated.
    pub took_ms: u64,
    /// Number of operations that were checked.
    pub operations: u64,
    /// How many had each kind of outcome.
    pub outcomes: Counts,
    /// Number of events that were checked.
    pub events: u64,
    /// Number of keys that were checked, and of those for which the checker could not decide whether they are
    /// linearizable.
    pub keys: u64,
    /// See `keys`.
    pub undecided: u64,
    /// How much of the keyspace was checked.
    pub keyspace: KeyspaceCounts,
    /// Number of the operations that a cache answered.
    pub cache_hits: u64,
    /// What must never happen, but did.
    pub anomalies: Vec<String>,
    /// How many faults of each kind had an effect.
    pub faults: BTreeMap<String, u64>,
    /// How long clients were not served after each crash of a leader, in microseconds
    /// (`Plan::leader_crashes`).
    pub failovers_us: Vec<u64>,
    /// A number that is the same if everything happened in the same way.
    pub fingerprint: u64,
    /// The events of the storm.
    #[serde(skip)]
    pub timeline: Vec<Note>,
    /// The calls of clients, and their answers.
    #[serde(skip)]
    pub history: History,
}

/// How much of the keyspace a storm has checked.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct KeyspaceCounts {
    /// Reads, writes and transactions.
    pub calls: u64,
    /// The revisions that they and the ends of leases made.
    pub revisions: u64,
    /// Responses to watches.
    pub watch_responses: u64,
    /// Grants, renewals and ends of leases.
    pub lease_events: u64,
}

pub(super) fn check(storm: Storm) -> Report {
    let mut history = storm.recorder.history();
    history.doubt_until(storm.replayed_until);
    let [events, sessions] = storm.watch.check(&history, rules(&storm));
    let others = [exactly_once::check(&history, &finals(&storm)), digests::check(&storm.digests)];
    let (wrong, locks) = storm.observations.check();
    let keyspace = storm.journal.check(lease_rules(&storm));
    let checked = events.checked;
    let mut anomalies = storm.watch.anomalies();
    anomalies.extend(wrong);
    let seen = [
        ("events", events.checked),
        ("sessions", sessions.checked),
        ("digests", others[1].checked),
        ("locks", locks[0].checked),
        ("queues", locks[1].checked),
        ("calls of the keyspace", keyspace[0].checked),
        ("watches of the keyspace", keyspace[1].checked),
    ];
    anomalies.extend(too_little(&storm, history.counts().answered, &seen));
    for report in [&events, &sessions].into_iter().chain(&others).chain(&locks).chain(&keyspace) {
        anomalies.extend(report.anomalies.iter().cloned());
    }
    let keyspace = KeyspaceCounts {
        calls: keyspace[0].checked,
        revisions: storm.journal.newest_revision() as u64 - 1,
        watch_responses: keyspace[1].checked,
        lease_events: keyspace[2].checked,
    };
    Report { events: checked, keyspace, ..of_history(&storm, history, anomalies) }
}

/// Checks that the history is linearizable, and reports that with the other anomalies.
pub(super) fn of_history(storm: &Storm, history: History, mut anomalies: Vec<String>) -> Report {
    let linear = linear::check(&history, linear::STEPS);
    anomalies.extend(linear.anomalies);
    Report {
        seed: storm.plan.seed,
        simulated_ms: storm.engine.now_ms(),
        took_ms: 0,
        operations: history.counts().total(),
        outcomes: history.counts(),
        events: 0,
        keys: history.by_key().len() as u64,
        undecided: linear.undecided.len() as u64,
        keyspace: KeyspaceCounts::default(),
        cache_hits: storm.cache_hits(),
        anomalies,
        faults: storm.fired.iter().map(|(name, times)| ((*name).to_owned(), *times)).collect(),
        failovers_us: storm.failovers_us.clone(),
        fingerprint: storm.fingerprint(&history),
        timeline: storm.timeline.notes(),
        history,
    }
}

/// A storm in which hardly anything happened proves nothing, even without anomalies.
fn too_little(storm: &Storm, answered: u64, seen: &[(&str, u64)]) -> Vec<String> {
    let mut missing: Vec<String> = seen
        .iter()
        .filter(|(_, checked)| *checked == 0)
        .map(|(what, _)| format!("there were no {what} to check"))
        .collect();
    let plan = &storm.plan;
    let is_busy = plan.leader_crashes == 0 && plan.think <= MAX_THINK_TIME;
    let floor = if is_busy { FEWEST_ANSWERS * plan.seconds.min(30) / 30 } else { 1 };
    if answered < floor {
        missing.push(format!("only {answered} calls were answered, but there should be at least {floor}"));
    }
    missing
}

/// The limits allow for clocks that differ by 2 %, as clients do (guarantee S-4). Sessions continue while
/// there is no leader, so the check is only that they end at all.
fn rules(storm: &Storm) -> sessions::Rules {
    let observed_until = storm.engine.now_ms() * 1_000_000;
    // Leaders that crash during lasting faults continue the chain of leases.
    let bound = LATEST_END.as_nanos() as u64 + storm.lasting_until_ms * 1_000_000;
    // That fault tries the margin of caches, which is wider than that of sessions.
    let drift_ppm = if storm.fired.contains_key("cache drift") { 150_000 } else { 20_000 };
    sessions::Rules { drift_ppm, bound, observed_until }
}

/// A lease of the keyspace follows the clock of the leader, with no margin. So it may end early only in a storm in which
/// clocks run up to 10 % fast.
pub(super) fn lease_rules(storm: &Storm) -> sessions::Rules {
    let has_drift = storm.fired.contains_key("clock rate");
    sessions::Rules { drift_ppm: if has_drift { 100_000 } else { 0 }, ..rules(storm) }
}

/// The final counters in the state of the replica that has applied most. The digests show whether the others
/// have the same.
fn finals(storm: &Storm) -> BTreeMap<Arc<str>, i64> {
    let cells = storm.members().filter_map(super::Replica::cell);
    let Some(cell) = cells.max_by_key(|cell| cell.status().applied_index) else { return BTreeMap::new() };
    let view = cell.view();
    let counters = (0..KEYS).map(counter).filter_map(|path| {
        let known = bramah_machine::Path::parse(&path).ok()?;
        Some((path.as_str().into(), view.get_counter(&known).ok()?.0))
    });
    counters.collect()
}
