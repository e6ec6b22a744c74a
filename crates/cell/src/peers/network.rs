//! The connections over which openraft reaches the other members: one for the log, one for heartbeats and
//! votes, and one for snapshots, so that none of them waits for another.

mod commit_piggyback;
mod snapshots;
mod votes;

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::transport::{self, Timeouts, Transport};
use bramah_wire::v1::PeerMessage;
use bramah_wire::v1::peer_client::PeerClient;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{OptionalSend, network::Backoff};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::Channel;

use self::commit_piggyback::piggyback_commits;
use self::snapshots::DamageCheck;
use super::addresses::PeerAddresses;
use super::codec::{MAX_MESSAGE_BYTES, encode};
use crate::consensus::{Member, ReplicaId, TypeConfig};
use crate::storage::disk::Disk;
use crate::storage::log::{Log, LogProgress};
use crate::storage::snapshots::{SnapshotFile, SnapshotStore};

/// How long a replica that can't be reached is left alone.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a whole snapshot may take on its way before it is begun again where it stopped.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(600);

/// A peer that is silent for 2 s is gone: what was sent to it is sent again on a new connection.
const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_millis(500),
    keep_alive_interval: Duration::from_secs(1),
    keep_alive_timeout: Duration::from_secs(2),
};

/// Makes a connection to each member.
#[derive(Clone)]
pub(crate) struct PeerNetwork {
    pub(crate) cell_id: u64,
    pub(crate) replica: ReplicaId,
    pub(crate) transport: Arc<dyn Transport>,
    /// Holds the snapshots that are sent.
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) addresses: PeerAddresses,
    /// Up to which entry this replica's log has come.
    pub(crate) reached: watch::Receiver<LogProgress>,
    /// Holds this replica's own votes.
    pub(crate) log: Log,
}

impl PeerNetwork {
    /// A connection that is made at the first call and again after it broke.
    pub(crate) fn client(&self, address: &str) -> Result<PeerClient<Channel>, Status> {
        client(&self.transport, address)
    }
}

/// A connection that is made at the first call and again after it broke.
pub(super) fn client(transport: &Arc<dyn Transport>, address: &str) -> Result<PeerClient<Channel>, Status> {
    Ok(PeerClient::new(channel(transport, address)?)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES))
}

pub(crate) fn channel(transport: &Arc<dyn Transport>, address: &str) -> Result<Channel, Status> {
    transport::channel_lazy(Arc::clone(transport), address, TIMEOUTS)
        .map_err(|error| Status::unavailable(format!("{address}: {error}")))
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = Peer;

    async fn new_client(&mut self, target: ReplicaId, node: &Member) -> Peer {
        let (address, node) = (self.addresses.peer_address(target, node), node.clone());
        let client = self.client(&address);
        Peer {
            network: self.clone(),
            target,
            node,
            address,
            client,
            acknowledged: None,
            only_heartbeats: false,
            damage_check: DamageCheck::default(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, node: &Member) -> Peer {
        Peer { only_heartbeats: true, ..self.new_client(target, node).await }
    }
}

/// One connection to one member.
pub(crate) struct Peer {
    network: PeerNetwork,
    target: ReplicaId,
    node: Member,
    /// Where `client` connects to.
    address: String,
    /// An error if the member's address can't be one.
    client: Result<PeerClient<Channel>, Status>,
    /// The newest entry that the member said it has.
    acknowledged: Option<u64>,
    /// This connection is for heartbeats, whose call a member answers whatever its disk does.
    only_heartbeats: bool,
    damage_check: DamageCheck,
}

/// The calls of `peer.proto` that carry one body each way.
enum PeerCall {
    Heartbeat,
    Vote,
    PreVote,
    TransferLeader,
}

impl Peer {
    /// The connection to the member's current address. openraft keeps the same `Peer` when an address
    /// changes.
    fn client(&mut self) -> Result<&mut PeerClient<Channel>, Status> {
        let address = self.network.addresses.peer_address(self.target, &self.node);
        if address != self.address {
            self.client = self.network.client(&address);
            self.address = address;
        }
        self.client.as_mut().map_err(|status| status.clone())
    }

    fn failed(&self) {
        self.network.addresses.mark_failed(self.target, &self.address);
    }

    fn log(&self) -> &Log {
        &self.network.log
    }

    async fn call<R: DeserializeOwned>(
        &mut self,
        what: PeerCall,
        body: Result<Bytes, io::Error>,
        limit: Duration,
    ) -> Result<R, RPCError<TypeConfig>> {
        self.call_for_vote(what, body, limit).await.map(|(answer, _)| answer)
    }

    /// Also returns whether the member asks to be asked again, because its vote is not on its disk yet.
    async fn call_for_vote<R: DeserializeOwned>(
        &mut self,
        what: PeerCall,
        body: Result<Bytes, io::Error>,
        limit: Duration,
    ) -> Result<(R, bool), RPCError<TypeConfig>> {
        let (cell_id, to) = (self.network.cell_id, self.target);
        let body = body.map_err(|e| network(&e))?;
        let mut request = tonic::Request::new(PeerMessage { cell_id, body, to, ..PeerMessage::default() });
        request.set_timeout(limit);
        let client = self.client().map_err(|status| unreachable(&status))?;
        let answer = async {
            match what {
                PeerCall::Heartbeat => client.heartbeat(request).await,
                PeerCall::Vote => client.vote(request).await,
                PeerCall::PreVote => client.pre_vote(request).await,
                PeerCall::TransferLeader => client.transfer_leader(request).await,
            }
        };
        let answered = tokio::time::timeout(limit, answer)
            .await
            .map_err(|elapsed| RPCError::Unreachable(Unreachable::new(&elapsed)))
            .and_then(|answered| answered.map_err(|status| unreachable(&status)));
        match &answered {
            Ok(_) => self.network.addresses.mark_answered(self.target),
            Err(_) => self.failed(),
        }
        let answer = answered?.into_inner();
        Ok((decode(&answer.body).map_err(|e| network(&e))?, answer.not_yet))
    }
}

/// Remembers which entries a member has acknowledged, and logs an error when the member has lost some of
/// them. The majority that acknowledged such an entry then has one replica less, until the member gets it
/// again.
fn note_answer(member: ReplicaId, acknowledged: &mut Option<u64>, answer: &StreamAppendResult<TypeConfig>) {
    match answer {
        Ok(Some(has)) => *acknowledged = (*acknowledged).max(Some(has.index)),
        Err(StreamAppendError::Conflict(lacks)) if Some(lacks.index) <= *acknowledged => {
            tracing::error!(
                member,
                acknowledged = *acknowledged,
                lacks = lacks.index,
                "a member lost log entries that it had acknowledged, and gets them again; check its disk: it \
                 was damaged, or it loses data that was synced"
            );
            *acknowledged = None;
        }
        _ => {}
    }
}

fn network(error: &io::Error) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(error))
}

fn unreachable(status: &Status) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(status))
}

fn decode<R: DeserializeOwned>(body: &[u8]) -> io::Result<R> {
    postcard::from_bytes(body).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        // openraft gives up after that.
        self.call(PeerCall::Heartbeat, encode(&rpc), option.hard_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.only_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let (cell_id, to) = (self.network.cell_id, self.target);
        let answered = watch::Sender::new(0);
        let messages = piggyback_commits(input, self.network.reached.clone(), answered.subscribe());
        let outbound = messages.filter_map(move |rpc| {
            // Entries were encoded once before they were appended here, so this can't fail for their shape;
            // should it fail all the same, the stream falls silent and is begun again.
            let message =
                encode(&rpc).map(|body| PeerMessage { cell_id, body, to, ..PeerMessage::default() }).ok();
            std::future::ready(message)
        });
        Box::pin(async move {
            let opened = match self.client() {
                Ok(client) => match tokio::time::timeout(option.soft_ttl(), client.append(outbound)).await {
                    Ok(opened) => opened.map_err(|status| unreachable(&status)),
                    Err(elapsed) => Err(RPCError::Unreachable(Unreachable::new(&elapsed))),
                },
                // Such as a member that is leaving, which has no address any more.
                Err(status) => Err(unreachable(&status)),
            };
            let inbound = match opened {
                Ok(response) => response.into_inner(),
                Err(error) => {
                    self.failed();
                    // openraft itself pauses only when a connection asks for the first message.
                    tokio::time::sleep(RETRY_PAUSE).await;
                    return Err(error);
                }
            };
            let (target, addresses) = (self.target, &self.network.addresses);
            let acknowledged = &mut self.acknowledged;
            let answers = inbound.map(move |message| match message {
                Ok(message) => {
                    addresses.mark_answered(target);
                    let answer: StreamAppendResult<TypeConfig> =
                        decode(&message.body).map_err(|e| network(&e))?;
                    if let Ok(Some(has)) = &answer {
                        answered.send_replace(has.index);
                    }
                    note_answer(target, acknowledged, &answer);
                    Ok(answer)
                }
                Err(status) => Err(unreachable(&status)),
            });
            Ok(answers.boxed())
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(PeerCall::Vote, encode(&rpc), option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_before_vote(&rpc, option.soft_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(PeerCall::TransferLeader, encode(&rpc), option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = tokio::time::timeout(SNAPSHOT_DEADLINE, self.send_snapshot(vote, snapshot.snapshot)) => match sent {
                Ok(sent) => sent.map_err(|status| StreamingError::Unreachable(Unreachable::new(&status))),
                Err(elapsed) => Err(StreamingError::Unreachable(Unreachable::new(&elapsed))),
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        // A replica that comes back should be found at once: connecting in vain to a port nobody listens on
        // is cheap.
        Some(Backoff::new(std::iter::repeat(RETRY_PAUSE)))
    }
}
