//! Decides when the leader ends the leases of the keyspace.

use std::time::Duration;

use bramah_cell::{Cell, LongEntries};
use bramah_machine::internal::moving::in_charge;
use bramah_machine::keyspace::Operation;
use tokio::time::Instant;

/// A leader ends no lease for this long after it began to lead, or stood still: clients could not reach it before.
const GRACE: Duration = Duration::from_secs(2);

/// While there are leases, the time of the state is never further behind. A new leader continues from there.
const TIME_STEP_MS: u64 = 5_000;

/// What a leader knows from the moment when it begins to lead.
pub(super) struct Expiry<'a> {
    cell: &'a Cell,
    long_entries: LongEntries,
    reachable_since: Instant,
    looked: Instant,
}

impl<'a> Expiry<'a> {
    pub(super) fn new(cell: &'a Cell) -> Self {
        let now = Instant::now();
        Self { cell, long_entries: cell.long_entries(), reachable_since: now, looked: now }
    }

    /// The operation that ends overdue leases or advances the time of the state, if one is due.
    pub(super) async fn next_step(&mut self) -> Option<Operation> {
        self.long_entries.wait().await;
        let (ends_leases, now_ms) = (self.could_be_renewed(), self.cell.estimated_time_ms());
        let (next_end, state_ms) =
            self.cell.read(|state| (state.keyspace().leases().next_end(), state.time_ms()));
        let (ends_ms, _) = next_end.filter(|_| self.cell.read(in_charge).is_cell())?;
        let is_due = (ends_leases && ends_ms < now_ms) || now_ms.saturating_sub(state_ms) > TIME_STEP_MS;
        is_due.then_some(Operation::Upkeep { ends_leases, compacts_to: None })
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
