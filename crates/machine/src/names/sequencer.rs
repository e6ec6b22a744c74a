//! Sequencers, by which others can check that a lock is still held (guarantee L-4; Chubby §2.4).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::names::path::Path;

/// Proof that a lock was acquired. The holder presents it to other services as a fencing token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Sequencer {
    /// The locked node.
    pub path: Path,
    /// The instance of the node.
    pub instance: u64,
    /// The lock generation of the node, which grows each time the free lock is acquired.
    pub generation: u64,
    /// Whether others may hold the lock at the same time.
    pub shared: bool,
}

impl fmt::Display for Sequencer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = if self.shared { 's' } else { 'x' };
        write!(formatter, "{}#{mode}{}.{}", self.path, self.instance, self.generation)
    }
}
