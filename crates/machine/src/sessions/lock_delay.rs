//! The lock-delays of deleted nodes. A new node with the same name takes over what is left of them (guarantee L-5).

use imbl::{OrdMap, OrdSet};

use crate::names::path::Path;

/// Maximum number of lock-delays of deleted nodes.
pub(crate) const MAX_ORPHANED_DELAYS: usize = 10_000;

/// The paths of the nodes, and the time of the cell at which each lock-delay ends. Both tables have the same entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OrphanedDelays {
    pub(crate) by_path: OrdMap<Path, u64>,
    by_end: OrdSet<(u64, Path)>,
}

impl OrphanedDelays {
    pub(crate) fn insert(&mut self, path: Path, end_ms: u64) {
        self.take(&path);
        self.by_end.insert((end_ms, path.clone()));
        self.by_path.insert(path, end_ms);
    }

    /// Removes the lock-delay of a path, and returns when it ends.
    pub(crate) fn take(&mut self, path: &Path) -> Option<u64> {
        let end_ms = self.by_path.remove(path)?;
        self.by_end.remove(&(end_ms, path.clone()));
        Some(end_ms)
    }

    /// Removes the lock-delay that ends first, if it has ended by then, and returns its path.
    pub(crate) fn take_ended(&mut self, now_ms: u64) -> Option<Path> {
        let (_, path) = self.by_end.get_min().filter(|(end_ms, _)| *end_ms <= now_ms)?.clone();
        self.take(&path);
        Some(path)
    }
}
