//! What an inventory reports. The HTTP API and the commands print these types, so their fields are public.
//!
//! A key has `\xNN` for each byte that cannot be printed, and `\\` for a backslash.

use bramah_machine::{Quota, Usage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}Page")]
pub struct Page<T> {
    pub rows: Vec<T>,
    /// Whether there is another page.
    pub more: bool,
}

/// A directory, a prefix or a single entry, with what it holds.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Part {
    pub name: String,
    /// The number of nodes or live keys.
    pub entries: u64,
    /// The size of the contents of nodes, or of the names and values of keys.
    pub bytes: u64,
    /// The limit that a quota of exactly this part sets.
    pub max_entries: Option<u64>,
    pub max_bytes: Option<u64>,
}

impl Part {
    pub(super) fn new(name: String, quota: Quota, used: Usage) -> Part {
        Part {
            name,
            entries: used.nodes,
            bytes: used.bytes,
            max_entries: quota.nodes,
            max_bytes: quota.bytes,
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct StoreUsage {
    pub total: Part,
    /// The largest first. A part includes those within it.
    pub parts: Vec<Part>,
    /// How many smaller parts are left out.
    pub omitted: u64,
    /// The caller may not read the whole store. Only what it may read is counted.
    pub partial: bool,
}

/// A field is null if the store does not know it, or the caller may not.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct LockSummary {
    pub name: String,
    /// The session or lease that holds the lock. Of several, it is the first.
    pub session: Option<String>,
    /// The name of that session, or the value that etcd's holder has published.
    pub holder: Option<String>,
    pub principal: Option<String>,
    pub held_for_ms: Option<u64>,
    pub waiters: Option<u64>,
    /// What is left of a lock-delay.
    pub delay_left_ms: Option<u64>,
}

/// A session or a lease. A field is null if the store does not know it.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct SessionSummary {
    /// As the tools of its protocol write it.
    pub id: String,
    pub name: Option<String>,
    /// It is empty for anonymous callers.
    pub principal: Option<String>,
    /// The node in Consul's catalog.
    pub node: Option<String>,
    /// For how long it lives without a renewal.
    pub lifetime_ms: Option<u64>,
    pub open_for_ms: Option<u64>,
    /// The number of its locks, or of the keys of a lease.
    pub holding: u64,
    /// The first ten of those.
    pub holds: Vec<String>,
}

impl SessionSummary {
    pub(super) fn holding<T>(
        mut held: impl Iterator<Item = T>,
        name: impl Fn(T) -> String,
    ) -> SessionSummary {
        let holds = Vec::from_iter(held.by_ref().take(10).map(name));
        SessionSummary { holding: (holds.len() + held.count()) as u64, holds, ..SessionSummary::default() }
    }
}
