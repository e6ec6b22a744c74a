//! Answers a leader's heartbeats.

use std::sync::Arc;

use bramah_machine::planted::{self, Bug};
use bramah_wire::v1::PeerMessage;
use bramah_wire::v1::peer_heartbeats_server::PeerHeartbeats;
use futures_util::{StreamExt, TryStreamExt};
use tonic::{Request, Response, Status, Streaming};

use super::{PeerService, Replies};
use crate::peers::HeartbeatAnswer;
use crate::peers::codec::internal;
use crate::vitals::StreamId;

impl PeerService {
    pub(super) async fn answer_heartbeat(
        &self,
        message: PeerMessage,
        on: Option<StreamId>,
    ) -> Result<PeerMessage, Status> {
        let rpc = self.hear_leader(&message, on)?;
        if planted::is(Bug::HeartbeatWaits) {
            tokio::time::sleep(self.network.log.longest_sync()).await;
        }
        // openraft answers without waiting for later entries to reach the disk, so no disk delays a read (guarantee G-8).
        let answer =
            HeartbeatAnswer::of(self.unless_stopped(self.raft.append_entries(rpc)).await?.map_err(internal)?);
        Ok(self.reply(&answer))
    }
}

#[tonic::async_trait]
impl PeerHeartbeats for PeerService {
    type BeatStream = Replies<PeerMessage>;

    async fn beat(
        &self,
        request: Request<Streaming<PeerMessage>>,
    ) -> Result<Response<Self::BeatStream>, Status> {
        let open = self.elections.vitals.open_stream();
        let service = Arc::new(self.clone());
        let stream = Some(open.id);
        // The peer port waits for its streams when it stops.
        let answers = request.into_inner().take_until(self.stopped()).and_then(move |message| {
            let service = Arc::clone(&service);
            async move { service.answer_heartbeat(message, stream).await }
        });
        Ok(Response::new(open.during(answers).boxed()))
    }
}
