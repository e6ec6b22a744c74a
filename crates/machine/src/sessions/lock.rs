//! The table of locks (guarantees L-1 to L-6; Chubby §2.4). Every node is a lock.
//!
//! The table contains only locks that are held, waited for, or kept free by a lock-delay.

use std::num::NonZeroU32;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::planted::{self, Bug};
use crate::sessions::former_holders::FormerHolders;
use crate::sessions::lock_delay::OrphanedDelays;
use crate::tree::event::Event;

/// Maximum number of handles that wait for one lock.
pub const MAX_WAITERS: usize = 100_000;

/// A handle that holds a lock or waits for it.
pub(crate) type HandleKey = (SessionId, HandleId);

/// A lock that is held, waited for, or reserved by a lock-delay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The node.
    pub path: Path,
    /// Whether its holders share it.
    pub shared: bool,
    /// The holders, each with the time of the cell since which it holds the lock.
    pub(crate) holders: OrdMap<HandleKey, u64>,
    /// The queue, in its order.
    pub(crate) waiters: OrdMap<u64, Waiter>,
    /// The cell time at which the lock-delay ends. Nobody gets the lock before then (guarantee L-5). 0 if
    /// there is no lock-delay.
    pub free_at_ms: u64,
}

/// A handle that waits for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Waiter {
    /// The session.
    pub session: SessionId,
    /// The handle that will hold the lock.
    pub handle: HandleId,
    /// Whether it would share the lock.
    pub shared: bool,
    /// The cell time at which it began to wait.
    pub since_ms: u64,
}

impl Lock {
    /// The free lock of a node.
    fn on(path: Path) -> Lock {
        Lock { path, shared: false, holders: OrdMap::new(), waiters: OrdMap::new(), free_at_ms: 0 }
    }

    /// The sessions and handles that hold the lock, each with the cell time at which it acquired the lock.
    pub fn holders(&self) -> impl Iterator<Item = (SessionId, HandleId, u64)> {
        self.holders.iter().map(|((session, handle), since)| (*session, *handle, *since))
    }

    /// The queue, in the order in which the lock is granted.
    pub fn waiters(&self) -> impl Iterator<Item = &Waiter> {
        self.waiters.values()
    }

    /// The queue with the number of each waiter, which is greater than that of any earlier one.
    pub fn queue(&self) -> impl Iterator<Item = (u64, &Waiter)> {
        self.waiters.iter().map(|(number, waiter)| (*number, waiter))
    }

    /// Whether the lock can be acquired now, apart from the queue.
    pub(crate) fn takes(&self, shared: bool, permits: Option<NonZeroU32>) -> bool {
        let together = shared || planted::is(Bug::ExclusiveBesideShared);
        let has_room = permits.is_none_or(|permits| self.holders.len() < permits.get() as usize);
        self.free_at_ms == 0 && (self.holders.is_empty() || (self.shared && together && has_room))
    }

    /// The waiter that gets the lock next, with its number.
    pub(crate) fn next_waiter(&self) -> Option<(u64, Waiter)> {
        let mut line = self.waiters.iter().map(|(ticket, waiter)| (*ticket, *waiter));
        let first = line.next()?;
        let past = planted::is(Bug::LockPastQueue).then(|| line.next()).flatten();
        Some(past.filter(|second| second.1.shared == first.1.shared).unwrap_or(first))
    }

    /// How many handles hold the lock or wait for it.
    pub(crate) fn handle_count(&self) -> usize {
        self.holders.len() + self.waiters.len()
    }

    /// Whether the lock is free, and the table can forget it.
    pub(crate) fn is_idle(&self) -> bool {
        self.holders.is_empty() && self.waiters.is_empty() && self.free_at_ms == 0
    }
}

/// All locks that are not simply free, by the instance of their node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Locks {
    pub(crate) table: OrdMap<u64, Arc<Lock>>,
    /// The instances by the path of the node.
    pub(crate) by_path: OrdMap<Path, u64>,
    /// The lock-delays under way: when each ends, and the instance.
    pub(crate) delays: OrdSet<(u64, u64)>,
    /// The latest number that a waiter got.
    pub(crate) tickets: u64,
    /// The lock-delays of deleted nodes. The root cannot be deleted, so its entry is the lock-delay of all nodes.
    pub(crate) orphaned_delays: OrphanedDelays,
    pub(crate) former_holders: FormerHolders,
    /// The [`Change::LockWanted`](crate::Change::LockWanted) events of the command that is being applied: the instance,
    /// whether the lock would be shared, and the index among the events.
    pub(crate) wanted: Vec<(u64, bool, usize)>,
}

impl Locks {
    /// The lock of a node, which is added if it was free.
    pub(crate) fn entry(&mut self, path: &Path, instance: u64) -> &mut Lock {
        if !self.table.contains_key(&instance) {
            self.insert(instance, Lock::on(path.clone()));
        }
        Arc::make_mut(self.table.entry(instance).or_insert_with(|| Arc::new(Lock::on(path.clone()))))
    }

    pub(crate) fn insert(&mut self, instance: u64, lock: Lock) {
        self.by_path.insert(lock.path.clone(), instance);
        self.table.insert(instance, Arc::new(lock));
    }

    pub(crate) fn remove(&mut self, instance: u64) -> Option<Arc<Lock>> {
        let lock = self.table.remove(&instance)?;
        self.by_path.remove(&lock.path);
        Some(lock)
    }

    /// Keeps only the last event of each kind that says that a lock is wanted. It comes after everything else that the
    /// command did.
    pub(crate) fn merge_wanted(&mut self, events: &mut Vec<Event>) {
        if self.wanted.len() > 1 {
            self.wanted.sort_unstable();
            let repeated = self.wanted.windows(2).filter(|two| (two[0].0, two[0].1) == (two[1].0, two[1].1));
            let mut outdated: Vec<usize> = repeated.map(|two| two[0].2).collect();
            outdated.sort_unstable();
            remove_all(events, &outdated);
        }
        self.wanted.clear();
    }

    /// How many locks are found by the path of their node.
    pub(crate) fn named(&self) -> usize {
        self.by_path
            .iter()
            .filter(|(path, id)| self.table.get(*id).is_some_and(|lock| lock.path == **path))
            .count()
    }
}

/// Removes the events at these indexes, which are in order.
fn remove_all(events: &mut Vec<Event>, indexes: &[usize]) {
    let Some(&first) = indexes.first() else { return };
    let rest = events.split_off(first);
    let mut indexes = indexes.iter().copied().peekable();
    let left = (first..).zip(rest).filter(|(index, _)| indexes.next_if_eq(index).is_none());
    events.extend(left.map(|(_, event)| event));
}

/// Why a handle gives up its lock, or its place in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseCause {
    /// It was released or closed, or its session ended in the normal way.
    Voluntary,
    /// Its session died, or it was revoked. The holder may not know yet, so the lock-delay begins.
    Involuntary,
}
