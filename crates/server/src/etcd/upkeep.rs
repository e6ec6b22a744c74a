//! Starts the front, and does what the keyspace needs without a client: ends leases, and compacts the history.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::State;
use bramah_machine::keyspace::Operation;
use tokio::time::{Instant, sleep};

use super::caller::Caller;
use super::service::Etcd;
use crate::front::calls::Front;
use crate::options::EtcdOptions;
use crate::overview::Overview;

/// How often the leader looks for something to do.
const TICK: Duration = Duration::from_millis(250);

/// A leader ends no lease for this long after it began to lead, or stood still: clients could not reach it before.
const GRACE: Duration = Duration::from_secs(2);

/// While there are leases, the time of the state is never further behind. A new leader continues from there.
const TIME_STEP_MS: u64 = 5_000;

/// The history is compacted by age this many times while it gets that old.
const STEPS_PER_AGE: u32 = 10;

impl Etcd {
    /// Starts the tasks of the front on this runtime, with which they end. A cell can have only one such front.
    pub(crate) fn start(
        front: Arc<Front>,
        overview: Arc<Overview>,
        options: EtcdOptions,
        tls: bool,
    ) -> Arc<Etcd> {
        let cell = front.cell.clone();
        let feed = cell.follow_keyspace().expect("a replica starts its fronts once");
        let etcd = Arc::new(Etcd::new(front, overview, options, tls, feed.sender()));
        let writer = Arc::clone(&etcd.writer);
        tokio::spawn(cell.supervise("watches of the keyspace", Arc::clone(&etcd).follow(feed)));
        tokio::spawn(cell.supervise("calls of the keyspace", Arc::clone(&writer).submit_calls()));
        tokio::spawn(cell.supervise("upkeep of the keyspace", Arc::clone(&etcd).keep_up()));
        tokio::spawn(cell.supervise("catching up in the keyspace", Arc::clone(&etcd).catch_up()));
        tokio::spawn(cell.supervise("deadlines in the keyspace", async move {
            loop {
                sleep(TICK).await;
                writer.deliver_late_renewals();
                writer.expire();
            }
        }));
        etcd
    }

    async fn keep_up(self: Arc<Self>) {
        let replica = Caller::internal(self.front.admission.memory.share());
        let (mut ages, mut leadership) = (Ages::default(), self.leadership.clone());
        let (mut reachable_since, mut looked) = (Instant::now(), Instant::now());
        let mut long_entries = self.front.cell.long_entries();
        loop {
            long_entries.wait().await;
            let (now, state) = (Instant::now(), self.front.cell.view());
            let too_old = ages.note(&state, now, self.options.history_age);
            if leadership.has_changed().unwrap_or(true) || now - looked > GRACE {
                reachable_since = now;
            }
            looked = now;
            let leads = leadership.borrow_and_update().here;
            let due = if leads {
                self.due(state, too_old, now - reachable_since >= GRACE).await
            } else {
                drop(state);
                None
            };
            let is_importing = || self.front.cell.read(|state| state.keyspace().is_importing());
            let has_worked = match due {
                Some(operation) => self.write(&replica, operation).await.is_ok() && !is_importing(),
                None => false,
            };
            // There may be more to do at once. The short pause lets the time of the cell advance.
            sleep(if has_worked { Duration::from_millis(1) } else { TICK }).await;
        }
    }

    /// What the leader has to do now. History before the revision `too_old` is older than its limit.
    async fn due(&self, state: State, too_old: i64, ends_leases: bool) -> Option<Operation> {
        let (keyspace, now_ms) = (state.keyspace(), self.front.cell.estimated_time_ms());
        let store = keyspace.store();
        let leases_need_it = keyspace.leases().next_end().is_some_and(|(ends_ms, _)| {
            (ends_leases && ends_ms < now_ms) || now_ms.saturating_sub(state.time_ms()) > TIME_STEP_MS
        });
        // The history never takes the room that the next writes need.
        let room = state.keyspace_quota().saturating_sub(keyspace.bytes() - store.history_bytes());
        let limit = self.options.history_bytes.min(room / 2);
        let is_busy = store.needs_sweeping() || keyspace.is_importing();
        let mut compacts_to = too_old;
        if !is_busy && store.history_bytes() > limit && store.compacted() < store.revision() {
            let (store, excess) = (store.clone(), store.history_bytes() - limit / 4 * 3);
            compacts_to =
                compacts_to.max(self.long(move || store.revision_that_frees(excess)).await.unwrap_or(0));
        }
        let compacts_to = Some(compacts_to).filter(|revision| *revision > store.compacted().max(1));
        let compacts_to = compacts_to.filter(|revision| *revision <= store.revision());
        (leases_need_it || is_busy || compacts_to.is_some())
            .then_some(Operation::Upkeep { ends_leases, compacts_to })
    }
}

/// Which revision the keyspace had when. Every replica notes this, so that a new leader knows it.
#[derive(Default)]
struct Ages(VecDeque<(Instant, i64)>);

impl Ages {
    /// Returns the newest revision that is older than `age`; 0 if none is known to be.
    fn note(&mut self, state: &State, now: Instant, age: Duration) -> i64 {
        let keyspace = state.keyspace();
        if !keyspace.is_importing()
            && self.0.back().is_none_or(|(last, _)| now - *last >= age / STEPS_PER_AGE)
        {
            self.0.push_back((now, keyspace.store().revision()));
        }
        let is_old = |(seen, _): &&(Instant, i64)| now - *seen >= age;
        while self.0.get(1).filter(is_old).is_some() {
            self.0.pop_front();
        }
        self.0.front().filter(is_old).map_or(0, |(_, revision)| *revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// The newest revision that is too old after a week, if the leader looks once an hour.
    fn too_old_after_a_week(age: Duration) -> i64 {
        let (state, mut ages, began) = (State::default(), Ages::default(), Instant::now());
        (0..7 * 24).map(|hours| ages.note(&state, began + hours * HOUR, age)).max().unwrap_or(0)
    }

    /// As in etcd, a watch of quiet keys can therefore resume after any time.
    #[test]
    fn by_default_no_history_is_too_old_after_a_week() {
        assert_eq!(too_old_after_a_week(EtcdOptions::default().history_age), 0);
        assert_eq!(too_old_after_a_week(24 * HOUR), 1);
    }
}
