//! What a key was at one revision.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// About how much memory a version takes besides its key and value.
const OVERHEAD_BYTES: u64 = 192;

/// The result of one put or deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Version {
    /// The key.
    pub key: Bytes,
    /// The value; empty for a deletion.
    pub value: Bytes,
    /// The revision of this change.
    pub revision: i64,
    /// The place of this change among those of its revision, from 0.
    pub index: u64,
    /// The revision that created the key; 0 for a deletion.
    pub created: i64,
    /// How often the key was put since it was created; 0 for a deletion.
    pub puts: i64,
    /// The lease that the key is attached to; 0 for none.
    pub lease: i64,
}

impl Version {
    /// Whether the key was deleted.
    pub fn is_deletion(&self) -> bool {
        self.puts == 0
    }

    /// How much it counts towards the quota.
    pub fn bytes(&self) -> u64 {
        bytes_of(&self.key, &self.value)
    }
}

pub(super) fn bytes_of(key: &[u8], value: &[u8]) -> u64 {
    OVERHEAD_BYTES + (key.len() + value.len()) as u64
}

/// A change of a key, as watches report it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct KeyEvent {
    /// The key's version after the change.
    pub version: Arc<Version>,
    /// The key's previous version; `None` if it did not exist or has been compacted.
    pub previous: Option<Arc<Version>>,
}
