//! What a replica counts besides its status, for monitoring.

use std::sync::atomic::Ordering;

use bramah_metrics::HistogramValues;

use super::Cell;
use crate::caches::CacheCounts;
use crate::events::WatchCounts;
use crate::storage::log::LogCounts;

/// A replica's statistics. Counters start at 0 when the replica starts.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Counts {
    /// The log's write statistics.
    pub log: LogCounts,
    /// How long each write and sync of log entries took.
    pub sync_times: HistogramValues,
    /// The number of bytes waiting to be written to disk.
    pub log_bytes_waiting: u64,
    /// Snapshots that were written here or received.
    pub snapshots: u64,
    /// Repairs of the data folder. This counter survives a restart.
    pub repairs: u64,
    /// Client requests that are queued or in progress, including those that other replicas forwarded.
    pub requests_waiting: u64,
    /// Open handles in the cell.
    pub handles: u64,
    /// Locks in the cell that are held, waited for, or reserved by a lock-delay.
    pub locks: u64,
    /// Handles in the cell that wait for a lock.
    pub lock_waiters: u64,
    /// The number of lease renewal rounds that this replica has run as the leader. One round covers many
    /// sessions.
    pub lease_renewals: u64,
    /// The watches at this replica.
    pub watches: WatchCounts,
    /// Sessions in the cell that have declared subtrees to cache.
    pub caching_sessions: u64,
    /// Client cache statistics, while this replica is the leader.
    pub caches: CacheCounts,
}

impl Cell {
    /// Returns this replica's statistics.
    pub fn counts(&self) -> Counts {
        let replica = &self.inner.replica;
        let (handles, locks, lock_waiters) =
            self.read(|state| (state.handle_count(), state.lock_count(), state.waiter_count()));
        let caching_sessions = self.read(|state| state.cached_subtrees().len() as u64);
        let caches = *self.inner.caches.counts.lock();
        Counts {
            log: replica.log.counts(),
            sync_times: replica.log.sync_times(),
            log_bytes_waiting: replica.log.bytes_waiting(),
            snapshots: replica.network.snapshots.count(),
            repairs: replica.repairs.lock().count,
            requests_waiting: replica.intake.requests_waiting() as u64,
            handles: handles as u64,
            locks: locks as u64,
            lock_waiters: lock_waiters as u64,
            lease_renewals: self.inner.leases.renewals.load(Ordering::Relaxed),
            watches: replica.machine.hub().counts(),
            caching_sessions,
            caches,
        }
    }
}
