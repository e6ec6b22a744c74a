//! Confirms that this replica still leads, for a read index (Raft thesis §6.4, guarantee G-2).
//!
//! openraft also counts the answers on a stream of entries, and credits each to the newest message that ends at
//! the same entry. An answer that was delayed thus confirms a message that the member has never received, although the
//! member may have elected another leader since. So a read also needs answers to heartbeats, each of which
//! belongs to one call.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::CommittedLeaderIdOf;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::consensus::{ReplicaId, TypeConfig};
use crate::raft::{CellRaft, is_majority};

/// How long a read waits for these answers before it has heartbeats sent again.
const REPEAT: Duration = Duration::from_millis(100);

/// A heartbeat: the leader that sent it, and how many reads had begun by then.
#[derive(Clone, Copy)]
pub(super) struct Heartbeat {
    leader: CommittedLeaderIdOf<TypeConfig>,
    reads: u64,
}

/// The last heartbeat that each member has confirmed.
#[derive(Default)]
pub(crate) struct Confirmations {
    reads: AtomicU64,
    confirmed: watch::Sender<BTreeMap<ReplicaId, Heartbeat>>,
}

impl Confirmations {
    /// Returns an index that covers everything that was committed before the call, or `None` if this replica cannot
    /// prove that it leads. The caller limits the time.
    pub(crate) async fn read_index(&self, raft: &CellRaft) -> Option<u64> {
        let read = self.reads.fetch_add(1, Ordering::SeqCst) + 1;
        let mut confirmed = self.confirmed.subscribe();
        loop {
            // This sends the heartbeats.
            let (log_id, _) = raft.get_read_log_id(ReadPolicy::ReadIndex).await.ok()?;
            let leader = *log_id.committed_leader_id();
            let members = raft.server_metrics().borrow_watched().membership_config.clone();
            let by_majority = confirmed.wait_for(|confirmed| {
                let since = confirmed.iter().filter(|(_, last)| last.leader == leader && last.reads >= read);
                is_majority(members.membership(), &since.map(|(id, _)| *id).chain([leader.node_id]).collect())
            });
            if timeout(REPEAT, by_majority).await.is_ok() {
                return Some(log_id.index());
            }
        }
    }

    /// Call this before a heartbeat is sent.
    pub(super) fn heartbeat(&self, leader: CommittedLeaderIdOf<TypeConfig>) -> Heartbeat {
        Heartbeat { leader, reads: self.reads.load(Ordering::SeqCst) }
    }

    /// Notes that a member has answered a heartbeat, and follows its leader.
    pub(super) fn confirm(&self, member: ReplicaId, heartbeat: Heartbeat) {
        self.confirmed.send_modify(|confirmed| {
            confirmed.insert(member, heartbeat);
        });
    }
}
