//! The keys, with their tombstones and lock-delays.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::MAX_REMEMBERED;
use super::sessions::Uuid;
use crate::planted::{self, Bug};
use crate::prefix_quotas::{KeyChange, PrefixQuotas};

/// About how much memory a key and a tombstone take besides their texts.
const ENTRY_BYTES: usize = 256;
const TOMBSTONE_BYTES: usize = 128;
/// Tombstones take at most this much, and at most one in so many of the bytes that the cell has free.
const MAX_TOMBSTONE_BYTES: u64 = 1 << 20;
const FREE_BYTES_PER_TOMBSTONE_BYTE: u64 = 16;

/// What a key has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub value: Bytes,
    pub flags: u64,
    /// How often it was acquired. Unlike in Consul, a plain put keeps this, because holders use it for fencing.
    pub lock_index: u64,
    pub session: Option<Uuid>,
    pub created: u64,
    pub modified: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    Live(Arc<Entry>),
    /// The key was deleted at this revision.
    Tombstone(u64),
}

impl Row {
    pub fn entry(&self) -> Option<&Arc<Entry>> {
        if let Row::Live(entry) = self { Some(entry) } else { None }
    }

    pub fn revision(&self) -> u64 {
        match self {
            Row::Live(entry) => entry.modified,
            Row::Tombstone(revision) => *revision,
        }
    }

    /// About how much memory it takes.
    pub fn bytes(&self, key: &str) -> u64 {
        (key.len() + self.entry().map_or(TOMBSTONE_BYTES, |entry| ENTRY_BYTES + entry.value.len())) as u64
    }
}

#[derive(Clone, Debug, Default)]
pub struct Keys {
    pub(crate) rows: OrdMap<Arc<str>, Row>,
    tombstones: OrdSet<(u64, Arc<str>)>,
    held: OrdSet<(Uuid, Arc<str>)>,
    /// The cell time until which a key cannot be acquired. It outlives a deletion of the key.
    pub(crate) delays: OrdMap<Arc<str>, u64>,
    delays_by_end: OrdSet<(u64, Arc<str>)>,
    /// No key without a row was deleted after this revision. The index of a prefix is never lower.
    pub floor: u64,
    pub(super) bytes: u64,
    tombstone_bytes: u64,
    pub(crate) quotas: PrefixQuotas,
}

impl Keys {
    pub fn get(&self, key: &str) -> Option<&Arc<Entry>> {
        self.rows.get(key)?.entry()
    }

    /// The index of a query for one key (guarantee U-3).
    pub fn index_of(&self, key: &str) -> u64 {
        self.rows.get(key).map_or(self.floor, Row::revision)
    }

    /// The rows whose keys begin with a prefix, in their order.
    pub fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Arc<str>, &'a Row)> {
        self.page(prefix, prefix)
    }

    /// The same from a key on.
    pub fn page<'a>(
        &'a self,
        prefix: &'a str,
        first: &str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Row)> + use<'a> {
        let following = self.rows.range::<_, str>((Bound::Included(first.max(prefix)), Bound::Unbounded));
        following.take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Whether there is the key `name`, or one that begins with `name/`.
    pub(crate) fn has_folder(&self, name: &str) -> bool {
        self.get(name).is_some() || self.below(&format!("{name}/")).any(|(_, row)| row.entry().is_some())
    }

    pub fn count(&self) -> usize {
        self.rows.len() - self.tombstones.len()
    }

    pub fn held_by(&self, session: Uuid) -> impl Iterator<Item = &Arc<str>> {
        let following = self.held.range((session, Arc::<str>::default())..);
        following.take_while(move |(holder, _)| *holder == session).map(|(_, key)| key)
    }

    /// The keys that sessions hold.
    pub fn held(&self) -> impl ExactSizeIterator<Item = &Arc<str>> {
        self.held.iter().map(|(_, key)| key)
    }

    /// The keys with a lock-delay, each with the cell time at which that ends.
    pub fn delays(&self) -> impl Iterator<Item = (&Arc<str>, &u64)> {
        self.delays.iter()
    }

    pub(super) fn change_of<'k>(&self, key: &'k str, new: Option<&Arc<Entry>>) -> KeyChange<'k> {
        KeyChange::new(key.as_bytes(), self.get(key).map(|old| &old.value), new.map(|new| &new.value))
    }

    pub(crate) fn set(&mut self, key: Arc<str>, row: Row) {
        if !self.quotas.is_empty() {
            self.quotas.count(&self.change_of(&key, row.entry()));
        }
        self.bytes += row.bytes(&key);
        if let Some(before) = self.rows.insert(Arc::clone(&key), row.clone()) {
            self.bytes -= before.bytes(&key);
            match before {
                Row::Tombstone(revision) => {
                    self.tombstone_bytes -= before.bytes(&key);
                    self.tombstones.remove(&(revision, Arc::clone(&key)));
                }
                Row::Live(entry) => _ = entry.session.map(|id| self.held.remove(&(id, Arc::clone(&key)))),
            }
        }
        match row {
            Row::Tombstone(revision) => {
                self.tombstone_bytes += row.bytes(&key);
                self.tombstones.insert((revision, key));
            }
            Row::Live(entry) => self.held.extend(entry.session.map(|id| (id, key))),
        }
    }

    /// Leaves a tombstone, which may take the place of the oldest one.
    pub(super) fn delete(&mut self, key: Arc<str>, revision: u64) {
        self.set(key, Row::Tombstone(if planted::is(Bug::ConsulIndexFalls) { self.floor } else { revision }));
        if self.tombstones.len() > MAX_REMEMBERED {
            self.forget_oldest_tombstone();
        }
    }

    fn forget_oldest_tombstone(&mut self) {
        let Some((revision, oldest)) = self.tombstones.remove_min() else { return };
        let bytes = self.rows.remove(&oldest).map_or(0, |row| row.bytes(&oldest));
        self.bytes -= bytes;
        self.tombstone_bytes -= bytes;
        self.floor = self.floor.max(revision);
    }

    /// Keeps the tombstones within their share. It forgets many at once, because each rise of the floor costs queries a round.
    pub(crate) fn reap_tombstones(&mut self, free_bytes: impl FnOnce() -> u64) {
        if self.tombstones.is_empty() {
            return;
        }
        let share = MAX_TOMBSTONE_BYTES.min(free_bytes() / FREE_BYTES_PER_TOMBSTONE_BYTE);
        if self.tombstone_bytes > share {
            while self.tombstone_bytes > share / 2 {
                self.forget_oldest_tombstone();
            }
        }
    }

    pub(crate) fn delay(&mut self, key: Arc<str>, until_ms: u64) {
        if let Some(before_ms) = self.delays.insert(Arc::clone(&key), until_ms) {
            self.delays_by_end.remove(&(before_ms, Arc::clone(&key)));
        }
        self.delays_by_end.insert((until_ms, key));
    }

    /// Whether a lock-delay has not been forgotten yet.
    pub fn has_delays(&self) -> bool {
        !self.delays.is_empty()
    }

    /// Forgets some of the lock-delays that are over.
    pub(crate) fn pass_time(&mut self, now_ms: u64) {
        for _ in 0..1_000 {
            let Some((_, key)) = self.delays_by_end.get_min().filter(|(until_ms, _)| *until_ms <= now_ms)
            else {
                return;
            };
            self.delays.remove(key);
            self.delays_by_end.remove_min();
        }
    }
}
