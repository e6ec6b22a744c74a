//! Decides when the leader ends etcd's leases and Consul's sessions, which run out in cell time.

use std::time::Duration;

use bramah_cell::{Cell, LongEntries};
use bramah_machine::State;
use tokio::time::Instant;

/// A leader ends no lease for this long after it began to lead, or stood still: clients could not reach it before.
const GRACE: Duration = Duration::from_secs(2);

/// While there are leases, the time of the state is never further behind. A new leader continues from there.
const TIME_STEP_MS: u64 = 5_000;

/// What the leader has to propose. Any entry advances the time of the state.
pub struct Due {
    pub ends_leases: bool,
}

/// What a leader knows from the moment when it begins to lead.
pub struct Expiry<'a> {
    cell: &'a Cell,
    long_entries: LongEntries,
    reachable_since: Instant,
    looked: Instant,
}

impl<'a> Expiry<'a> {
    pub fn new(cell: &'a Cell) -> Self {
        let now = Instant::now();
        Self { cell, long_entries: cell.long_entries(), reachable_since: now, looked: now }
    }

    /// `next_end` gives the cell time at which the next lease runs out, if anything depends on the time.
    pub async fn next_step(&mut self, next_end: impl FnOnce(&State) -> Option<u64>) -> Option<Due> {
        self.long_entries.wait().await;
        let ends_leases = self.could_be_renewed();
        let now_ms = self.cell.estimated_time_ms();
        let (ends_ms, state_ms) = self.cell.read(|state| Some((next_end(state)?, state.time_ms())))?;
        let is_due = (ends_leases && ends_ms < now_ms) || now_ms.saturating_sub(state_ms) > TIME_STEP_MS;
        is_due.then_some(Due { ends_leases })
    }

    /// Whether clients have had the chance to renew their leases.
    fn could_be_renewed(&mut self) -> bool {
        let now = Instant::now();
        if now - std::mem::replace(&mut self.looked, now) > GRACE {
            self.reachable_since = now;
        }
        // Renewals wait behind throttled writes, and some have to be sent again.
        now - self.reachable_since >= GRACE && !self.cell.was_throttled_within(GRACE / 2)
    }
}
