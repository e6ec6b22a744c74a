//! The capacity of a cell: how large its state may grow in the memory of its smallest replica.
//!
//! Every replica applies every write, so none can refuse growth alone. The leader therefore puts the limit into the
//! state, where it works like a quota of the root.
//!
//! Nothing here measures the memory of the process. The quotas of directories are in `tree/quota.rs`.

pub(crate) mod relocation;

use crate::state::State;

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

    #[cfg(test)]
    pub(crate) fn set_capacity(&mut self, bytes: Option<u64>) {
        self.tree.quotas.capacity = bytes;
    }
}
