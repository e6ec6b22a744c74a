//! Sends heartbeats on a stream that stays open. A call of its own would cost each heartbeat two sets of headers and
//! several tasks, and reads need thousands of heartbeats a second.

use bramah_wire::v1::PeerMessage;
use bramah_wire::v1::peer_heartbeats_client::PeerHeartbeatsClient;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{Peer, client};
use crate::peers::link::{Lane, Link};

pub(super) struct HeartbeatStream {
    requests: mpsc::Sender<PeerMessage>,
    answers: Streaming<PeerMessage>,
}

impl Peer {
    /// Returns the member's answer to this very message. The caller limits the time.
    pub(super) async fn heartbeat(&mut self, message: PeerMessage) -> Result<PeerMessage, Status> {
        let link = self.network.links.to(self.target)?;
        // After an error the link may have reconnected, so a new stream is tried at once.
        if let Some(open) = self.idle.take()
            && open.requests.try_send(message.clone()).is_ok()
            && let Ok(answer) = timed(&link, self.answer_on(open)).await
        {
            return Ok(answer);
        }
        let channel = link.channel(Lane::Control).await?;
        let first_answer = async {
            if !link.condition().streams_heartbeats {
                return Ok(client(channel).heartbeat(message).await?.into_inner());
            }
            let (requests, later) = mpsc::channel(1);
            let outbound = stream::iter([message]).chain(ReceiverStream::new(later));
            let answers = PeerHeartbeatsClient::new(channel).beat(outbound).await?.into_inner();
            self.answer_on(HeartbeatStream { requests, answers }).await
        };
        timed(&link, first_answer).await
    }

    async fn answer_on(&mut self, mut open: HeartbeatStream) -> Result<PeerMessage, Status> {
        let answer =
            open.answers.message().await?.ok_or_else(|| Status::unavailable("the member is stopping"))?;
        self.idle = Some(open);
        Ok(answer)
    }
}

async fn timed<T>(link: &Link, round_trip: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let began = Instant::now();
    round_trip.await.inspect(|_| link.record_round_trip(began.elapsed()))
}
