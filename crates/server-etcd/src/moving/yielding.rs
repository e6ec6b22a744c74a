//! Makes a replica yield to the others while it cannot use etcd and they can.
//!
//! As the leader, it would let the copy stop, or leases expire in the standby. Its clients need time to renew their leases elsewhere.

use std::sync::atomic::Ordering::Relaxed;

use bramah_server_front::reports::warnings::move_status;
use bramah_wire::limits::ARBITER_PRIORITY;

use crate::service::Etcd;

#[derive(Default)]
pub(super) struct Yielding {
    /// Whether another replica was ready when the last check failed.
    was_worse: bool,
    /// The priority of the replica, while it is lowered.
    priority: Option<u8>,
}

impl Yielding {
    /// The others notice an outage of etcd before this replica's second check fails, so that causes no election.
    pub(super) async fn note_failure(&mut self, etcd: &Etcd) {
        let warnings = etcd.overview.warnings_about(move_status::TOPIC).await;
        let is_worse = warnings.iter().any(|(_, warning)| warning.is_none());
        let is_cut_off = std::mem::replace(&mut self.was_worse, is_worse) && is_worse;
        etcd.linked.is_cut_off.store(is_cut_off, Relaxed);
        if is_cut_off && self.priority.is_none() {
            tracing::warn!("this replica has the leader priority of an arbiter until it can use etcd");
            self.priority = Some(etcd.front.cell.leader_priority());
            etcd.front.cell.set_leader_priority(ARBITER_PRIORITY);
        }
    }

    pub(super) fn end(&mut self, etcd: &Etcd) {
        self.was_worse = false;
        etcd.linked.is_cut_off.store(false, Relaxed);
        if let Some(priority) = self.priority.take() {
            etcd.front.cell.set_leader_priority(priority);
        }
    }
}
