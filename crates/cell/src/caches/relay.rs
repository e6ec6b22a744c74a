//! Carries the messages of caches between a follower and the leader, in lists, on a connection of their own: an
//! acknowledgement must not wait behind the writes that wait for it. The connection is made for the first message.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::SessionId;
use bramah_wire::v1::peer_caches_client::PeerCachesClient;
use bramah_wire::v1::{RelayedCacheReplies, RelayedCacheRequest, RelayedCacheRequests};
use futures_util::Stream;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::links::{CacheLinks, Incoming, Route};
use super::queue::{Receiver, queue};
use crate::peers::{PeerNetwork, channel};
use crate::raft::Leadership;

/// How long the leader may take to accept the stream.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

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
            let Leadership { leader: Some((id, member)), here: false, .. } = leadership.borrow().clone()
            else {
                first.into_iter().for_each(|relayed| self.links.refuse(relayed));
                continue;
            };
            let address = self.network.addresses.peer_address(id, &member);
            let is_other = |now: &Leadership| now.leader.as_ref().is_none_or(|(leader, _)| *leader != id);
            tokio::select! {
                biased;
                _ = leadership.wait_for(is_other) => {}
                ended = self.carry(&address, first) => {
                    tracing::debug!(leader = %address, ?ended, "the stream of caches to the leader ended");
                }
            }
            self.links.reset_epochs_with(id);
        }
    }

    async fn carry(&mut self, address: &str, first: Vec<RelayedCacheRequest>) -> Result<(), Status> {
        let Self { links, outgoing, network, .. } = self;
        let (messages, outbound) = mpsc::channel(4);
        let mut client = PeerCachesClient::new(channel(&network.transport, address)?);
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
            let opened =
                tokio::time::timeout(CONNECT_LIMIT, client.relay(ReceiverStream::new(outbound))).await;
            let opened = opened.map_err(|_| Status::deadline_exceeded("the leader does not answer"))?;
            let mut replies = opened?.into_inner();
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
