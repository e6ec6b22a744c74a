//! What each store offers to tools.

use std::borrow::Cow;

use bramah_etcd::escape;
use bramah_wire::v1;
use bytes::Bytes;

use super::rows::{LockSummary, Part, SessionSummary};

pub type Result<T> = std::result::Result<T, v1::Failure>;
pub type Rows<'a, T> = Box<dyn Iterator<Item = T> + 'a>;

/// A node or a live key.
pub struct Entry<'a> {
    /// That of a directory ends with a slash.
    pub name: Cow<'a, [u8]>,
    /// What it counts towards a quota.
    pub bytes: u64,
    /// Directories and counters have none.
    pub value: Option<&'a Bytes>,
    /// Only Consul's keys have flags.
    pub flags: u64,
    /// Whether it belongs to a session or a lease.
    pub is_bound: bool,
}

/// One store of one state, without what its caller may not read. Any method may go through the whole store.
pub trait Inventory {
    /// The bytes with which the names begin that a person means by a directory or a prefix.
    fn prefix(&self, text: &str) -> Vec<u8> {
        escape::parse(text.as_bytes())
    }

    /// A name as text.
    fn text(&self, name: &[u8]) -> String {
        escape::key(name)
    }

    /// Visits the entries with a prefix. Those that are equal up to a slash follow each other.
    fn list(&self, prefix: &[u8], visit: &mut dyn FnMut(Entry<'_>)) -> Result<()>;

    /// Whether the caller's rights leave anything out. This must not reveal which keys exist.
    fn is_partial(&self) -> bool;

    fn quotas(&self) -> Vec<Part>;

    /// Whether the store's own permissions let the caller administer a prefix.
    fn may_administer(&self, prefix: &[u8]) -> bool;

    /// The locks that are in use, in any order.
    fn locks(&self) -> Vec<LockSummary>;

    /// The sessions from the one with this id on, or all of them.
    fn sessions(&self, first: Option<&str>) -> Result<Rows<'_, SessionSummary>>;
}
