//! Answers to heartbeats and to questions before a vote, which no slow disk may delay.
//!
//! A follower has its vote on its disk before a candidate asks for it, and it can say that it hears its
//! leader whatever its disk does. So the time-outs of elections, the leader's lease and that of a read index
//! are those of the network, on any disk.

use std::pin::pin;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use openraft::RaftState;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::type_config::alias::VoteOf;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::consensus::TypeConfig;
use crate::peers::codec::internal;
use crate::raft::CellRaft;
use crate::storage::log::Log;

/// How long an answer waits for a vote to be on the disk. A good disk is done by then, and nobody has to ask
/// again.
const READY_WAIT: Duration = Duration::from_millis(20);

/// How long a heartbeat waits for openraft's own answer before it is answered without the disk.
const ANSWER_WAIT: Duration = Duration::from_millis(5);

/// Whether the vote is on this disk. If not, it is being written, and a later question finds it there.
pub(super) async fn is_ready_to_vote(log: &Log, vote: &VoteOf<TypeConfig>) -> Result<bool, Status> {
    match timeout(READY_WAIT, log.prepare_vote(vote)).await {
        Ok(prepared) => prepared.map(|()| true).map_err(internal),
        Err(_) => Ok(false),
    }
}

/// Takes a leader's heartbeat, and answers whether this replica follows that leader.
///
/// openraft answers only when everything that it took from the leader is on the disk. A heartbeat asks for
/// less: whether this replica follows that leader, now that it hears it. This is sufficient for a read index
/// (thesis §6.4). A later leader needs the votes of a majority, and each of these was on a disk before it was
/// given. So at least one of the replicas that confirm a heartbeat had voted for nobody later. It also has
/// the entry that the leader counts on, on its disk.
pub(super) async fn follow(
    raft: &CellRaft,
    log: &Log,
    rpc: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendResult<TypeConfig>, Status> {
    let (vote, counted_on, is_heartbeat) = (rpc.vote, rpc.prev_log_id, rpc.entries.is_empty());
    let follows = async {
        if log.bytes_waiting() == 0 {
            // openraft's answer comes at once, unless entries are about to be appended.
            sleep(ANSWER_WAIT).await;
        }
        // openraft takes its messages in order, so it has seen the heartbeat when it answers this.
        let (told, follows) = oneshot::channel();
        let ask = move |state: &RaftState<TypeConfig>| {
            let _ = told.send(*state.vote_ref() == vote);
        };
        raft.external_request(ask).await.map_err(internal)?;
        follows.await.map_err(internal)
    };
    let mut answer = pin!(raft.append_entries(rpc));
    tokio::select! {
        biased;
        answer = &mut answer => return answer.map_err(internal),
        follows = follows, if is_heartbeat && !planted::is(Bug::HeartbeatWaits) => {
            if follows? && counted_on.is_none_or(|log_id| log.has_on_disk(log_id)) {
                return Ok(Ok(counted_on));
            }
        }
    }
    answer.await.map_err(internal)
}
