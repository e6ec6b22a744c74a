//! The capacity of a cell: how large its state may grow in the memory of its smallest replica.
//!
//! Every replica applies every write, so none can refuse growth alone. The leader therefore puts the limit into the
//! state, where it works like a quota of the root.
//!
//! Nothing here measures the memory of the process. The quotas of directories are in `tree/quota.rs`.

pub(crate) mod relocation;

use serde::{Deserialize, Serialize};

use crate::state::State;

/// Sets or removes the capacity. It has a tag from cell version 7 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "part of the stored format")]
pub struct SetCapacity {
    /// The capacity.
    pub bytes: Option<u64>,
    /// Whether a disk sets it, and not memory.
    pub is_of_disk: bool,
}

impl SetCapacity {
    /// The command that would change nothing.
    pub fn of(state: &State) -> SetCapacity {
        SetCapacity { bytes: state.capacity(), is_of_disk: state.tree.quotas.is_limited_by_disk }
    }

    pub(crate) fn apply(self, state: &mut State) {
        (state.tree.quotas.capacity, state.tree.quotas.is_limited_by_disk) = (self.bytes, self.is_of_disk);
    }
}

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
