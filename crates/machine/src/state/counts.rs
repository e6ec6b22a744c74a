//! Moves revisions and generations past all that a lost history may have reached. A restore, a recovery and the promotion of a
//! mirror share this.

use std::sync::Arc;

use super::State;
use crate::Path;

/// How far the counts move ahead if the time of day is unknown: further than they can have grown in the entries that
/// are lost.
pub(crate) const COUNT_GAP: u64 = 10_000_000_000;

/// More changes than a cell can sustain in a millisecond. Counts that follow the clock at this rate stay below 2^53
/// until the year 2255, so programs that store numbers as floating point represent them exactly.
pub(crate) const CHANGES_PER_MS: u64 = 1_000;

/// The year 2200. A later time comes from a wrong clock.
const LATEST_MS: u64 = 7_258_118_400_000;

impl State {
    /// Where the counts continue after a history that has reached at least `seen`: at the time of day in microseconds, or far
    /// ahead if the clock is evidently behind.
    pub(crate) fn count_after(&self, seen: u64, now_ms: u64) -> u64 {
        let by_clock = now_ms.saturating_mul(CHANGES_PER_MS);
        match (self.time_ms..LATEST_MS).contains(&now_ms) && by_clock > seen {
            true => by_clock,
            false => seen.max(self.time_ms.min(LATEST_MS) * CHANGES_PER_MS) + COUNT_GAP,
        }
    }

    pub(crate) fn highest_count(&self) -> u64 {
        let nodes = self.tree.nodes.values();
        let generations =
            nodes.map(|node| node.content_generation.max(node.lock_generation).max(node.acl_generation));
        let revisions = [self.revision(), self.keyspace.store.revision.unsigned_abs()];
        let others = [self.tree.instances, self.sessions.opened, self.handles.opened, self.locks.tickets];
        generations.chain(self.tree.deleted_lock_generation).chain(revisions).chain(others).max().unwrap_or(0)
    }

    /// Sets the revision, and the generations of a subtree and of all new nodes.
    pub(crate) fn continue_tree_at(&mut self, top: &Path, count: u64) {
        self.tree.revisions.newest = count;
        let moved = self.tree.nodes.iter().map(|(path, node)| {
            let mut node = Arc::clone(node);
            if top.is_root() || path == top || path.is_below(top) {
                Arc::make_mut(&mut node).restart_generations(count);
            } else if path.is_root() {
                Arc::make_mut(&mut node).content_generation = count;
            }
            (path.clone(), node)
        });
        self.tree.nodes = moved.collect();
        self.follow_root_generation();
    }
}
