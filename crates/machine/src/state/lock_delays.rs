//! When a lock-delay begins and ends (guarantees L-5, L-8).
//!
//! A holder that loses its lock without releasing it may still have requests under way, so nobody gets the lock for a while. The
//! delay belongs to the *name* of the lock. Otherwise a client could delete the node, create it again, and have the lock at once.
//! The end of a delay is therefore in one of two places:
//!
//! - in the [`Lock`], as `free_at_ms`, while the name has one;
//! - among the *orphaned* delays, after the node was deleted, until somebody waits for a new node of that name.
//!
//! A holder that loses its lock to a deletion or an ACL change does not even know that. It is a *former holder*, and its delay
//! begins only when it confirms the loss. Until then the end is a provisional one, which outlasts any lease.

use std::sync::Arc;

use super::State;
use crate::limits::MAX_LEASE_MS;
use crate::names::id::{HandleId, SessionId};
use crate::names::path::Path;
use crate::names::scope::Scope;
use crate::planted::{self, Bug};
use crate::results::outcome::Refusal;
use crate::sessions::former_holders::LostLock;
use crate::sessions::handle::Place;
use crate::sessions::lock::{HandleKey, Lock};
use crate::sessions::lock_delay::MAX_ORPHANED_DELAYS;
use crate::tree::event::Event;

/// How many ended lock-delays of deleted nodes are forgotten with each command.
const CLEARED_PER_COMMAND: usize = 16;

impl State {
    /// The cell time at which the next lock-delay ends. The leader proposes a command then.
    pub fn next_lock_delay_ms(&self) -> Option<u64> {
        let of_locks = self.locks.delays.get_min().map(|(end, _)| *end);
        let of_embargoes = self.embargoes.iter().filter_map(|embargo| embargo.until_ms);
        of_locks.into_iter().chain(of_embargoes).chain(self.next_end_in_version_6()).min()
    }

    /// The handles through which a session has lost a lock of this name without confirming that, and the lock generations.
    #[doc(hidden)]
    pub fn unconfirmed_losses(&self, session: SessionId, path: &Path) -> Vec<(HandleId, u64)> {
        let losses = self.locks.former_holders.of(session).filter(|(_, lost)| lost.path == *path);
        losses.map(|(handle, lost)| (handle, lost.generation)).collect()
    }

    /// For how long some lock in a subtree is still delayed. This reads all lock-delays.
    #[doc(hidden)]
    pub fn lock_delay_within(&self, top: &Path) -> u64 {
        let is_within = |path: &Path| path == top || path.is_below(top);
        let locks =
            self.locks.table.values().filter(|lock| is_within(&lock.path)).map(|lock| lock.free_at_ms);
        let deleted = self.locks.orphaned_delays.by_path.iter().filter(|(path, _)| is_within(path));
        let end_ms = locks.chain(deleted.map(|(_, end_ms)| *end_ms)).max().unwrap_or(0);
        end_ms.saturating_sub(self.time_ms).max(self.withheld_within(&Scope::Tree(top.clone())))
    }

    /// The end of the delay that a deleted node with this name has left, if that is still ahead.
    pub(crate) fn orphaned_delay(&self, path: &Path) -> Option<u64> {
        self.locks.orphaned_delays.by_path.get(path).copied().filter(|end_ms| *end_ms > self.time_ms)
    }

    /// Whether a deleted node with this name, or an earlier history, has left a lock-delay that has not ended.
    pub(crate) fn inherits_delay(&self, path: &Path) -> bool {
        let any = !self.locks.orphaned_delays.by_path.is_empty();
        any && (self.orphaned_delay(path).is_some() || self.delay_of_history(path).is_some())
    }

    /// Moves such a lock-delay to the lock, which must be in the table. Only the delay of a lock wakes its waiters.
    pub(crate) fn inherit_delay(&mut self, path: &Path) {
        if !self.inherits_delay(path) {
            return;
        }
        let of_history = self.delay_of_history(path);
        // Cell version 6 stores the delay of a restore under the name of the root. If a waiter for the root took it away, all
        // other locks would be free.
        let stands_for_all = of_history.is_some() && path.is_root();
        if let Some(end_ms) = self.orphaned_delay(path).filter(|_| !stands_for_all) {
            self.locks.orphaned_delays.take(path);
            self.set_delay(path, end_ms);
        }
        if let Some(end_ms) = of_history {
            self.delay_lock(path, end_ms);
        }
    }

    /// Makes the lock-delay of a lock in the table last until then, or longer.
    pub(crate) fn delay_lock(&mut self, path: &Path, end_ms: u64) {
        // The last former holder's confirmation replaces the end by the one that is kept with them. Without this, it would also
        // shorten a delay that has begun meanwhile, such as that of another holder whose session has expired.
        if let Some(former) = self.locks.former_holders.by_path.get_mut(path) {
            former.free_at_ms = former.free_at_ms.max(end_ms);
        }
        self.set_delay(path, self.lock(path).map_or(0, |lock| lock.free_at_ms).max(end_ms));
    }

    /// Replaces the end of the delay, wherever the name has it. This can also shorten it.
    fn set_delay(&mut self, path: &Path, end_ms: u64) {
        let Some(&instance) = self.locks.by_path.get(path) else {
            return self.locks.orphaned_delays.insert(path.clone(), end_ms);
        };
        let Some(lock) = self.locks.table.get_mut(&instance).map(Arc::make_mut) else { return };
        self.locks.delays.remove(&(std::mem::replace(&mut lock.free_at_ms, end_ms), instance));
        self.locks.delays.insert((end_ms, instance));
    }

    /// The holders of a lock that would not know if the present command took it from them: all but the command's own session.
    pub(crate) fn unaware_holders<'a>(&self, lock: &'a Lock) -> impl Iterator<Item = HandleKey> + use<'a> {
        let are_awaited = self.rules.awaits_former_holders();
        let acting = self.acting;
        lock.holders.keys().copied().filter(move |(session, _)| are_awaited && Some(*session) != acting)
    }

    /// Makes a holder that is about to lose its lock a former holder. A plain lock-delay would be too short:
    ///
    /// 1. A holds /job with a lock-delay of 1 s. It is cut off, and trusts the lock for the 12 s of its lease.
    /// 2. B deletes /job, creates it again, and gets its lock after 1 s. For 11 s, both act as its holder.
    ///
    /// So nobody gets the lock until A [confirms](State::confirm_loss) the loss, or no lease that A has now can be left.
    pub(crate) fn await_confirmation(&mut self, who: HandleKey) {
        let Some(handle) = self.handles.table.get(&who) else { return };
        let Place::Holding { generation } = handle.place else { return };
        if !self.rules.awaits_former_holders() || planted::is(Bug::LossUnconfirmed) {
            return;
        }
        let path = handle.path.clone();
        let delay_ms = handle.lock_delay_ms;
        let earlier_end_ms = self.lock(&path).map_or(0, |lock| lock.free_at_ms);
        let provisional_end_ms = self.time_ms.saturating_add((MAX_LEASE_MS + delay_ms).into());
        self.set_delay(&path, earlier_end_ms.max(provisional_end_ms));
        self.locks.former_holders.insert(who, LostLock { path, generation, delay_ms }, earlier_end_ms);
    }

    /// A handle no longer relies on its lock. If it is a former holder, its lock-delay begins.
    pub(crate) fn confirm_loss(&mut self, who: HandleKey, events: &mut Vec<Event>) {
        // A shared lock can have several former holders. The provisional end stays until the last one has confirmed.
        if let Some((path, end_ms)) = self.locks.former_holders.remove(who, self.time_ms) {
            self.set_delay(&path, end_ms);
            self.end_lock_delays(events);
        }
    }

    /// Forgets some lock-delays of deleted nodes that have ended.
    pub(crate) fn clear_orphaned_delays(&mut self) {
        for _ in 0..CLEARED_PER_COMMAND {
            let Some(path) = self.locks.orphaned_delays.take_ended(self.time_ms) else { return };
            // A new node with this name may have lost a holder too. Forgetting that one would keep it from shortening the delay.
            if self.lock(&path).is_none_or(|lock| lock.free_at_ms == 0) {
                self.locks.former_holders.forget(&path);
            }
        }
    }

    /// Refuses to delete nodes that would leave a lock-delay, if there would be too many lock-delays of deleted nodes.
    /// The table has a limit, and dropping a delay from it would free a lock too early.
    pub(crate) fn check_delays<'a>(
        &self,
        nodes_to_delete: impl Iterator<Item = &'a Path>,
    ) -> Result<(), Refusal> {
        let orphaned = self.locks.orphaned_delays.by_path.len();
        if !self.rules.delays_outlive_nodes() || orphaned + self.lock_count() <= MAX_ORPHANED_DELAYS {
            return Ok(());
        }
        let leaves_delay = |lock: &&Lock| lock.free_at_ms != 0 || self.unaware_holders(lock).next().is_some();
        let mut leaving = nodes_to_delete.filter_map(|path| self.lock(path)).filter(leaves_delay);
        let Some(lock) = leaving.next() else { return Ok(()) };
        let (added, holders) = match self.rules.awaits_former_holders() {
            true => (1 + leaving.count(), lock.holders.len() as u64),
            // Older rules assume that all delays of the cell would be orphaned.
            false => (self.locks.delays.len(), 0),
        };
        if orphaned + added <= MAX_ORPHANED_DELAYS {
            return Ok(());
        }
        Err(Refusal::LockHeld { path: lock.path.clone(), holders, waiters: lock.waiters.len() as u64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, DeleteTree, OpenNode, RaiseVersion, RevokeHandle, SetAcl};
    use crate::names::id::{HandleId, SessionId};
    use crate::names::principal::AclNames;
    use crate::testing::*;

    fn open_delayed(cell: &mut Cell, session: SessionId, text: &str) -> HandleId {
        let Command::OpenNode(open) = open_node(text, Some(file())) else { panic!("it opens") };
        opened(cell.by(session, Command::OpenNode(OpenNode { lock_delay_ms: 10_000, ..open })))
    }

    /// A cell in which the session that held these locks has died.
    fn bereft(mut cell: Cell, locks: &[&str]) -> Cell {
        let dead = cell.open_session();
        for lock in locks {
            let handle = open_delayed(&mut cell, dead, lock);
            cell.acquire(dead, handle).unwrap();
        }
        cell.die(dead);
        cell
    }

    /// Guarantee L-5: who deletes a node and creates it again does not get its lock sooner, neither by waiting nor by
    /// trying, also after a snapshot. Under the rules of version 1, the lock was free at once.
    #[test]
    fn a_lock_delay_outlives_its_node() {
        for (cell, delayed) in [(Cell::new(), false), (Cell::newest(), true)] {
            let mut cell = bereft(cell, &["/l", "/d"]);
            cell.run(delete("/l")).unwrap();
            cell.run(Command::DeleteTree(DeleteTree { path: path("/d") })).unwrap();
            let mut bytes = Vec::new();
            cell.state.write_snapshot(&mut bytes).unwrap();
            cell.state = State::read_snapshot(&mut &bytes[..]).unwrap();
            let session = cell.open_session();
            for lock in ["/l", "/d"] {
                let handle = open_delayed(&mut cell, session, lock);
                assert_eq!(cell.try_acquire(session, handle).is_err(), delayed);
                cell.acquire(session, handle).unwrap();
                assert_eq!(cell.holds(session, handle), !delayed);
            }
            // Once more, with somebody in the queue.
            cell.run(delete("/l")).unwrap();
            let again = open_delayed(&mut cell, session, "/l");
            cell.acquire(session, again).unwrap();
            assert_eq!(cell.holds(session, again), !delayed);
            cell.moment.time_ms += 10_000;
            cell.run(Command::PassTime).unwrap();
            assert!(cell.holds(session, again));
            assert!(cell.state.locks.orphaned_delays.by_path.is_empty());
        }
    }

    /// The number of remembered lock-delays is bounded. Beyond that, a node stays until its lock-delay is over.
    #[test]
    fn few_run_on_without_a_node() {
        let mut cell = bereft(Cell::newest(), &["/l", "/m"]);
        for number in 0..MAX_ORPHANED_DELAYS - 1 {
            cell.state.locks.orphaned_delays.insert(path(&format!("/{number}")), u64::MAX);
        }
        cell.state.rules = crate::rules::Rules::of(5);
        assert!(cell.state.check_delays([path("/m")].iter()).is_err(), "older rules count all lock-delays");
        cell.state.rules = crate::rules::Rules::of(6);
        cell.run(delete("/m")).unwrap();
        cell.run(create_directory("/free")).unwrap();
        assert!(matches!(cell.refused(delete("/l")), Refusal::LockHeld { holders: 0, .. }));
        cell.run(delete("/free")).unwrap();
        cell.moment.time_ms += 10_000;
        cell.run(delete("/l")).unwrap();
    }

    fn pass_time(cell: &mut Cell, ms: u64) {
        cell.moment.time_ms += ms;
        cell.run(Command::PassTime).unwrap();
    }

    fn restart(cell: &mut Cell) {
        let mut bytes = Vec::new();
        cell.state.write_snapshot(&mut bytes).unwrap();
        cell.state = State::read_snapshot(&mut &bytes[..]).unwrap();
    }

    /// A new session that holds the lock `/l` with a lock-delay, or waits for it.
    fn contend(cell: &mut Cell, shared: bool) -> HandleKey {
        let session = cell.open_session();
        let handle = open_delayed(cell, session, "/l");
        if shared { cell.share(session, handle) } else { cell.acquire(session, handle) }.unwrap();
        (session, handle)
    }

    fn assert_granted_after(cell: &mut Cell, (session, handle): HandleKey, ms: u64) {
        restart(cell);
        pass_time(cell, ms - 1);
        assert!(!cell.holds(session, handle));
        pass_time(cell, 1);
        assert!(cell.holds(session, handle));
        assert!(cell.state.locks.former_holders.by_handle.is_empty());
    }

    /// Guarantee L-8.
    #[test]
    fn a_lock_that_was_taken_away_waits_until_its_holders_know() {
        let confirmations: [fn(&mut Cell, HandleKey); 3] = [
            |cell, (session, handle)| drop(cell.release(session, handle).unwrap_err()),
            |cell, (session, handle)| drop(cell.close(session, handle).unwrap()),
            |cell, (session, _)| cell.die(session),
        ];
        for (confirm, by_acl) in confirmations.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let mut cell = Cell::newest();
            let holders = [contend(&mut cell, true), contend(&mut cell, true)];
            if by_acl {
                cell.run(create_directory("/acl")).unwrap();
                cell.run(set("/acl/writers", "ann")).unwrap();
                let acl = AclNames { write: "writers".into(), ..AclNames::default() };
                cell.run(Command::SetAcl(SetAcl { path: path("/l"), names: acl, if_generation: None }))
                    .unwrap();
                for (session, handle) in holders {
                    cell.run(Command::RevokeHandle(RevokeHandle { session, handle })).unwrap();
                }
                cell.run(set("/acl/writers", "*")).unwrap();
            } else {
                cell.run(delete("/l")).unwrap();
            }
            confirm(&mut cell, holders[0]);
            let next = contend(&mut cell, false);
            restart(&mut cell);
            pass_time(&mut cell, 30_000);
            confirm(&mut cell, holders[1]);
            assert_granted_after(&mut cell, next, 10_000);
        }
    }

    /// Guarantee L-8.
    #[test]
    fn a_holder_that_never_confirms_delays_the_next_for_the_longest_lease() {
        let mut cell = Cell::newest();
        contend(&mut cell, false);
        cell.run(delete("/l")).unwrap();
        let next = contend(&mut cell, false);
        assert_granted_after(&mut cell, next, 70_000);
    }

    #[test]
    fn a_confirmation_does_not_shorten_the_lock_delay_of_a_dead_holder() {
        let mut cell = Cell::newest();
        let (dead, _) = contend(&mut cell, true);
        let session = cell.open_session();
        let handle = cell.open(session, "/l");
        cell.share(session, handle).unwrap();
        cell.die(dead);
        cell.run(delete("/l")).unwrap();
        cell.close(session, handle).unwrap();
        let next = contend(&mut cell, false);
        assert_granted_after(&mut cell, next, 10_000);
    }

    #[test]
    fn a_holder_s_own_deletion_and_older_rules_leave_no_lock_delay() {
        for (mut cell, is_own) in [(Cell::newest(), true), (Cell::new(), false)] {
            let (holder, _) = contend(&mut cell, false);
            if is_own { cell.by(holder, delete("/l")) } else { cell.run(delete("/l")) }.unwrap();
            let (session, handle) = contend(&mut cell, false);
            assert!(cell.holds(session, handle));
        }
    }

    /// More would make the snapshots of the cell unreadable.
    #[test]
    fn held_locks_count_towards_the_limit_of_a_deletion() {
        let mut cell = Cell::newest();
        let (holder, _) = contend(&mut cell, false);
        for number in 0..MAX_ORPHANED_DELAYS {
            cell.state.locks.orphaned_delays.insert(path(&format!("/{number}")), u64::MAX);
        }
        assert!(matches!(cell.refused(delete("/l")), Refusal::LockHeld { holders: 1, .. }));
        cell.by(holder, delete("/l")).unwrap();
    }

    /// Guarantee L-9: also those that the old cell granted after the backup, and whatever version the backup has.
    #[test]
    fn a_new_history_delays_all_locks() {
        for (mut cell, chosen, delay_ms) in
            [(Cell::newest(), None, 120_000), (Cell::new(), Some(20_000), 20_000)]
        {
            cell.run(Command::RaiseVersion(RaiseVersion { to: 5 })).unwrap();
            cell.state.delay_all_locks(chosen, 0);
            cell.state.begin_history(7, 1_800_000_000_000).unwrap();
            restart(&mut cell);
            assert_eq!(cell.state.next_lock_delay_ms(), Some(cell.moment.time_ms + delay_ms));
            cell.run(Command::RaiseVersion(RaiseVersion { to: 6 })).unwrap();
            let session = cell.open_session();
            let root = cell.open(session, "/");
            cell.try_acquire(session, root).unwrap_err();
            cell.acquire(session, root).unwrap();
            let next = contend(&mut cell, false);
            assert_granted_after(&mut cell, next, delay_ms);
            assert_eq!(cell.state.next_lock_delay_ms(), None);
        }
    }

    #[test]
    fn the_delay_of_a_state_without_a_time_begins_now() {
        let mut cell = Cell::newest();
        cell.state.time_ms = 0;
        cell.state.delay_all_locks(None, cell.moment.time_ms);
        let next = contend(&mut cell, false);
        assert_granted_after(&mut cell, next, 120_000);
    }

    #[test]
    fn a_new_history_of_version_1_keeps_its_delay() {
        let mut cell = Cell::new();
        cell.state.delay_all_locks(None, 0);
        restart(&mut cell);
        assert!(cell.state.delays_all_locks());
    }

    /// If an entry has done too much already, lock-delays end in the next one.
    #[test]
    fn lock_delays_end_a_few_at_a_time() {
        let mut cell = bereft(Cell::newest(), &["/l"]);
        cell.moment.time_ms += 10_000;
        (cell.state.time_ms, cell.state.work_left) = (cell.moment.time_ms, 0);
        cell.state.end_lock_delays(&mut cell.events);
        assert_eq!(cell.state.next_lock_delay_ms(), Some(cell.moment.time_ms));
        cell.run(Command::PassTime).unwrap();
        assert_eq!(cell.state.next_lock_delay_ms(), None);
    }
}
