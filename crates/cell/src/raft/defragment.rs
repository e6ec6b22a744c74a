//! Frees the memory that scattered values pin, while memory is tight (guarantee G-16).

use std::io;
use std::sync::Arc;

use bramah_machine::State;
use tokio::time::Instant;

use super::state_machine::StateMachine;
use crate::storage::disk::{self, Disk};

/// A pass is due when the state has changed by the free memory divided by this.
const DUE_DIVISOR: u64 = 4;
/// Each search of the state finds values of up to the limit divided by this. Less change than that makes no pass due.
const ROUND_DIVISOR: u64 = 64;
/// Other tasks get a turn after this many values or bytes.
const SLICE: (usize, usize) = (128, 256 << 10);

/// Remembers how the state was at the last pass.
#[derive(Default)]
pub(super) struct Defragmenter {
    applied_bytes: u64,
    largest_bytes: u64,
}

/// Runs for as long as it is polled. It belongs on the thread that applies entries, because an allocator soonest reuses what
/// the allocating thread frees.
pub(crate) async fn defragment(machine: Arc<StateMachine>, disk: Arc<dyn Disk>) {
    let mut defragmenter = Defragmenter::default();
    // Addresses differ from run to run, so a simulation would not be repeatable.
    while disk.blocks() {
        machine.pressure.changed().await;
        if let Err(error) = defragmenter.pass_if_due(&machine, &disk).await {
            tracing::error!(%error, "cannot move scattered values");
        }
    }
}

impl Defragmenter {
    pub(super) async fn pass_if_due(
        &mut self,
        machine: &StateMachine,
        disk: &Arc<dyn Disk>,
    ) -> io::Result<()> {
        let (limit, resident) = machine.pressure.reported();
        let bytes = machine.read(State::memory_bytes);
        self.largest_bytes = self.largest_bytes.max(bytes);
        // Deletions free more than the size of their entries.
        let changed = machine.pressure.applied_bytes() - self.applied_bytes + (self.largest_bytes - bytes);
        let is_due = changed >= (limit.saturating_sub(resident) / DUE_DIVISOR).max(limit / ROUND_DIVISOR);
        if !is_due || !machine.pressure.is_tight() || machine.scans.is_under_way() {
            return Ok(());
        }
        let began = Instant::now();
        let applied_before = machine.pressure.applied_bytes();
        machine.pressure.set_moving(true);
        let passed = pass(machine, disk, (limit / ROUND_DIVISOR) as usize).await;
        machine.pressure.set_moving(false);
        if let Some(moved) = passed? {
            // What was written meanwhile may have left new holes behind the pass.
            *self = Defragmenter { applied_bytes: applied_before + moved, largest_bytes: bytes };
            tracing::debug!(moved, took = ?began.elapsed(), resident, "moved scattered values");
        }
        Ok(())
    }
}

/// Returns how many bytes it has moved, or `None` if a snapshot has begun, whose view would keep the old blocks.
async fn pass(machine: &StateMachine, disk: &Arc<dyn Disk>, round_bytes: usize) -> io::Result<Option<u64>> {
    let mut next = Some(0);
    let mut moved = 0;
    while let Some(from) = next {
        let view = machine.view().state;
        let (values, end) = disk::run(disk, move || Ok(view.scattered_values(from, round_bytes))).await?;
        next = end;
        let mut values = values.into_iter().peekable();
        while values.peek().is_some() {
            if machine.scans.is_under_way() {
                return Ok(None);
            }
            let mut bytes = 0;
            machine.rearrange(|state| {
                for value in values.by_ref().take(SLICE.0) {
                    bytes += value.bytes();
                    state.relocate(value);
                    if bytes >= SLICE.1 {
                        break;
                    }
                }
            });
            // To an older view, a moved value is an overwritten one.
            machine.pressure.count_applied(bytes as u64);
            moved += bytes as u64;
            tokio::task::yield_now().await;
        }
    }
    Ok(Some(moved))
}
