//! The table behind Consul's API: keys, sessions, and what its catalog needs beside the files of the registry.
//!
//! The keys are not in etcd's keyspace, because a compaction there would lower the index of a prefix, and a live move would take
//! them along. The table has no history, and exists only once a replica has [opened](Operation::Open) it.
//!
//! The table never checks an ACL or writes a file; `command/consul` does both.

mod stamps;
mod sessions;
mod keys;
mod table;
mod call;
mod txn;

pub use call::{Call, Edit, Error, FileEdit, News, Operation, Reply, Step, Verb};
pub use keys::{Entry, Keys, Row};
pub use sessions::{MAX_SESSIONS, Session, Sessions, Terms, Uuid};
pub use stamps::{AGENTS, NODES, Stamps, Subject};
pub use table::Table;
pub(crate) use txn::Limits;

use crate::names::path::Path;

/// From this cell version on, the table can be opened.
pub const SINCE_VERSION: u32 = 7;
/// The directory whose ACLs protect the keys.
pub const ROOT: &str = "/consul";
/// Maximum number of steps in a transaction.
pub const MAX_STEPS: usize = 128;
/// Maximum size of a value.
pub const MAX_VALUE_BYTES: usize = 512 << 10;
/// Maximum length of a key.
pub const MAX_KEY_BYTES: usize = 8 << 10;
/// How many tombstones are kept, and how many stamps. Beyond that, a floor stands for the oldest.
const MAX_REMEMBERED: usize = if cfg!(test) { 4 } else { 100_000 };

/// The keys that have the ACLs of a directory: `app` for `/consul/app`, and the empty name for `/consul` itself.
pub fn folder_of(directory: &Path) -> Option<&str> {
    match directory.as_str().strip_prefix(ROOT)? {
        "" => Some(""),
        below => below.strip_prefix('/'),
    }
}
