//! Confirms that this replica still leads, for a read index (Raft thesis §6.4, guarantee G-2).
//!
//! openraft also counts the answers on a stream of entries, and credits each to the newest message that ends at
//! the same entry. An answer that was delayed thus confirms a message that the member has never received, although the
//! member may have elected another leader since. So a read also needs answers to heartbeats, each of which
//! belongs to one message.
//!
//! A follower that asks for a read index sends its vote along. In a cell of three, that and the leader's own vote are
//! a majority, so its reads need no heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::{CommittedLeaderIdOf, StoredMembershipOf, VoteOf};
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
    /// The highest read index that a follower got without a heartbeat.
    awaited: watch::Sender<u64>,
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
            let members = members_under(raft, leader)?;
            let by_majority = confirmed.wait_for(|confirmed| {
                let since = confirmed.iter().filter(|(_, last)| last.leader == leader && last.reads >= read);
                is_majority(members.membership(), &since.map(|(id, _)| *id).chain([leader.node_id]).collect())
            });
            if timeout(REPEAT, by_majority).await.is_ok() {
                return Some(log_id.index());
            }
        }
    }

    /// The same without heartbeats, for the reads of a follower that held `vote` after they began. `None` unless that
    /// follower and this leader are a majority.
    pub(crate) async fn read_index_with(
        &self,
        raft: &CellRaft,
        follower: ReplicaId,
        vote: VoteOf<TypeConfig>,
    ) -> Option<u64> {
        let leader = vote.leader_id;
        let are_enough = || {
            let members = members_under(raft, leader)?;
            let is_proven = is_majority(members.membership(), &[leader.node_id, follower].into());
            (is_proven || planted::is(Bug::MinorityConfirmsRead)).then_some(())
        };
        are_enough()?;
        // This only reads the leader's state. The proof does not rely on the lease.
        let (log_id, _) = raft.get_read_log_id(ReadPolicy::LeaseRead).await.ok()?;
        // The members may have changed meanwhile.
        are_enough().filter(|()| *log_id.committed_leader_id() == leader)?;
        let index = log_id.index();
        self.awaited.send_if_modified(|awaited| std::mem::replace(awaited, index.max(*awaited)) < index);
        Some(index)
    }

    /// Followers wait to hear that the log is committed up to this index.
    pub(super) fn awaited_by_followers(&self) -> watch::Receiver<u64> {
        self.awaited.subscribe()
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

/// The members, unless this replica's vote is for another leader. A later leader's members prove nothing about this one.
fn members_under(
    raft: &CellRaft,
    leader: CommittedLeaderIdOf<TypeConfig>,
) -> Option<Arc<StoredMembershipOf<TypeConfig>>> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    (metrics.vote.leader_id == leader).then(|| Arc::clone(&metrics.membership_config))
}
