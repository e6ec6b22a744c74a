//! Asks the replica at an address who it is. Unlike other calls, this also reaches replicas that are no members.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::transport::{self, TLS_ONLY, Timeouts, Transport};
use bramah_wire::v1::bramah_client::BramahClient;
use bramah_wire::v1::peer_client::PeerClient;
use bramah_wire::v1::{IntroduceReply, IntroduceRequest, StatusRequest};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::link::{Lane, Link};
use super::network::{PeerNetwork, client};

/// The timeout for an answer from an address to which there is no link. It covers a look-up and the handshakes on a
/// slow network.
pub(crate) const UNLINKED_LIMIT: Duration = Duration::from_secs(3);

/// Asks the replica at `address` who it is, without saying who asks.
pub(crate) async fn who_is_at(
    network: &PeerNetwork,
    cell: &str,
    address: &str,
) -> Result<IntroduceReply, Status> {
    let request =
        IntroduceRequest { cell: cell.to_owned(), cell_id: network.cell_id, ..IntroduceRequest::default() };
    network.introduce(address, request).await
}

impl PeerNetwork {
    /// The same as [`introduce`], on the link to that address if there is one.
    pub(crate) async fn introduce(
        &self,
        address: &str,
        request: IntroduceRequest,
    ) -> Result<IntroduceReply, Status> {
        let limit = self.link_at(address).map_or(UNLINKED_LIMIT, |link| link.answer_limit());
        let call = async { self.client_at(address).await?.introduce(request).await };
        answer(&self.links.local.world.transport, address, limit, call).await
    }

    /// A client for the replica at `address`, on the link to it if there is one.
    pub(crate) async fn client_at(&self, address: &str) -> Result<PeerClient<Channel>, Status> {
        match self.link_at(address) {
            Some(link) => link.channel(Lane::Sessions).await.map(client),
            None => unlinked(&self.links.local.world.transport, address, UNLINKED_LIMIT).map(client),
        }
    }

    fn link_at(&self, address: &str) -> Option<Arc<Link>> {
        self.links.all().into_iter().find(|link| link.address() == address)
    }
}

/// Introduces a replica to the one whose peer port is at `address`, which has `limit` for its answer.
///
/// # Errors
/// When it does not answer, or refuses to; if that is no peer port, an error that [`is_wrong_port`] knows.
pub(crate) async fn introduce(
    transport: &Arc<dyn Transport>,
    address: &str,
    request: IntroduceRequest,
    limit: Duration,
) -> Result<IntroduceReply, Status> {
    let mut client = client(unlinked(transport, address, limit)?);
    answer(transport, address, limit, client.introduce(request)).await
}

async fn answer(
    transport: &Arc<dyn Transport>,
    address: &str,
    limit: Duration,
    call: impl Future<Output = Result<Response<IntroduceReply>, Status>>,
) -> Result<IntroduceReply, Status> {
    match timeout(limit, call).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer"))) {
        // Every replica knows this call.
        Err(status) if status.code() == Code::Unimplemented => {
            Err(wrong_port(transport, address, limit).await)
        }
        Err(status) if is_refused_as_plain_text(&status) => Err(Status::unavailable(format!(
            "{address} speaks only TLS: give this replica `tls.cert` and `tls.ca`, as `bramah init --add-replica` does"
        ))),
        answer => answer.map(Response::into_inner),
    }
}

/// The other side ends the connection with its reason, which is several causes deep.
fn is_refused_as_plain_text(status: &Status) -> bool {
    std::iter::successors(status.source(), |cause| (*cause).source())
        .any(|it| it.to_string().contains(TLS_ONLY))
}

/// A connection of its own, which the first call makes.
pub(crate) fn unlinked(
    transport: &Arc<dyn Transport>,
    address: &str,
    limit: Duration,
) -> Result<Channel, Status> {
    let timeouts = Timeouts { connect: limit, keep_alive_interval: limit / 2, keep_alive_timeout: limit };
    transport::channel_lazy(Arc::clone(transport), address, timeouts)
        .map_err(|error| Status::unavailable(format!("{address}: {error}")))
}

/// Whether an address leads to something other than a replica's port for peers. Waiting does not help then.
pub(crate) fn is_wrong_port(status: &Status) -> bool {
    status.code() == Code::Unimplemented
}

async fn wrong_port(transport: &Arc<dyn Transport>, address: &str, limit: Duration) -> Status {
    let status = async {
        BramahClient::new(unlinked(transport, address, limit)?).status(StatusRequest::default()).await
    };
    let is_for_clients = matches!(timeout(limit, status).await, Ok(Ok(_)));
    Status::unimplemented(match is_for_clients {
        true => format!(
            "{address} is a client address: specify the peer address, which comes first in ID=PEERS/CLIENTS"
        ),
        false => format!("the service at {address} is not a Bramah replica"),
    })
}
