//! Limits the size of the log: writes a snapshot after a certain number of bytes, then deletes the entries
//! that it covers (guarantee G-5). Also writes a new snapshot if the newest one was found to be damaged, or
//! if most of the data was deleted.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::State;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::LogIdOf;

use super::turns::{self, LARGE_BYTES, Turn};
use crate::config::Tuning;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::replica::Replica;
use crate::storage::disk;
use crate::storage::log::Needed;
use crate::storage::snapshots::SnapshotStore;

/// How often the size of the log is checked.
const TICK: Duration = Duration::from_millis(500);

/// The most log that is kept only because the archive lacks it.
const ARCHIVE_HOLD_BYTES: u64 = 1 << 30;

/// The least extra log for a member that catches up with a large state, if the disk has room. Heavy writes can replace the
/// state faster than a member can restart and load it.
const CATCH_UP_BYTES: u64 = 2 << 30;

struct Budget {
    /// A snapshot is due after this much log. It is at least the size of the last one, so that snapshots cost in
    /// proportion to the writes.
    limit: u64,
    /// How much more log there may be while the snapshot waits for its turn.
    slack: u64,
    /// The log is not purged below this size.
    keep: u64,
}

impl Budget {
    fn of(tuning: &Tuning, replica: ReplicaId, snapshot_bytes: u64) -> Budget {
        if snapshot_bytes < LARGE_BYTES {
            return Budget {
                limit: tuning.snapshot_log_bytes.max(snapshot_bytes),
                slack: 0,
                keep: tuning.log_keep_bytes,
            };
        }
        // Replicas that began at the same moment would hear of each other too late to take turns.
        let interval = snapshot_bytes + snapshot_bytes / 8 * (replica % 3);
        // The log grows to this size anyway. If it stays there, every segment is reused, and a member that returns gets
        // a snapshot only if that is smaller than the entries which it lacks.
        let keep = interval + snapshot_bytes / 8;
        Budget {
            limit: tuning.snapshot_log_bytes.max(interval),
            slack: snapshot_bytes / 2,
            keep: tuning.log_keep_bytes.max(keep),
        }
    }

    fn is_large(&self) -> bool {
        self.slack > 0
    }

    /// A snapshot would slow a replica that catches up, and be outdated at once. So it waits, but not for ever.
    fn is_due(&self, since_snapshot: u64, unapplied: u64, is_behind: bool) -> bool {
        match self.is_large() && (is_behind || unapplied > LARGE_BYTES) {
            true => since_snapshot.saturating_sub(unapplied) / 2 >= self.limit,
            false => since_snapshot >= self.limit,
        }
    }
}

/// The part of the log that a start reads, which is at least what may wait for the archive. The rest was only kept for
/// members that are far behind, and checking it would take as long as loading the snapshot. Blocks.
pub(crate) fn needed_at_start(tuning: &Tuning, snapshots: &SnapshotStore) -> Option<Needed> {
    let snapshot_index = snapshots.newest()?.meta().last_log_id?.index;
    // Segments are not quite full.
    let held = hold_bytes(snapshots.free_bytes().ok()?) / 8 * 9;
    Some(Needed { snapshot_index, bytes: tuning.log_keep_bytes.max(held) })
}

/// The largest size of the state since its last snapshot. A restart would need that much memory again.
struct Peak(u64);

impl Peak {
    fn is_far_above(&mut self, state: &State) -> bool {
        self.0 = self.0.max(state.memory_bytes());
        self.0 >= 3 * state.memory_bytes() + LARGE_BYTES && !state.keyspace().store().needs_sweeping()
    }
}

/// Runs for as long as it is polled.
pub(crate) async fn compact_log(replica: Arc<Replica>) {
    // Not at once, because the replica does not know yet whether it has an archive.
    let mut tick = tokio::time::interval_at(tokio::time::Instant::now() + TICK, TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut asked_at, mut peak) = (None, Peak(replica.machine.snapshot_bytes()));
    let mut turn = Turn::default();
    loop {
        tick.tick().await;
        let (purged, snapshot, applied) = {
            let metrics = replica.raft.metrics();
            let metrics = metrics.borrow_watched();
            let index = |log_id: Option<LogIdOf<TypeConfig>>| log_id.map_or(0, |id| id.index);
            (index(metrics.purged), index(metrics.snapshot), index(metrics.last_applied))
        };
        // One at a time: the next snapshot is requested only when the last one is there.
        let pending = asked_at.is_some_and(|asked| snapshot < asked);
        let budget = Budget::of(&replica.config.tuning, replica.id(), replica.machine.snapshot_bytes());
        let has_shrunk = replica.machine.read(|state| peak.is_far_above(state));
        let since_snapshot = replica.log.bytes_since(snapshot);
        let has_turn =
            !budget.is_large() || turn.has_come(turns::is_cell_busy(&replica), turns::rank(&replica));
        let has_grown =
            budget.is_due(since_snapshot, replica.log.bytes_since(applied + 1), turns::is_behind(&replica))
                && (has_turn || !may_wait(&replica, &budget, since_snapshot).await);
        let is_due = applied > snapshot && (has_shrunk || has_grown);
        // If a snapshot is being written, openraft finishes that first.
        if !pending && (is_due || replica.network.snapshots.damage().is_some()) {
            tracing::info!(applied, log_bytes = replica.log.bytes_on_disk(), "writing a snapshot");
            (asked_at, peak) = (Some(applied), Peak(replica.machine.read(State::memory_bytes)));
            if replica.raft.trigger().snapshot().await.is_err() {
                return;
            }
        }
        let mut upto = purge_point(&replica, purged, snapshot, replica.config.tuning.log_keep_bytes);
        if upto > purged && budget.keep > replica.config.tuning.log_keep_bytes {
            // A member that is getting the previous snapshot needs the log behind it, or it would get this one too.
            let extra = match turns::does_member_catch_up(&replica) {
                true => (2 * budget.slack).max(CATCH_UP_BYTES.min(free_bytes(&replica).await / 4)),
                false => 0,
            };
            let keep = budget.keep.saturating_add(extra).min(spare_bytes(&replica).await);
            upto = upto.min(purge_point(&replica, purged, snapshot, keep));
        }
        if let Some(archived) = archived_index(&replica).filter(|archived| upto > purged.max(*archived)) {
            let hold = hold_bytes(free_bytes(&replica).await);
            upto = upto.min(archived.max(purge_point(&replica, purged, snapshot, hold)));
        }
        if upto > purged && replica.raft.trigger().purge_log(upto).await.is_err() {
            return;
        }
    }
}

/// Whether a snapshot that is due may still wait for its turn.
async fn may_wait(replica: &Replica, budget: &Budget, since_snapshot: u64) -> bool {
    since_snapshot < budget.limit.saturating_add(budget.slack).min(spare_bytes(replica).await)
}

/// `None` if this replica keeps no archive. Followers wait for it, too, because each may be the next leader.
fn archived_index(replica: &Replica) -> Option<u64> {
    let local = &replica.network.links.local;
    let progress = *local.gossip.backups.lock();
    progress.filter(|_| local.history() != 0).map(|progress| progress.archived_index)
}

/// How much log may wait for the archive. A store that is unreachable must not fill the disk.
fn hold_bytes(free_bytes: u64) -> u64 {
    ARCHIVE_HOLD_BYTES.min(free_bytes / 4)
}

/// How large the log may be if the disk is to have room for a snapshot of twice the present size.
async fn spare_bytes(replica: &Replica) -> u64 {
    let available = free_bytes(replica).await.saturating_add(replica.log.bytes_since(0));
    available.saturating_sub(2 * replica.machine.snapshot_bytes())
}

async fn free_bytes(replica: &Replica) -> u64 {
    let (shared, folder) = (Arc::clone(&replica.world.disk), replica.config.data.clone());
    disk::run(&replica.world.disk, move || shared.free_bytes(&folder)).await.unwrap_or(0)
}

/// The last entry that is in the snapshot and has `keep` bytes of log behind it, so that it can be deleted.
fn purge_point(replica: &Replica, purged: u64, snapshot: u64, keep: u64) -> u64 {
    let (mut low, mut high) = (purged, snapshot.max(purged));
    while low < high {
        let middle = high - (high - low) / 2;
        match replica.log.bytes_since(middle + 1) >= keep {
            true => low = middle,
            false => high = middle - 1,
        }
    }
    low
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_replica_that_catches_up_postpones_a_large_snapshot() {
        let budget = Budget::of(&Tuning::default(), 3, 4 * GIB);
        assert!(budget.is_due(4 * GIB, 1 << 20, false) && !budget.is_due(3 * GIB, 0, false));
        assert!(!budget.is_due(8 * GIB, GIB, false) && !budget.is_due(7 * GIB, 0, true));
        assert!(budget.is_due(9 * GIB, GIB, true), "the log of a replica that stays behind is bounded");
        assert!(Budget::of(&Tuning::default(), 3, 1 << 20).is_due(GIB, GIB / 2, true));
    }
}
