//! Carries the messages of caches between a follower and the leader, in lists, on the lane for sessions: an
//! acknowledgement must not wait behind the writes that wait for it. The stream is opened for the first message.

use std::sync::Arc;

use bramah_machine::SessionId;
use bramah_wire::v1::peer_caches_client::PeerCachesClient;
use bramah_wire::v1::{RelayedCacheReplies, RelayedCacheRequest, RelayedCacheRequests};
use futures_util::Stream;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::links::{CacheLinks, Incoming, Route};
use super::queue::{Receiver, queue};
use crate::consensus::ReplicaId;
use crate::peers::{Lane, PeerNetwork};
use crate::raft::Leadership;

/// The follower's end.
pub(crate) struct Relay {
    pub(crate) links: Arc<CacheLinks>,
    pub(crate) outgoing: Receiver<RelayedCacheRequest>,
    pub(crate) network: PeerNetwork,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl Relay {
    /// Runs for as long as it is polled. The clients pause after an epoch has ended, so this need not.
    pub(crate) async fn run(mut self) {
        while let Some(first) = self.outgoing.next_batch().await {
            let mut leadership = self.leadership.clone();
            let Leadership { leader: Some((id, _)), here: false, .. } = leadership.borrow().clone() else {
                first.into_iter().for_each(|relayed| self.links.refuse(relayed));
                continue;
            };
            let is_other = |now: &Leadership| now.leader.as_ref().is_none_or(|(leader, _)| *leader != id);
            tokio::select! {
                biased;
                _ = leadership.wait_for(is_other) => {}
                ended = self.carry(id, first) => {
                    tracing::debug!(leader = id, ?ended, "the cache stream to the leader ended");
                }
            }
            self.links.reset_epochs_with(id);
        }
    }

    async fn carry(&mut self, leader: ReplicaId, first: Vec<RelayedCacheRequest>) -> Result<(), Status> {
        let Self { links, outgoing, network, .. } = self;
        let (messages, outbound) = mpsc::channel(4);
        let mut client = PeerCachesClient::new(network.channel(leader, Lane::Sessions).await?);
        let sending = async {
            let mut next = Some(first);
            while let Some(requests) = next
                && messages.send(RelayedCacheRequests { cell_id: network.cell_id, requests }).await.is_ok()
            {
                next = outgoing.next_batch().await;
            }
            Ok(())
        };
        let receiving = async {
            let opening = client.relay(ReceiverStream::new(outbound));
            let mut replies = network.answer_of(leader, opening).await?.into_inner();
            while let Some(message) = replies.message().await? {
                message.replies.into_iter().for_each(|reply| links.deliver(reply));
            }
            Ok(())
        };
        tokio::select! {
            ended = sending => ended,
            ended = receiving => ended,
        }
    }
}

/// The leader's end: accepts what arrives, and returns the stream of the replies.
pub(crate) fn answer_relayed(
    cell_id: u64,
    links: Arc<CacheLinks>,
    mut messages: Streaming<RelayedCacheRequests>,
) -> impl Stream<Item = Result<RelayedCacheReplies, Status>> + Send {
    let (follower, replies) = queue();
    tokio::spawn(async move {
        let follower = Arc::new(follower);
        while let Ok(Some(message)) = messages.message().await
            && message.cell_id == cell_id
        {
            for RelayedCacheRequest { link, session, request } in message.requests {
                let Some(request) = request else { continue };
                let route = Route::Relayed(Arc::clone(&follower), link);
                links.accept(Incoming { session: SessionId(session), request, route });
            }
        }
    });
    futures_util::stream::unfold(replies, async |mut queue| {
        let replies = queue.next_batch().await?;
        Some((Ok(RelayedCacheReplies { replies }), queue))
    })
}
