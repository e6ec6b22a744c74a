//! The capacity of a cell: how large its state may grow in the memory of its smallest replica.
//!
//! Every replica applies every write, so none can refuse growth alone. The leader therefore puts the limit into the
//! state, where it works like a quota of the root.

use crate::{Command, HISTORY_VERSION, Identity, Request, State};

impl Request {
    /// The request with which a leader sets or removes the [capacity](State::capacity). It has no effect before
    /// [`HISTORY_VERSION`].
    pub fn set_capacity(bytes: Option<u64>) -> Request {
        let key = bytes.unwrap_or(u64::MAX).to_le_bytes().to_vec();
        Request { identity: Identity::Key(key), command: Command::PassTime }
    }
}

impl State {
    /// About how much memory the tree and the keyspace take.
    pub fn memory_bytes(&self) -> u64 {
        self.tree.quotas.memory_bytes()
    }

    /// Writes that would raise [`State::memory_bytes`] above this are refused.
    pub fn capacity(&self) -> Option<u64> {
        self.tree.quotas.capacity
    }

    /// Applies [`Request::set_capacity`]. Returns false for any other request.
    pub(crate) fn apply_capacity(&mut self, request: &Request) -> bool {
        let Request { command: Command::PassTime, identity: Identity::Key(key) } = request else {
            return false;
        };
        let Some(bytes) = key.as_array().filter(|_| self.version >= HISTORY_VERSION) else { return false };
        self.tree.quotas.capacity = Some(u64::from_le_bytes(*bytes)).filter(|bytes| *bytes != u64::MAX);
        true
    }
}
