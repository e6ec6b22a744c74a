//! Answers a leader's heartbeats.

use std::sync::Arc;

use bramah_machine::planted::{self, Bug};
use bramah_wire::v1::PeerMessage;
use bramah_wire::v1::peer_heartbeats_server::PeerHeartbeats;
use futures_util::{StreamExt, TryStreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

use super::{PeerService, Replies, message_of};
use crate::consensus::TypeConfig;
use crate::peers::codec::internal;
use crate::peers::{Body, HeartbeatAnswer};
use crate::vitals::StreamId;

impl PeerService {
    pub(super) async fn answer_heartbeat(
        &self,
        message: PeerMessage,
        on: Option<StreamId>,
    ) -> Result<PeerMessage, Status> {
        self.check_receiver(message.cell_id, message.to)?;
        let rpc: AppendEntriesRequest<TypeConfig> = Body::from_body(&message.body)?;
        self.participation.check_leader(&rpc.vote)?;
        self.elections.vitals.hear(&rpc.vote, message.resigned, on);
        if planted::is(Bug::HeartbeatWaits) {
            tokio::time::sleep(self.network.log.longest_sync()).await;
        }
        // openraft answers without waiting for later entries to reach the disk, so no disk delays a read (guarantee G-8).
        let answer = HeartbeatAnswer::of(self.raft.append_entries(rpc).await.map_err(internal)?);
        Ok(message_of(self.network.cell_id, &answer))
    }
}

pub(super) struct HeartbeatStreams {
    pub(super) service: Arc<PeerService>,
    /// Ends the streams, because the peer port waits for them when it stops.
    pub(super) stop: watch::Receiver<bool>,
}

#[tonic::async_trait]
impl PeerHeartbeats for HeartbeatStreams {
    type BeatStream = Replies<PeerMessage>;

    async fn beat(
        &self,
        request: Request<Streaming<PeerMessage>>,
    ) -> Result<Response<Self::BeatStream>, Status> {
        let (service, mut stop) = (Arc::clone(&self.service), self.stop.clone());
        let stopped = async move { drop(stop.wait_for(|stop| *stop).await) };
        let open = service.elections.vitals.open_stream();
        let stream = Some(open.id);
        let answers = request.into_inner().take_until(stopped).and_then(move |message| {
            let service = Arc::clone(&service);
            async move { service.answer_heartbeat(message, stream).await }
        });
        Ok(Response::new(open.during(answers).boxed()))
    }
}
