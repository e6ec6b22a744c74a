//! Carries the heartbeats of Consul's TTL checks to the leader's front end, so that they never reach the log (guarantee U-4).

use bramah_wire::v1::PeerMessage;
use bramah_wire::v1::peer_checks_client::PeerChecksClient;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::codec::encode;
use super::link::Lane;
use super::network::PeerNetwork;
use crate::consensus::ReplicaId;

/// Each member sends one batch at a time.
const MAX_WAITING: usize = 64;

/// The ids of some checks, and where to say that their TTLs have begun again.
pub type CheckRenewal = (Vec<String>, oneshot::Sender<()>);

#[derive(Default)]
pub(crate) struct CheckRenewals(Mutex<Option<mpsc::Sender<CheckRenewal>>>);

impl CheckRenewals {
    pub(crate) fn receive(&self) -> mpsc::Receiver<CheckRenewal> {
        let (sender, receiver) = mpsc::channel(MAX_WAITING);
        *self.0.lock() = Some(sender);
        receiver
    }

    /// `None` if this replica does not keep the checks.
    pub(crate) async fn renew_here(&self, ids: Vec<String>) -> Option<()> {
        let (answer, answered) = oneshot::channel();
        self.0.lock().as_ref()?.try_send((ids, answer)).ok()?;
        answered.await.ok()
    }

    pub(crate) async fn renew_at(
        &self,
        network: &PeerNetwork,
        to: ReplicaId,
        ids: Vec<String>,
    ) -> Option<()> {
        if to == network.replica {
            return self.renew_here(ids).await;
        }
        let channel = network.channel(to, Lane::Sessions).await.ok()?;
        let request =
            PeerMessage { cell_id: network.cell_id, to, body: encode(&ids).ok()?, ..PeerMessage::default() };
        PeerChecksClient::new(channel).renew(request).await.ok().map(drop)
    }
}
