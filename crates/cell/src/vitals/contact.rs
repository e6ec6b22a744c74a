//! What this replica has heard from leaders, and on which streams.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::LeaderIdOf;
use tokio::time::Instant;

use crate::consensus::{ReplicaId, TypeConfig};
use crate::policy::Heard;

type LeaderId = LeaderIdOf<TypeConfig>;

/// The number of a stream of heartbeats or entries.
pub(crate) type StreamId = u64;

#[derive(Default)]
pub(super) struct Contact {
    newest: Option<Messages>,
    /// openraft's vote and leader as last seen, and when they changed.
    vote: Option<((LeaderId, Option<ReplicaId>), Instant)>,
    /// The open streams, with the replica that has sent on each.
    streams: BTreeMap<StreamId, Option<ReplicaId>>,
    last_stream: StreamId,
}

/// The messages of one leader.
#[derive(Clone, Copy)]
struct Messages {
    leader: LeaderId,
    first: Instant,
    last: Instant,
    resigned: bool,
}

impl Contact {
    pub(super) fn open_stream(&mut self) -> StreamId {
        self.last_stream += 1;
        self.streams.insert(self.last_stream, None);
        self.last_stream
    }

    pub(super) fn close_stream(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
    }

    /// Notes a message of a leader. Returns the time since the previous one, or `None` if the message changes more
    /// than that.
    pub(super) fn hear(
        &mut self,
        leader: LeaderId,
        resigned: bool,
        on: Option<StreamId>,
    ) -> Option<Duration> {
        if let Some(sender) = on.and_then(|stream| self.streams.get_mut(&stream)) {
            *sender = Some(leader.node_id);
        }
        let now = Instant::now();
        match &mut self.newest {
            Some(heard) if heard.leader > leader => Some(Duration::ZERO),
            Some(heard) if heard.leader == leader => {
                let gap = now - std::mem::replace(&mut heard.last, now);
                (std::mem::replace(&mut heard.resigned, resigned) == resigned).then_some(gap)
            }
            newest => {
                *newest = Some(Messages { leader, first: now, last: now, resigned });
                None
            }
        }
    }

    /// What has come from openraft's current leader, and the age of its vote.
    pub(super) fn at(
        &mut self,
        now: Instant,
        raft: &RaftServerMetrics<TypeConfig>,
    ) -> (Option<Heard>, Duration) {
        let vote = (raft.vote.leader_id, raft.current_leader);
        self.vote.take_if(|(seen, _)| *seen != vote);
        let (_, changed) = *self.vote.get_or_insert((vote, now));
        let is_current = |it: &Messages| {
            raft.current_leader == Some(it.leader.node_id) && it.leader >= raft.vote.leader_id
        };
        let heard = self.newest.filter(is_current).map(|Messages { leader, first, last, resigned }| Heard {
            id: leader.node_id,
            first: now - first,
            last: now - last,
            has_resigned: resigned,
            is_connected: self.streams.values().any(|sender| *sender == Some(leader.node_id)),
        });
        (heard, now - changed)
    }
}
