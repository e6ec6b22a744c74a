//! Moves revisions and generations past all that a lost history may have reached. A restore, a recovery and the promotion of a
//! mirror share this.

use std::sync::Arc;

use super::State;
use crate::names::path::Path;

/// How far the counts move ahead if the time of day is unknown: further than they can have grown in the entries that
/// are lost.
pub(crate) const COUNT_GAP: u64 = 10_000_000_000;

/// More changes than a cell can sustain in a millisecond. Counts that follow the clock at this rate stay below 2^53
/// until the year 2255, so programs that store numbers as floating point represent them exactly.
pub(crate) const CHANGES_PER_MS: u64 = 1_000;

/// The year 2200. A later time comes from a wrong clock.
const LATEST_MS: u64 = 7_258_118_400_000;

/// Whether a switch or a fail-over has brought a node here under the same path. Its sequencers then name no cell, so that they
/// are compared with those of the former source (guarantee L-11).
pub fn has_moved(state: &State, path: &Path) -> bool {
    state.moved.iter().any(|top| path == top || path.is_below(top))
}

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
        let of_consul = self.consul.as_ref().map_or(0, |table| table.revision);
        let revisions = [self.revision(), self.keyspace.store.revision.unsigned_abs(), of_consul];
        let others = [self.tree.instances, self.sessions.opened, self.handles.opened, self.locks.tickets];
        generations.chain(self.tree.deleted_lock_generation).chain(revisions).chain(others).max().unwrap_or(0)
    }

    /// The lowest count at which the tree can continue, with room below it for an instance of each node.
    pub(crate) fn next_free_count(&self) -> u64 {
        self.highest_count() + 2 + self.tree.nodes.len() as u64
    }

    /// Gives the nodes of a subtree the instances up to `count`. Sequencers are compared by their instances first, and another
    /// history may have had any lower one (guarantee L-11). Handles on these nodes end, as at a deletion.
    pub(crate) fn renumber(&mut self, top: &Path, count: u64) {
        let within = self.tree.nodes.keys().filter(|path| *path == top || path.is_below(top));
        let paths = Vec::from_iter(within.filter(|path| !path.is_root() && !path.is_internal()).cloned());
        self.tree.instances = count;
        for (path, instance) in paths.into_iter().rev().zip((0..=count).rev()) {
            let Some(node) = self.tree.node_mut(&path) else { continue };
            let before = std::mem::replace(&mut node.instance, instance);
            // Nobody holds or awaits it, but its lock-delay may still run.
            if let Some(lock) = self.locks.remove(before) {
                if self.locks.delays.remove(&(lock.free_at_ms, before)).is_some() {
                    self.locks.delays.insert((lock.free_at_ms, instance));
                }
                self.locks.insert(instance, Arc::unwrap_or_clone(lock));
            }
        }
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
