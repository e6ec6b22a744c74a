//! Starts the front, and does what the keyspace needs without a client: ends leases, and compacts the history.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::State;
use bramah_machine::keyspace::Operation;
use tokio::time::{Instant, sleep};

use super::caller::Caller;
use super::history::{Retention, needs_empty_revision};
use super::service::Etcd;
use crate::front::calls::Front;
use crate::options::EtcdOptions;
use crate::overview::Overview;
use crate::warnings::room::HISTORY;

/// How often the leader looks for something to do.
const TICK: Duration = Duration::from_millis(250);

/// A leader ends no lease for this long after it began to lead, or stood still: clients could not reach it before.
const GRACE: Duration = Duration::from_secs(2);

/// While there are leases, the time of the state is never further behind. A new leader continues from there.
const TIME_STEP_MS: u64 = 5_000;

/// How long the next step of a compaction waits while writes are late.
const MAX_STEP_PAUSE: Duration = Duration::from_millis(40);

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
        let (mut retention, mut leadership) = (Retention::new(&self.options), self.leadership.clone());
        let (mut reachable_since, mut looked) = (Instant::now(), Instant::now());
        let (mut long_entries, outage) = (self.front.cell.long_entries(), self.front.cell.outage());
        loop {
            long_entries.wait().await;
            let (now, state) = (Instant::now(), self.front.cell.view());
            if !self.has_caught_up() || outage.borrow().is_some_and(|outage| outage.is_stall()) {
                retention.note_catching_up();
            }
            retention.note(&state, now);
            self.front.sources.warnings.room.note(HISTORY, retention.warning(&state));
            if leadership.has_changed().unwrap_or(true) || now - looked > GRACE {
                reachable_since = now;
            }
            looked = now;
            let leads = leadership.borrow_and_update().here;
            // Renewals wait behind throttled writes, and some have to be sent again.
            let was_throttled = self.front.cell.was_throttled_within(GRACE / 2);
            let due = if leads {
                self.due(state, &retention, now - reachable_since >= GRACE && !was_throttled).await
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
            if has_worked {
                self.front.admission.congestion.wait(MAX_STEP_PAUSE).await;
            }
        }
    }

    /// What the leader has to do now.
    async fn due(&self, state: State, retention: &Retention, ends_leases: bool) -> Option<Operation> {
        let (keyspace, now_ms) = (state.keyspace(), self.front.cell.estimated_time_ms());
        let store = keyspace.store();
        let leases_need_it = keyspace.leases().next_end().is_some_and(|(ends_ms, _)| {
            (ends_leases && ends_ms < now_ms) || now_ms.saturating_sub(state.time_ms()) > TIME_STEP_MS
        });
        let is_busy = store.needs_sweeping() || keyspace.is_importing();
        let mut compacts_to = retention.too_old();
        if let Some(excess) = retention.excess(&state).filter(|_| !is_busy) {
            let store = store.clone();
            // Not in the pool of long reads: leases and compactions would wait there behind the lists of clients.
            let revision = self.front.cell.read_long(move |_| excess.revision(&store)).await.ok()?;
            compacts_to = compacts_to.max(revision);
        }
        let compacts_to = Some(compacts_to).filter(|revision| *revision > store.compacted().max(1));
        let compacts_to = compacts_to.filter(|revision| *revision <= store.revision());
        let compacts_to =
            compacts_to.or((!is_busy && needs_empty_revision(&state)).then(|| store.revision() + 1));
        (leases_need_it || is_busy || compacts_to.is_some())
            .then_some(Operation::Upkeep { ends_leases, compacts_to })
    }
}
