//! Decides how much of the keyspace's history is kept.

use std::collections::VecDeque;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_machine::internal::moving::{has_held_history, in_charge};
use bramah_machine::internal::{SetCapacity, room_for_history};
use bramah_machine::keyspace::{Operation, Store};
use bramah_machine::{HISTORY_VERSION, State};
use bramah_server_front::reports::warnings::room::{is_nearly_full, mebibytes};
use tokio::time::Instant;

use crate::options::EtcdOptions;

/// Kubernetes reads and compacts at revisions that are five minutes old.
const RECENT: Duration = Duration::from_secs(330);

/// The history is compacted by age this many times while it gets that old.
const STEPS_PER_AGE: u32 = 60;

/// The ages of revisions. Every replica notes them, so that a new leader knows them.
pub(super) struct Retention {
    by_age: Ages,
    recent: Ages,
    bytes: u64,
    keeps_recent: bool,
}

/// What the limits on the history demand.
pub(super) struct Demands {
    /// The history before this revision is older than its limit.
    too_old: i64,
    excess: Option<Excess>,
}

impl Demands {
    /// The next step of compacting this state, if one is due.
    pub(super) async fn next_step(self, cell: &Cell, state: State) -> Option<Operation> {
        let store = state.keyspace().store().clone();
        // Each step also continues these.
        let is_busy = store.needs_sweeping() || state.keyspace().is_importing();
        let empty_revision = (!is_busy && needs_empty_revision(&state)).then(|| store.revision() + 1);
        let possible = store.compacted().max(1) + 1..=store.revision();
        // What a standby still needs would count twice.
        let by_size = match self.excess.filter(|_| !is_busy && !has_held_history(&store)) {
            // Not in the pool of long reads: a compaction would wait there behind the lists of clients.
            Some(excess) => cell.read_long(move |_| excess.revision(&store)).await.ok()?,
            None => 0,
        };
        let wanted = self.too_old.max(by_size);
        let compacts_to = possible.contains(&wanted).then_some(wanted).or(empty_revision);
        (is_busy || compacts_to.is_some()).then_some(Operation::Upkeep { ends_leases: false, compacts_to })
    }
}

/// A compaction by size, whose revision takes long to find.
struct Excess {
    /// What has to be freed, however recent it is.
    required: u64,
    /// What should be freed, up to the revision `old`.
    wanted: u64,
    old: i64,
}

impl Retention {
    pub(super) fn new(options: &EtcdOptions) -> Retention {
        Retention {
            by_age: Ages::new(options.history_age),
            recent: Ages::new(RECENT),
            bytes: options.history_bytes,
            keeps_recent: options.spares_recent_history(),
        }
    }

    /// Notes the revision of the state, and returns the warning about it.
    pub(super) fn follow(&mut self, state: &State, is_behind: bool, now: Instant) -> Option<String> {
        if is_behind {
            // What arrives now from the log or in a snapshot is not recent.
            self.recent = Ages::new(RECENT);
        }
        self.by_age.note(state, now);
        self.recent.note(state, now);
        self.warning(state)
    }

    /// What the limits demand of this state.
    pub(super) fn demands(&self, state: &State) -> Demands {
        Demands { too_old: self.by_age.old, excess: self.excess(state) }
    }

    /// Only the capacity of a newer cell keeps the recent history within the memory of the replicas.
    fn hard_limit(&self, state: &State) -> u64 {
        let is_soft = self.keeps_recent && state.version() >= HISTORY_VERSION;
        if is_soft { room_for_history(state) } else { self.bytes.min(room_for_history(state)) }
    }

    fn excess(&self, state: &State) -> Option<Excess> {
        let store = state.keyspace().store();
        let old = self.recent.old;
        let over = |limit: u64| {
            if store.history_bytes() > limit { store.history_bytes() - limit / 4 * 3 } else { 0 }
        };
        let wanted = if old > store.compacted().max(1) { over(self.bytes) } else { 0 };
        let required = over(self.hard_limit(state));
        (required + wanted > 0 && store.compacted() < store.revision()).then_some(Excess {
            required,
            wanted,
            old,
        })
    }

    /// Warns if the recent writes nearly fill the history.
    fn warning(&self, state: &State) -> Option<String> {
        let store = state.keyspace().store();
        let limit = self.hard_limit(state);
        let kept = (store.revision() - store.compacted().max(1)).max(1);
        let recent = (store.revision() - self.recent.seen.front()?.1).min(kept);
        let bytes = (store.history_bytes() as f64 * recent as f64 / kept as f64) as u64;
        is_nearly_full(bytes, limit).then(|| {
            let advice = match limit == self.bytes {
                true if self.keeps_recent => "finish the upgrade of the cell, or set `etcd.history_bytes`",
                true => "raise or remove `etcd.history_bytes`",
                false if SetCapacity::of(state).is_of_disk => "add disk space, or raise the quota of /",
                false => "add memory, or raise the quota of /",
            };
            format!(
                "the keyspace's history of the last five minutes is near or above its limit of {}. Beyond it, watches and \
                 paged lists fail as compacted, and Kubernetes lists again and again: {advice}",
                mebibytes(limit)
            )
        })
    }
}

/// Whether the changes of the newest revision alone take too much room. A compaction keeps them until another revision
/// follows, and a full keyspace refuses the put that would make one.
fn needs_empty_revision(state: &State) -> bool {
    let store = state.keyspace().store();
    state.version() >= HISTORY_VERSION
        && in_charge(state).is_cell_alone()
        && store.compacted() == store.revision()
        && store.history_bytes() > room_for_history(state)
}

impl Excess {
    /// The revision up to which to compact.
    fn revision(&self, store: &Store) -> i64 {
        let frees =
            |bytes, newest| if bytes > 0 { store.revision_that_frees_up_to(bytes, newest) } else { 0 };
        frees(self.required, store.revision()).max(frees(self.wanted, self.old))
    }
}

/// Which revision the keyspace had when.
struct Ages {
    age: Duration,
    seen: VecDeque<(Instant, i64)>,
    /// The newest revision that is older than `age`; 0 if none is known to be.
    old: i64,
}

impl Ages {
    fn new(age: Duration) -> Ages {
        Ages { age, seen: VecDeque::new(), old: 0 }
    }

    fn note(&mut self, state: &State, now: Instant) {
        let keyspace = state.keyspace();
        if !keyspace.is_importing()
            && self.seen.back().is_none_or(|(last, _)| now - *last >= self.age / STEPS_PER_AGE)
        {
            self.seen.push_back((now, keyspace.store().revision()));
        }
        let is_old = |(seen, _): &&(Instant, i64)| now - *seen >= self.age;
        while self.seen.get(1).filter(is_old).is_some() {
            self.seen.pop_front();
        }
        self.old = self.seen.front().filter(is_old).map_or(0, |(_, revision)| *revision);
    }
}

#[cfg(test)]
mod tests {
    use bramah_machine::keyspace::{Call, Origin, Put, Step};
    use bramah_machine::{Command, Identity, Moment, NEWEST_VERSION, RaiseVersion, Request};

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Puts 1,000 bytes 100 times at this interval. Returns how many revisions are to be kept, and the warning.
    fn kept(
        interval: Duration,
        capacity: u64,
        change: impl FnOnce(&mut EtcdOptions),
    ) -> (i64, Option<String>) {
        let mut options = EtcdOptions::default();
        change(&mut options);
        let (mut state, mut retention, began) = (State::new(), Retention::new(&options), Instant::now());
        let apply = |state: &mut State, request| {
            state.apply(request, Moment { time_ms: 0, term: 1 }, &mut Vec::new()).unwrap()
        };
        let request = |command| Request { identity: Identity::Anonymous, command };
        apply(&mut state, request(Command::RaiseVersion(RaiseVersion { to: NEWEST_VERSION })));
        for number in 1..=100 {
            let put = Put {
                key: "k".into(),
                value: Some(vec![0; 807].into()),
                lease: Some(0),
                returns_previous: false,
            };
            let origin = Origin { sender: 1, number: number.into(), settled: 0 };
            let call = Call { origin, token: None, operation: Operation::Step(Step::Put(put)) };
            apply(&mut state, request(Command::Keyspace(Box::new(call))));
            retention.follow(&state, false, began + number * interval);
        }
        apply(&mut state, Request::set_capacity(Some(capacity)));
        let store = state.keyspace().store();
        let by_size = retention.excess(&state).map_or(1, |excess| excess.revision(store));
        (store.revision() - by_size.max(retention.demands(&state).too_old), retention.warning(&state))
    }

    #[test]
    fn the_size_is_a_hard_limit_in_a_cell_without_a_capacity() {
        let options =
            EtcdOptions { history_bytes: 20_000, keeps_recent_history: true, ..EtcdOptions::default() };
        assert_eq!(Retention::new(&options).hard_limit(&State::new()), 20_000);
    }

    #[test]
    fn only_a_size_that_somebody_has_set_limits_the_recent_history() {
        let mut options = EtcdOptions::default();
        assert!(Retention::new(&options).keeps_recent);
        assert!(!Retention::new(&EtcdOptions { history_bytes: 1 << 20, ..options.clone() }).keeps_recent);
        crate::limit_history(&mut options, EtcdOptions::default().history_bytes);
        assert!(!Retention::new(&options).keeps_recent);
    }

    /// As in etcd, a watch of quiet keys can therefore resume after any time.
    #[test]
    fn by_default_no_history_is_too_old_after_a_week() {
        assert_eq!(kept(120 * MINUTE, 1 << 30, |_| {}), (100, None));
        assert_eq!(kept(120 * MINUTE, 1 << 30, |options| options.history_age = 24 * 60 * MINUTE), (12, None));
    }

    #[test]
    fn recent_history_is_kept_beyond_the_size_while_there_is_room() {
        let soft = |options: &mut EtcdOptions| {
            (options.history_bytes, options.keeps_recent_history) = (20_000, true)
        };
        assert_eq!(kept(MINUTE, 1 << 30, soft), (14, None));
        assert_eq!(kept(MINUTE / 6, 1 << 30, soft), (33, None));
        let (revisions, warning) = kept(MINUTE / 6, 82_300, soft);
        assert!(revisions == 29 && warning.unwrap().contains("add memory"), "{revisions}");
        let (revisions, warning) = kept(MINUTE / 6, 1 << 30, |options| options.history_bytes = 20_000);
        assert!(revisions == 14 && warning.unwrap().contains("etcd.history_bytes"), "{revisions}");
    }
}
