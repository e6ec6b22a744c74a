//! How many watches a replica serves, and how many are behind.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Hub;

/// The watches at one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct WatchCounts {
    /// Sessions that are connected to this replica.
    pub followers: u64,
    /// Those that receive events more slowly than the events happen.
    pub lagging: u64,
    /// The watches of all sessions.
    pub watches: u64,
    /// How often a watch missed events, because they were no longer kept, since the replica started.
    pub gaps: u64,
}

impl Hub {
    /// Looks at each follower for a moment.
    pub(crate) fn counts(&self) -> WatchCounts {
        // An inbox is never locked while the index is.
        let inboxes: Vec<_> = self.index.read().all.values().map(Arc::clone).collect();
        WatchCounts {
            followers: inboxes.len() as u64,
            lagging: inboxes.iter().filter(|inbox| inbox.lags()).count() as u64,
            watches: self.watches.load(Ordering::Relaxed) as u64,
            gaps: self.gaps.load(Ordering::Relaxed),
        }
    }
}
