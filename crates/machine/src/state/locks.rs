//! Acquiring and releasing locks, and what becomes of them when nodes are deleted and sessions die (guarantees L-1 to
//! L-7).
//!
//! Waiters stand in a queue. Whatever frees a lock gives it to the first of them in the same step (guarantee L-2).

use std::ops::Bound;
use std::sync::Arc;

use super::{FEW_STEPS, State};
use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::sequencer::Sequencer;
use crate::planted::{self, Bug};
use crate::results::outcome::Refusal;
use crate::sessions::handle::{Handle, Place};
use crate::sessions::lock::{HandleKey, Lock, ReleaseCause, Waiter};
use crate::tree::event::{Change, Event};

/// Maximum number of lock-delays that end in one step. The others end in the next one.
const DELAYS_ENDED_PER_COMMAND: usize = 64;

impl State {
    /// The lock of a node, unless it is simply free.
    pub fn lock(&self, path: &Path) -> Option<&Lock> {
        self.node(path).and_then(|node| self.locks.table.get(&node.instance)).map(|lock| &**lock)
    }

    /// All locks that are held, waited for, or reserved by a lock-delay.
    pub fn locks(&self) -> impl Iterator<Item = &Lock> {
        self.locks.table.values().map(|lock| &**lock)
    }

    /// The number of locks that are held, waited for, or reserved by a lock-delay.
    pub fn lock_count(&self) -> usize {
        self.locks.table.len()
    }

    /// The locks whose node is `top` or below it, in the order of their paths, beginning after `after`. This also
    /// goes through locks elsewhere in the tree: call it on a clone of the state, not on the thread that applies
    /// entries.
    pub fn locks_below<'a>(
        &'a self,
        top: &Path,
        after: Option<&Path>,
    ) -> impl Iterator<Item = &'a Lock> + use<'a> {
        let top = top.clone();
        let start = after.map_or(Bound::Unbounded, |after| Bound::Excluded(after.clone()));
        let found = self.locks.by_path.range((start, Bound::Unbounded));
        let below = found.filter(move |(path, _)| **path == top || path.is_below(&top));
        below.filter_map(|(_, instance)| self.locks.table.get(instance)).map(|lock| &**lock)
    }

    /// The sequencer of the lock that a handle holds (guarantee L-4).
    pub fn sequencer_of(&self, handle: &Handle) -> Option<Sequencer> {
        let Place::Holding { generation } = handle.place else { return None };
        let shared = self.locks.table.get(&handle.instance).is_some_and(|lock| lock.shared);
        Some(Sequencer { path: handle.path.clone(), instance: handle.instance, generation, shared })
    }

    /// Refuses a sequencer if its lock is no longer held as it says (guarantee L-4).
    pub fn check_sequencer(&self, sequencer: &Sequencer) -> Result<(), Refusal> {
        let node = self.node(&sequencer.path).filter(|node| node.instance == sequencer.instance);
        let lock = self.locks.table.get(&sequencer.instance);
        let holds = lock.is_some_and(|lock| !lock.holders.is_empty() && lock.shared == sequencer.shared);
        let ignored = planted::is(Bug::SequencerGenerationIgnored);
        if holds && node.is_some_and(|node| node.lock_generation == sequencer.generation || ignored) {
            return Ok(());
        }
        Err(Refusal::SequencerInvalid { sequencer: sequencer.clone() })
    }

    /// Gives the lock to a handle, if that is possible now.
    pub(crate) fn try_acquire(
        &mut self,
        who: HandleKey,
        handle: &Handle,
        shared: bool,
        events: &mut Vec<Event>,
    ) -> bool {
        let lock = self.locks.table.get(&handle.instance);
        let free = lock.is_none_or(|lock| {
            lock.waiters.is_empty() && lock.takes(shared, self.handles.permits_of(handle.instance))
        });
        if !free || self.inherits_delay(&handle.path) || self.withheld_until(&handle.path).is_some() {
            return false;
        }
        self.hold(who, &handle.path, handle.instance, shared, false, events);
        true
    }

    fn hold(
        &mut self,
        who: HandleKey,
        path: &Path,
        instance: u64,
        shared: bool,
        waited: bool,
        events: &mut Vec<Event>,
    ) {
        let now_ms = self.time_ms;
        let lock = self.locks.entry(path, instance);
        let was_free = lock.holders.is_empty();
        lock.shared = shared;
        lock.holders.insert(who, now_ms);
        let Some(node) = self.tree.node_mut(path) else { return };
        let stays = planted::is(Bug::LockGenerationStays) && node.lock_generation > 0;
        node.lock_generation += u64::from(was_free && !stays);
        let generation = node.lock_generation;
        let (session, handle) = who;
        self.handles.place(session, handle, Place::Holding { generation });
        let revision = self.tree.revisions.stamp();
        let change = Change::LockAcquired { session, handle, generation, shared, waited };
        events.push(self.event(path, revision, change));
    }

    /// Puts a handle at the end of the queue, and tells the holders that somebody waits (guarantee E-1).
    pub(crate) fn enqueue(&mut self, who: HandleKey, handle: &Handle, shared: bool, events: &mut Vec<Event>) {
        let now_ms = self.time_ms;
        let (session, id) = who;
        self.locks.tickets += 1;
        let ticket = self.locks.tickets;
        let lock = self.locks.entry(&handle.path, handle.instance);
        lock.waiters.insert(ticket, Waiter { session, handle: id, shared, since_ms: now_ms });
        self.inherit_delay(&handle.path);
        if let Some(end_ms) = self.withheld_until(&handle.path) {
            self.delay_lock(&handle.path, end_ms);
        }
        self.handles.place(session, id, Place::Waiting { ticket });
        self.emit_wanted(handle.instance, &handle.path, shared, events);
    }

    /// Tells the holders of a lock that somebody waits. `Locks::merge_wanted` leaves one such event for each command.
    fn emit_wanted(&mut self, instance: u64, path: &Path, shared: bool, events: &mut Vec<Event>) {
        let revision = self.tree.revisions.stamp();
        self.locks.wanted.push((instance, shared, events.len()));
        events.push(self.event(path, revision, Change::LockWanted { shared }));
    }

    /// Refuses to let handles leave their locks if many others may get these locks then, and the entry has done too
    /// much already.
    pub(crate) fn check_leaving(
        &self,
        session: SessionId,
        leaving: impl Iterator<Item = HandleId>,
    ) -> Result<(), Refusal> {
        if self.work_left > 0 {
            return Ok(());
        }
        let locks = leaving.filter_map(|id| self.locks.table.get(&self.handle(session, id)?.instance));
        let next = locks.flat_map(|lock| lock.waiters.values().take(FEW_STEPS + 2));
        self.check_work(next.filter(|waiter| waiter.shared).take(FEW_STEPS + 1).count())
    }

    /// Removes a handle from the holders or the queue, and gives the lock to the next.
    pub(crate) fn leave_lock(
        &mut self,
        who: HandleKey,
        handle: &Handle,
        cause: ReleaseCause,
        events: &mut Vec<Event>,
    ) {
        let now_ms = self.time_ms;
        let Some(lock) = self.locks.table.get_mut(&handle.instance).map(Arc::make_mut) else { return };
        match handle.place {
            Place::Apart => return,
            Place::Waiting { ticket } => drop(lock.waiters.remove(&ticket)),
            Place::Holding { .. } => {
                lock.holders.remove(&who);
                let delay_ms = u64::from(handle.lock_delay_ms);
                let delayed = cause == ReleaseCause::Involuntary && !planted::is(Bug::LockDelayIgnored);
                if delayed && delay_ms > 0 {
                    self.delay_lock(&handle.path, now_ms.saturating_add(delay_ms));
                }
                let revision = self.tree.revisions.stamp();
                let change = Change::LockReleased { session: who.0, handle: who.1 };
                events.push(self.event(&handle.path, revision, change));
            }
        }
        self.handles.place(who.0, who.1, Place::Apart);
        self.grant_next(handle.instance, events);
    }

    /// Removes all handles of a session from the queues.
    pub(crate) fn leave_all_queues(&mut self, session: SessionId, events: &mut Vec<Event>) {
        let waiting = |(id, handle): (HandleId, &Arc<Handle>)| match handle.place {
            Place::Waiting { ticket } => Some((id, handle.instance, ticket)),
            _ => None,
        };
        let left: Vec<_> = self.handles.of(session).filter_map(waiting).collect();
        for &(id, instance, ticket) in &left {
            if let Some(lock) = self.locks.table.get_mut(&instance) {
                Arc::make_mut(lock).waiters.remove(&ticket);
            }
            self.handles.place(session, id, Place::Apart);
        }
        for (_, instance, _) in left {
            self.grant_next(instance, events);
        }
    }

    /// Gives the lock to the first waiters, as many as can share it. If others still wait, it tells the new holders
    /// (guarantee L-7), because the earlier events were for other holders. A lock that is free then is forgotten.
    pub(super) fn grant_next(&mut self, instance: u64, events: &mut Vec<Event>) {
        let mut given = false;
        while let Some(lock) = self.locks.table.get(&instance) {
            let path = lock.path.clone();
            let Some((ticket, first)) = lock.next_waiter() else {
                if lock.is_idle() {
                    self.locks.remove(instance);
                }
                return;
            };
            if !lock.takes(first.shared, self.handles.permits_of(instance)) {
                if given {
                    let shared = first.shared;
                    self.emit_wanted(instance, &path, shared, events);
                }
                return;
            }
            if let Some(end_ms) = self.withheld_until(&path) {
                return self.delay_lock(&path, end_ms);
            }
            given = true;
            self.count_work(1);
            if let Some(lock) = self.locks.table.get_mut(&instance) {
                Arc::make_mut(lock).waiters.remove(&ticket);
            }
            self.hold((first.session, first.handle), &path, instance, first.shared, true, events);
        }
    }

    /// Does what a snapshot without the queues would do: see [`planted`].
    pub(crate) fn forget_all_waiters(&mut self) {
        let sessions: Vec<SessionId> = self.sessions().map(|(id, _)| id).collect();
        for session in sessions {
            self.leave_all_queues(session, &mut Vec::new());
        }
        self.locks.wanted.clear();
    }

    /// The node is about to be deleted: its lock is taken from all who hold it or wait.
    pub(crate) fn revoke_lock(&mut self, instance: u64, events: &mut Vec<Event>) {
        let Some(lock) = self.locks.table.get(&instance) else { return };
        let unaware: Vec<HandleKey> = self.unaware_holders(lock).collect();
        unaware.into_iter().for_each(|who| self.await_confirmation(who));
        let Some(lock) = self.locks.remove(instance) else { return };
        self.locks.delays.remove(&(lock.free_at_ms, instance));
        if self.rules.delays_outlive_nodes() && lock.free_at_ms > self.time_ms {
            self.locks.orphaned_delays.insert(lock.path.clone(), lock.free_at_ms);
        } else {
            self.locks.former_holders.forget(&lock.path);
        }
        self.count_work(lock.handle_count());
        let waiters = lock.waiters.values().map(|waiter| (waiter.session, waiter.handle));
        for (session, handle) in lock.holders.keys().copied().chain(waiters) {
            self.handles.place(session, handle, Place::Apart);
            let revision = self.tree.revisions.stamp();
            let change = Change::LockLost { session, handle };
            events.push(self.event(&lock.path, revision, change));
        }
    }

    /// Whether the lock of a node is in its lock-delay.
    pub(crate) fn is_delayed(&self, instance: u64) -> bool {
        self.locks.table.get(&instance).is_some_and(|lock| lock.free_at_ms != 0)
    }

    /// Gives out the locks whose lock-delay is over. An ephemeral node that existed only for its lock-delay is deleted.
    pub(crate) fn end_lock_delays(&mut self, events: &mut Vec<Event>) {
        for _ in 0..DELAYS_ENDED_PER_COMMAND {
            if self.rules.limits_work_of_entries() && self.work_left == 0 {
                return;
            }
            let Some(&(end, instance)) = self.locks.delays.get_min().filter(|(end, _)| *end <= self.time_ms)
            else {
                return;
            };
            self.locks.delays.remove(&(end, instance));
            let Some(lock) = self.locks.table.get_mut(&instance).map(Arc::make_mut) else { continue };
            lock.free_at_ms = 0;
            let path = lock.path.clone();
            self.locks.former_holders.forget(&path);
            self.count_work(1);
            self.grant_next(instance, events);
            self.delete_if_unused(path, events);
        }
    }
}
