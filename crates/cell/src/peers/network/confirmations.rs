//! Confirms that this replica still leads, for a read index (Raft thesis §6.4, guarantee G-2).
//!
//! A follower that asks for a read index sends its vote along. In a cell of three, that and the leader's own vote are
//! a majority, so its reads need no heartbeats.
//!
//! openraft has one heartbeat under way to each member, so a read may first wait for most of a round trip. On a slow network the
//! leader therefore sends heartbeats of its own, which overlap.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::{CommittedLeaderIdOf, StoredMembershipOf, VoteOf};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::PeerNetwork;
use crate::consensus::{ReplicaId, TypeConfig};
use crate::peers::link::Lane;
use crate::peers::messages::{Body, HeartbeatAnswer};
use crate::raft::{CellRaft, is_majority};

/// How many overlapping heartbeats one member may leave unanswered, and for how long.
const MAX_UNANSWERED: usize = 16;
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Confirmations {
    /// The highest index whose commit a caller at a follower waits to hear of.
    awaited: watch::Sender<u64>,
    unanswered: Mutex<BTreeMap<ReplicaId, Arc<Semaphore>>>,
}

impl PeerNetwork {
    /// As [`Confirmations::read_index`], without waiting for earlier heartbeats.
    pub(crate) async fn overlapping_read_index(&self, raft: &CellRaft) -> Option<u64> {
        match self.confirm_by_own_heartbeats(raft).await {
            None => self.confirmations.read_index(raft).await,
            confirmed => confirmed,
        }
    }

    async fn confirm_by_own_heartbeats(&self, raft: &CellRaft) -> Option<u64> {
        let vote = raft.server_metrics().borrow_watched().vote;
        let leader = Some(vote.leader_id).filter(|it| vote.committed && it.node_id == self.replica)?;
        let members = members_under(raft, leader)?;
        let others = members.membership().voter_ids().filter(|voter| *voter != self.replica);
        // Tasks, because cancelling the slower calls would reset their streams.
        let mut answers: FuturesUnordered<_> =
            others.map(|voter| tokio::spawn(self.clone().ask_to_confirm(voter, vote))).collect();
        let mut confirmed = BTreeSet::from([self.replica]);
        while !is_majority(members.membership(), &confirmed) {
            confirmed.extend(answers.next().await?.ok().flatten());
        }
        read_index_among(raft, leader, &confirmed).await
    }

    /// Returns the voter if it still has this vote.
    async fn ask_to_confirm(self, voter: ReplicaId, vote: VoteOf<TypeConfig>) -> Option<ReplicaId> {
        let new = || Arc::new(Semaphore::new(MAX_UNANSWERED));
        let places = Arc::clone(self.confirmations.unanswered.lock().entry(voter).or_insert_with(new));
        let _place = places.try_acquire().ok()?;
        let heartbeat = AppendEntriesRequest::<TypeConfig> {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let message = self.message(voter, &heartbeat);
        let asking = async { self.client(voter, Lane::Control).await?.heartbeat(message).await };
        let answer = timeout(ANSWER_LIMIT, asking).await.ok()?.ok()?.into_inner();
        matches!(HeartbeatAnswer::from_body(&answer.body), Ok(HeartbeatAnswer::Follows)).then_some(voter)
    }
}

impl Confirmations {
    /// Returns an index that covers everything that was committed before the call, or `None` if this replica cannot
    /// prove that it leads. The caller limits the time.
    pub(crate) async fn read_index(&self, raft: &CellRaft) -> Option<u64> {
        raft.get_read_log_id(ReadPolicy::ReadIndex).await.ok().map(|(log_id, _)| log_id.index())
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
        let index = read_index_among(raft, leader, &[leader.node_id, follower].into()).await?;
        self.note_awaited(index);
        Some(index)
    }

    /// A caller at a follower waits until that has applied this index.
    pub(crate) fn note_awaited(&self, index: u64) {
        self.awaited.send_if_modified(|awaited| std::mem::replace(awaited, index.max(*awaited)) < index);
    }

    /// Followers wait to hear that the log is committed up to this index.
    pub(super) fn awaited_by_followers(&self) -> watch::Receiver<u64> {
        self.awaited.subscribe()
    }
}

/// The read index for reads that began before these replicas were seen to follow `leader`, if they are a majority.
async fn read_index_among(
    raft: &CellRaft,
    leader: CommittedLeaderIdOf<TypeConfig>,
    following: &BTreeSet<ReplicaId>,
) -> Option<u64> {
    let are_enough = || {
        let members = members_under(raft, leader)?;
        (is_majority(members.membership(), following) || planted::is(Bug::MinorityConfirmsRead)).then_some(())
    };
    are_enough()?;
    // This only reads the leader's state. The proof does not rely on the lease.
    let (log_id, _) = raft.get_read_log_id(ReadPolicy::LeaseRead).await.ok()?;
    // The members may have changed meanwhile.
    are_enough().filter(|()| *log_id.committed_leader_id() == leader)?;
    Some(log_id.index())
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
