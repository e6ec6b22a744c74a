//! Reports the replica's memory to the cell, and warns before memory, quota or history run out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::internal::{MemoryUse, next_tick};
use bramah_cell::{Cell, Memory};
use bramah_machine::internal::SetCapacity;
use bramah_machine::{Path, State};
use bramah_wire::v1::Warning;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::admission::Budget;
use crate::reports::process::memory_limit::gauge;

/// Log filters and programs that read the log know this name.
const LOG_TARGET: &str = "bramah_server_front::warnings::room";

/// The topics of the warnings.
pub(crate) const MEMORY: &str = "memory";
pub(crate) const QUOTA: &str = "quota";
pub const HISTORY: &str = "history";
pub const CONSUL: &str = "consul";

/// The shortest and the longest time between two checks.
const TICK: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));
/// The next check comes before growth at this rate could use up the free memory.
const GROWTH_BYTES_PER_MS: u64 = 4 << 20;

/// A warning that returns within this time is not logged again.
const QUIET_TIME: Duration = Duration::from_secs(30);

/// The text of a warning while it holds, and when it was last set.
type Noted = (Option<String>, Instant);

/// The current warnings by topic. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Room {
    pub memory_limit: Option<u64>,
    /// The warnings whose end is not logged yet.
    logged: Arc<Mutex<BTreeMap<&'static str, Noted>>>,
}

impl Room {
    pub fn warnings(&self) -> Vec<Warning> {
        self.logged.lock().iter().flat_map(|(topic, (text, _))| super::about(topic, text.clone())).collect()
    }

    /// Sets or ends a warning. The log gets its beginning and its end.
    pub fn note(&self, about: &'static str, warning: Option<String>) {
        let mut logged = self.logged.lock();
        match (logged.get_mut(about), warning) {
            (None, None) => {}
            (None, Some(text)) => {
                tracing::warn!(target: LOG_TARGET, about, "{text}");
                logged.insert(about, (Some(text), Instant::now()));
            }
            (Some(noted), Some(text)) => *noted = (Some(text), Instant::now()),
            (Some((text, set)), None) if set.elapsed() < QUIET_TIME => *text = None,
            (Some(_), None) => {
                logged.remove(about);
                tracing::info!(target: LOG_TARGET, about, "this warning has ended");
            }
        }
    }

    /// Runs for as long as it is polled.
    pub async fn watch(self, cell: Cell, clients: Arc<Budget>) {
        let gauge = self.memory_limit.map(gauge);
        loop {
            let mut tick = TICK.1;
            if let Some(used @ MemoryUse { limit, resident, .. }) = gauge.as_ref().map(|gauge| gauge()) {
                let memory = cell.report_memory(limit, resident);
                clients.fit_into(used.headroom());
                tick = Duration::from_millis(limit.saturating_sub(resident) / GROWTH_BYTES_PER_MS);
                self.note(MEMORY, cell.read(|state| about_memory(state, memory, limit, resident)));
            }
            self.note(QUOTA, cell.read(about_quota));
            next_tick(&cell, tick.clamp(TICK.0, TICK.1)).await;
        }
    }
}

/// Whether it is time to warn.
pub fn is_nearly_full(used: u64, limit: u64) -> bool {
    used as f64 > 0.7 * limit as f64
}

pub fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// The history does not count here, because it is compacted to make room.
fn data_bytes(state: &State) -> u64 {
    state.memory_bytes() - state.keyspace().store().history_bytes()
}

fn about_memory(state: &State, memory: Memory, limit: u64, resident: u64) -> Option<String> {
    const ADVICE: &str = "delete data, or give this replica more memory";
    let data = data_bytes(state);
    if memory.is_short {
        let [resident, limit] = [resident, limit].map(mebibytes);
        return Some(format!("the process uses {resident} of its memory limit of {limit}: {ADVICE}"));
    }
    if is_nearly_full(data, memory.capacity) && memory.is_limited_by_disk {
        let [data, capacity] = [data, memory.capacity].map(mebibytes);
        return Some(format!(
            "the data takes {data} of the {capacity} for which this replica's disk has room: delete data, or enlarge the disk"
        ));
    }
    if is_nearly_full(data, memory.capacity) {
        let [data, capacity, limit] = [data, memory.capacity, limit].map(mebibytes);
        return Some(format!(
            "the data takes {data} of the {capacity} that fit into the memory limit of {limit}: {ADVICE}"
        ));
    }
    about_capacity(state)
}

/// The voter that sets the capacity cannot warn while it is down.
fn about_capacity(state: &State) -> Option<String> {
    let data = data_bytes(state);
    state.capacity().filter(|capacity| is_nearly_full(data, *capacity)).map(|capacity| {
        let resource = if SetCapacity::of(state).is_of_disk { "disk space" } else { "memory" };
        let [data, capacity] = [data, capacity].map(mebibytes);
        format!(
            "the data takes {data}, and another voter limits it to {capacity}: delete data, give that voter more {resource}, \
             or remove it if it is down for good"
        )
    })
}

fn about_quota(state: &State) -> Option<String> {
    let root = Path::root();
    let keyspace = state.keyspace();
    let (used, quota) = match state.quota(&root).ok()?.bytes {
        Some(quota) => (state.usage(&root).ok()?.bytes, quota),
        None if state.capacity().is_none() => (keyspace.bytes(), state.keyspace_quota()),
        None => return None,
    };
    let data = used - keyspace.store().history_bytes();
    is_nearly_full(data, quota).then(|| {
        let [data, quota] = [data, quota].map(mebibytes);
        format!("the data takes {data} of its quota of {quota}: delete data, or raise the quota with `bramah quota set / --bytes`")
    })
}

#[cfg(test)]
mod tests {
    use bramah_machine::{Command, Identity, Moment, NEWEST_VERSION, RaiseVersion, Request, SetContents};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_warning_ends_at_once_but_in_the_log_only_when_it_stays_away() {
        let room = Room::default();
        room.note(HISTORY, Some("full".to_owned()));
        for logged in [1, 0] {
            room.note(HISTORY, None);
            assert_eq!((room.warnings().len(), room.logged.lock().len()), (0, logged));
            tokio::time::advance(QUIET_TIME).await;
        }
    }

    #[test]
    fn a_replica_with_enough_memory_warns_of_the_capacity_that_another_voter_sets() {
        let mut state = State::new();
        let (path, contents) = (Path::parse("/a").unwrap(), vec![0; 8_000].into());
        let write = Command::SetContents(SetContents { path, contents, if_generation: None, parents: false });
        let commands = [Command::RaiseVersion(RaiseVersion { to: NEWEST_VERSION }), write];
        let requests = commands.map(|command| Request { identity: Identity::Anonymous, command });
        for request in requests.into_iter().chain([Request::set_capacity(Some(10_000))]) {
            state.apply(request, Moment { time_ms: 0, term: 1 }, &mut Vec::new()).unwrap();
        }
        assert!(about_capacity(&state).unwrap().contains("another voter"));
        assert_eq!(about_capacity(&State::new()), None);
    }
}
