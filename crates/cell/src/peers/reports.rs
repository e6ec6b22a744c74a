//! Reports of replicas about themselves. The user of the cell writes them, and this crate only carries them.

use bramah_wire::v1::PeerMessage;
use bramah_wire::v1::peer_reports_client::PeerReportsClient;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::link::Lane;
use super::network::PeerNetwork;
use crate::consensus::ReplicaId;

/// Maximum number of requests that wait for the report of this replica.
const MAX_WAITING: usize = 64;

/// The result of asking another member for its report.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum PeerReport {
    /// Its report.
    Given(Bytes),
    /// It is running but provides no reports, because its binary is older or it is still starting.
    Unsupported,
    /// It did not answer in time.
    Unreachable,
}

/// Asks other members for reports, and passes their requests on to the user of the cell.
#[derive(Default)]
pub(crate) struct Reports {
    requests: Mutex<Option<mpsc::Sender<oneshot::Sender<Bytes>>>>,
}

impl Reports {
    pub(crate) fn requests(&self) -> mpsc::Receiver<oneshot::Sender<Bytes>> {
        let (sender, receiver) = mpsc::channel(MAX_WAITING);
        *self.requests.lock() = Some(sender);
        receiver
    }

    /// The report of this replica; `None` if nobody writes one.
    pub(crate) async fn own(&self) -> Option<Bytes> {
        let (answer, answered) = oneshot::channel();
        self.requests.lock().as_ref()?.try_send(answer).ok()?;
        answered.await.ok()
    }

    pub(crate) async fn of(network: &PeerNetwork, id: ReplicaId, deadline: Instant) -> PeerReport {
        let Ok(Ok(channel)) = timeout_at(deadline, network.channel(id, Lane::Sessions)).await else {
            return PeerReport::Unreachable;
        };
        let request = PeerMessage { cell_id: network.cell_id, to: id, ..PeerMessage::default() };
        match timeout_at(deadline, PeerReportsClient::new(channel).report(request)).await {
            Ok(Ok(reply)) => PeerReport::Given(reply.into_inner().body),
            Ok(Err(status)) if status.code() == Code::Unimplemented => PeerReport::Unsupported,
            _ => PeerReport::Unreachable,
        }
    }
}
