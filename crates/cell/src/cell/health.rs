//! Single questions about the health of a replica, for probes. [`Cell::status`] tells everything at once.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use super::Cell;
use crate::memory::Memory;
use crate::policy::{Ailment, Outage, OutageCause, STATE_SHARE, Serving};
use crate::pressure::ViewPermit;
use crate::raft::RESTART_TO_INSTALL;
use crate::storage::data_folder::Repairs;
use crate::storage::log::Space;
use crate::vitals::LEAST_FREE_BYTES;

impl Cell {
    /// Reports how many bytes of memory this process may use, and how many it uses. Call it at least once a second, and more
    /// often near the limit. The cell then refuses writes that would not fit into the memory of a voter, and this replica
    /// limits what its queues and old views of its state take.
    pub fn report_memory(&self, limit: u64, resident: u64) -> Memory {
        let replica = &self.inner.replica;
        let is_stalled =
            replica.outage.borrow().is_some_and(|it| it.is_stall() && it.cause != OutageCause::Memory);
        replica.machine.pressure.report(limit, resident);
        let is_tight = replica.machine.pressure.is_tight();
        replica.log.save_memory(is_tight);
        replica.intake.save_memory(is_tight.then_some(limit));
        let mut memory = replica.network.links.local.gossip.memory.lock();
        let was_short = memory.is_some_and(|memory| memory.is_short);
        let mut now = Memory::of(limit, resident, was_short, is_stalled);
        replica.machine.set_install_limit(now.install_limit());
        let of_disk = replica.elections.vitals.size_bytes.lock().map(|size| size / STATE_SHARE);
        if let Some(capacity) = of_disk.filter(|of_disk| *of_disk < now.capacity) {
            (now.capacity, now.is_limited_by_disk) = (capacity, true);
        }
        *memory.insert(now)
    }

    /// How often this replica has repaired its data folder.
    pub fn repairs(&self) -> Repairs {
        self.inner.replica.repairs.lock().clone()
    }

    /// The permit for a [view](Cell::view) that is taken now, and kept for as long as a client or a store needs.
    pub fn view_permit(&self) -> ViewPermit {
        self.inner.replica.machine.pressure.permit()
    }

    /// How long snapshots have throttled writes since the start, because this replica was near its memory limit.
    pub fn throttled_time(&self) -> Duration {
        self.inner.replica.machine.pressure.throttled_in_total()
    }

    /// Whether a snapshot is throttling writes, or was less than this long ago.
    pub fn was_throttled_within(&self, time: Duration) -> bool {
        self.inner.replica.machine.pressure.throttled_ago().is_some_and(|ago| ago < time || ago.is_zero())
    }

    /// Why this replica has stopped on its own and must be restarted or replaced. `None` while it runs.
    pub fn ended(&self) -> Option<String> {
        let replica = &self.inner.replica;
        let running = replica.raft.metrics().borrow_watched().running_state.clone();
        // openraft would hide this advice behind its own details.
        let needs_restart = replica.machine.needs_restart.load(Ordering::Relaxed);
        let fatal = running
            .err()
            .map(|fatal| if needs_restart { RESTART_TO_INSTALL.to_owned() } else { fatal.to_string() });
        replica.ended_because.get().cloned().or(fatal)
    }

    /// The time since the consensus runtime last ran a task that is due every second. More than a few seconds
    /// means that the consensus thread is blocked.
    pub fn last_active(&self) -> Duration {
        self.inner.replica.pulse.ago()
    }

    /// Whether this replica is stopping, or has handed over leadership in preparation for stopping.
    pub fn is_stopping(&self) -> bool {
        self.inner.handed_over.load(Ordering::Relaxed) || self.inner.replica.is_stopping()
    }

    /// Subscribes to outages, during which this replica cannot keep its state current. An ordinary election
    /// is not an outage.
    pub fn outage(&self) -> watch::Receiver<Option<Outage>> {
        self.inner.replica.outage.subscribe()
    }

    pub(crate) fn serving(&self) -> Serving {
        self.inner.replica.elections.verdict.lock().serving(self.replica(), self.is_stopping())
    }

    /// For the status: the worst that is wrong with this replica. `free` is the free space of its disk, if that is known.
    pub(super) fn trouble(&self, free: Option<u64>) -> Option<String> {
        // A full disk may be why it does not take part yet.
        let reasons = [self.absence(), self.own_trouble(free)].into_iter().flatten();
        self.ended().or(reasons.reduce(|absence, cause| format!("{absence}; {cause}")))
    }

    fn own_trouble(&self, free: Option<u64>) -> Option<String> {
        const FREE_SOME: &str = "free some space, and the replica continues automatically";
        let network = &self.inner.replica.network;
        let ailment = self.inner.replica.elections.vitals.ailment();
        if let Some(what) = self.inner.replica.folder_trouble.lock().clone() {
            return Some(what);
        }
        if let Some(what) = network.log.damage() {
            return Some(format!(
                "{what}; the log is being replaced by a snapshot, so do not restart this replica now"
            ));
        }
        if let Some(stuck @ Ailment::FullDisk { free, needed }) = ailment
            && free >= needed
        {
            return Some(stuck.to_string());
        }
        if let Some(full @ Ailment::FullDisk { .. }) = ailment {
            return Some(format!("{full}, and this replica accepts no writes: {FREE_SOME}"));
        }
        // Creating a file may have failed for another reason.
        if let Some(Space::Short { free, needed }) = network.log.shortage()
            && free < needed
        {
            let full = Ailment::FullDisk { free, needed };
            return Some(format!("{full}, and this replica will soon stop accepting writes: {FREE_SOME}"));
        }
        if network.snapshots.waits_for_room() {
            let free = free.map_or_else(String::new, |free| format!(": it has {free} bytes free"));
            return Some(format!("the disk has no room for a snapshot{free}; {FREE_SOME}"));
        }
        if let Some(free) = free.filter(|free| *free < LEAST_FREE_BYTES) {
            return Some(format!("the disk is full: it has {free} bytes free; free some space"));
        }
        let stall = self.inner.replica.outage.borrow().filter(|it| it.is_stall() && self.absence().is_none());
        network.snapshots.damage().or(ailment.map(|it| it.to_string())).or(stall.map(|it| it.to_string()))
    }

    /// Why this replica does not fully take part in its cell, for example because it has not joined yet.
    pub fn absence(&self) -> Option<String> {
        Some(self.inner.participation.trouble()).filter(|trouble| !trouble.is_empty())
    }
}
