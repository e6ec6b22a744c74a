//! The capacity of a cell: how large its state may grow in the memory of its smallest replica.
//!
//! Every replica applies every write, so none can refuse growth alone. The leader therefore puts the limit into the
//! state, where it works like a quota of the root.

use crate::State;

#[doc(hidden)]
impl State {
    /// About how much memory the tree and the keyspace take.
    pub fn memory_bytes(&self) -> u64 {
        self.tree.quotas.memory_bytes()
    }

    /// Writes that would raise [`State::memory_bytes`] above this are refused.
    pub fn capacity(&self) -> Option<u64> {
        self.tree.quotas.capacity
    }

    pub(crate) fn set_capacity(&mut self, bytes: Option<u64>) {
        self.tree.quotas.capacity = bytes;
    }
}
