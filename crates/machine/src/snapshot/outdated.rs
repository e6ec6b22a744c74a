//! Reuses the memory of the state that a snapshot replaces, so that a replica never holds two whole states.

use std::sync::Arc;

use crate::keyspace::Version;
use crate::{Node, Path, State};

/// Less history than this is not worth dropping early.
const MUCH_HISTORY_BYTES: u64 = if cfg!(test) { 0 } else { 64 << 20 };

/// The state that a replica serves until it has read the snapshot.
pub(super) struct Outdated<'a> {
    pub(super) state: State,
    /// Makes the replica serve a smaller state instead.
    pub(super) shrink: &'a mut dyn FnMut(State),
}

impl Outdated<'_> {
    pub(super) fn share_node(&self, path: Path, node: Node) -> (Path, Arc<Node>) {
        match self.state.tree.nodes.get_key_value(&path) {
            Some((path, own)) if **own == node => (path.clone(), Arc::clone(own)),
            _ => (path, Arc::new(node)),
        }
    }

    pub(super) fn share_version(&self, version: Version) -> Arc<Version> {
        self.state.keyspace.store.share(version)
    }

    /// Frees the history that the cell has compacted meanwhile.
    pub(super) fn compact(&mut self, revision: i64) {
        if self.state.keyspace.store.history_bytes() > MUCH_HISTORY_BYTES {
            self.state.keyspace.store.drop_history(revision);
            self.state.count_keyspace();
            (self.shrink)(self.state.clone());
        }
    }
}
