//! Reads of a range, with etcd's limits, filters and orders.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::error::Error;
use super::key_range::KeyRange;
use super::store::Store;
use super::version::Version;

/// A read of at most this many keys is short.
const FEW_KEYS: usize = 1_000;

/// What to read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Query {
    /// The keys.
    pub range: KeyRange,
    /// The revision at which to read; 0 for the newest.
    pub revision: i64,
    /// Maximum number of keys to return; 0 for all.
    pub limit: u64,
    /// The order.
    pub sort_by: SortTarget,
    /// Whether the order is reversed.
    pub descending: bool,
    /// Sort only the keys within the limit, and one more. etcd does so if a request names a target but no order.
    pub limits_first: bool,
    /// The caller wants no values.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Leave out keys that were last changed before the first revision or after the second; 0 for no bound.
    pub modified: (i64, i64),
    /// The same for the revision that created a key.
    pub created: (i64, i64),
}

/// The sort field of a read. Keys that are equal in this field stay in key order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// [`Version::puts`].
    Puts,
    /// [`Version::created`].
    Created,
    /// [`Version::revision`].
    Modified,
    /// The value.
    Value,
}

/// The result of a read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Found {
    /// The keys.
    pub versions: Vec<Arc<Version>>,
    /// Whether the limit left some out.
    pub more: bool,
    /// The number of keys in the range, whatever the limit and the filters.
    pub count: u64,
}

impl Query {
    /// Whether it has a bound on revisions.
    pub fn has_filter(&self) -> bool {
        self.modified != (0, 0) || self.created != (0, 0)
    }

    /// Whether the results are in key order.
    pub fn is_in_key_order(&self) -> bool {
        self.sort_by == SortTarget::Key && !self.descending
    }

    fn admits(&self, version: &Version) -> bool {
        let within = |(min, max), revision| (min == 0 || revision >= min) && (max == 0 || revision <= max);
        within(self.modified, version.revision) && within(self.created, version.created)
    }

    fn compare(&self, one: &Version, other: &Version) -> Ordering {
        let order = match self.sort_by {
            SortTarget::Key => one.key.cmp(&other.key),
            SortTarget::Puts => one.puts.cmp(&other.puts),
            SortTarget::Created => one.created.cmp(&other.created),
            SortTarget::Modified => one.revision.cmp(&other.revision),
            SortTarget::Value => one.value.cmp(&other.value),
        };
        (if self.descending { order.reverse() } else { order }).then_with(|| one.key.cmp(&other.key))
    }
}

/// A read that may be too long to finish on the thread that began it.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Reading {
    /// The read was short and is complete.
    Done(Found),
    /// The read must still be run, on this store and at this revision.
    Deferred(Store, i64),
}

impl Reading {
    /// The result of the query with which it began.
    pub fn finish(self, query: &Query) -> Found {
        match self {
            Reading::Done(found) => found,
            Reading::Deferred(store, revision) => {
                store.read_at_most(query, revision, usize::MAX).unwrap_or_default()
            }
        }
    }
}

impl Store {
    /// Begins a read, and completes it unless it turns out to be long.
    pub fn begin_read(&self, query: &Query) -> Result<Reading, Error> {
        Ok(self.read_if_short(query, self.readable(query.revision)?))
    }

    /// Reads a range. This may visit all its keys: call it on a clone, not on the thread that applies entries.
    pub fn read(&self, query: &Query) -> Result<Found, Error> {
        Ok(self.begin_read(query)?.finish(query))
    }

    pub(super) fn read_if_short(&self, query: &Query, revision: i64) -> Reading {
        let found = self.read_at_most(query, revision, FEW_KEYS);
        found.map_or_else(|| Reading::Deferred(self.clone(), revision), Reading::Done)
    }

    fn read_at_most(&self, query: &Query, revision: i64, most_keys: usize) -> Option<Found> {
        let limit = usize::try_from(query.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let wanted = match () {
            () if query.count_only => 0,
            () if query.is_in_key_order() || (query.limits_first && !query.has_filter()) => {
                limit.saturating_add(1)
            }
            () => usize::MAX,
        };
        let mut versions = Vec::new();
        let mut count = 0;
        for (seen, version) in self.scan(&query.range, revision).enumerate() {
            if seen >= most_keys {
                return None;
            }
            if versions.len() == wanted {
                count = self.count_range(&query.range, revision, most_keys)?;
                break;
            }
            count += u64::from(version.is_some());
            versions.extend(version.filter(|version| query.admits(version)));
        }
        let more = versions.len() > limit;
        if !query.is_in_key_order() {
            if more {
                // Locks ask for the first of many.
                versions.select_nth_unstable_by(limit, |one, other| query.compare(one, other));
                versions.truncate(limit);
            }
            versions.sort_unstable_by(|one, other| query.compare(one, other));
        }
        Some(Found { versions: versions.into_iter().take(limit).cloned().collect(), more, count })
    }
}
