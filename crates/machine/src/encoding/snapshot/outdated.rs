//! Reuses the memory of the state that a snapshot replaces, so that a replica never holds two whole states.

use std::io;
use std::sync::Arc;

use crate::consul::Row;
use crate::keyspace::Version;
use crate::names::path::Path;
use crate::state::State;
use crate::tree::node::Node;
use crate::tree::quota::Usage;

/// Less history than this is not worth dropping early.
const MUCH_HISTORY_BYTES: u64 = if cfg!(test) { 0 } else { 64 << 20 };

/// About what the new state needs in order to refer to a shared node or version.
const SHARED_BYTES: u64 = 48;

/// The state that a replica serves until it has read the snapshot.
pub(super) struct Outdated<'a> {
    pub(super) state: State,
    /// Makes the replica serve a smaller state instead.
    pub(super) shrink: &'a mut dyn FnMut(State),
    /// The memory that only the new state uses.
    pub(super) added_bytes: u64,
    /// The limit for both states together.
    pub(super) most_bytes: u64,
}

impl Outdated<'_> {
    pub(super) fn share_node(&mut self, path: Path, node: Node) -> io::Result<(Path, Arc<Node>)> {
        let (shared, bytes) = match self.state.tree.nodes.get_key_value(&path) {
            Some((path, own)) if **own == node => ((path.clone(), Arc::clone(own)), SHARED_BYTES),
            _ => {
                let bytes = Usage::of(&node.kind).memory_bytes() + path.as_str().len() as u64;
                ((path, Arc::new(node)), bytes)
            }
        };
        self.add(bytes).map(|()| shared)
    }

    pub(super) fn share_version(&mut self, version: Version) -> io::Result<Arc<Version>> {
        let version = self.state.keyspace.store.share(version);
        let is_shared = Arc::strong_count(&version) > 1;
        self.add(if is_shared { SHARED_BYTES } else { version.bytes() }).map(|()| version)
    }

    pub(super) fn share_row(&mut self, key: &str, row: Row) -> io::Result<Row> {
        match self
            .state
            .consul
            .as_ref()
            .and_then(|table| table.keys.rows.get(key))
            .filter(|own| **own == row)
            .cloned()
        {
            Some(own) => self.add(SHARED_BYTES + key.len() as u64).map(|()| own),
            None => self.add(row.bytes(key)).map(|()| row),
        }
    }

    fn add(&mut self, bytes: u64) -> io::Result<()> {
        self.added_bytes += bytes;
        let fits = self.state.memory_bytes() + self.added_bytes <= self.most_bytes;
        if fits { Ok(()) } else { Err(io::ErrorKind::OutOfMemory.into()) }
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
