//! The calls that openraft makes to the other members. They travel on the [links](super::links).

mod commit_piggyback;
mod confirmations;
mod heartbeats;
mod snapshots;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_wire::v1::PeerMessage;
use bramah_wire::v1::peer_client::PeerClient;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{OptionalSend, network::Backoff};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::transport::Channel;

pub(crate) use self::commit_piggyback::MANY_REQUESTS;
use self::commit_piggyback::{Answered, piggyback_commits};
pub(crate) use self::confirmations::Confirmations;
use self::heartbeats::HeartbeatStream;
use super::addresses::PeerAddresses;
use super::codec::MAX_MESSAGE_BYTES;
use super::keeper::RECONNECT_PAUSE;
use super::link::Lane;
use super::links::Links;
use super::messages::{Body, HeartbeatAnswer};
use crate::consensus::{Member, ReplicaId, TypeConfig};
use crate::storage::log::Log;
use crate::storage::snapshots::{SnapshotFile, SnapshotStore};

/// How long a whole snapshot may take on its way before it is begun again where it stopped.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(600);

/// Makes calls to the other members.
#[derive(Clone)]
pub(crate) struct PeerNetwork {
    pub(crate) cell_id: u64,
    pub(crate) replica: ReplicaId,
    pub(crate) links: Arc<Links>,
    /// Whether this replica has resigned as the leader. Its messages then say so.
    pub(crate) resigned: Arc<AtomicBool>,
    pub(crate) confirmations: Arc<Confirmations>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) addresses: PeerAddresses,
    /// Holds this replica's own votes, and says how far its entries have come.
    pub(crate) log: Log,
}

impl PeerNetwork {
    /// The connection to a member for a lane.
    ///
    /// # Errors
    /// Why the link is down.
    pub(crate) async fn channel(&self, member: ReplicaId, lane: Lane) -> Result<Channel, Status> {
        self.links.to(member)?.channel(lane).await
    }

    /// The same as [`PeerNetwork::channel`], as a client of the peer service.
    pub(crate) async fn client(&self, member: ReplicaId, lane: Lane) -> Result<PeerClient<Channel>, Status> {
        self.channel(member, lane).await.map(client)
    }

    /// Waits for a member to answer a call that it answers at once, such as the opening of a stream.
    pub(crate) async fn answer_of<T>(
        &self,
        member: ReplicaId,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        within(self.links.to(member)?.answer_limit(), call).await
    }

    /// The peer address at which a member was last found; that of `given` if there is no link to it.
    pub(crate) fn address_of(&self, member: ReplicaId, given: &Member) -> String {
        self.links.to(member).map_or_else(|_| given.peer_address.clone(), |link| link.address())
    }

    /// Asks whether a voter would vote for this replica, and has it write that vote to its disk if `writes`. Also returns
    /// whether the voter must be asked again, because the vote is not on its disk yet.
    pub(crate) async fn pre_vote(
        &self,
        voter: ReplicaId,
        rpc: &VoteRequest<TypeConfig>,
        writes: bool,
    ) -> Result<(VoteResponse<TypeConfig>, bool), Status> {
        if planted::is(Bug::VoteWaitsForLookup) {
            self.links.local.world.transport.connect(&self.links.to(voter)?.address()).await?;
        }
        let only_asks = !writes && !planted::is(Bug::MinorityWritesVote);
        let message = PeerMessage { only_asks, ..self.message(voter, rpc) };
        let answer = self.client(voter, Lane::Control).await?.pre_vote(message).await?.into_inner();
        Ok((Body::from_body(&answer.body)?, answer.not_yet))
    }

    /// Has a voter write its vote for this leader's successor. Returns whether it is on the disk already.
    pub(crate) async fn prepare_vote(
        &self,
        voter: ReplicaId,
        rpc: &VoteRequest<TypeConfig>,
    ) -> Result<bool, Status> {
        let message = PeerMessage { hand_over: true, ..self.message(voter, rpc) };
        Ok(!self.client(voter, Lane::Control).await?.pre_vote(message).await?.into_inner().not_yet)
    }

    fn message(&self, to: ReplicaId, body: &impl Body) -> PeerMessage {
        let resigned = self.resigned.load(Ordering::Relaxed);
        PeerMessage { cell_id: self.cell_id, body: body.to_body(), to, resigned, ..PeerMessage::default() }
    }
}

pub(super) fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = Peer;

    async fn new_client(&mut self, target: ReplicaId, _: &Member) -> Peer {
        let network = self.clone();
        Peer { network, target, acknowledged: None, only_heartbeats: false, idle: None, checked: None }
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, node: &Member) -> Peer {
        Peer { only_heartbeats: true, ..self.new_client(target, node).await }
    }
}

/// The calls of one task of openraft to one member.
pub(crate) struct Peer {
    network: PeerNetwork,
    target: ReplicaId,
    /// The newest entry that the member said it has.
    acknowledged: Option<u64>,
    /// This is for heartbeats, whose call a member answers whatever its disk does.
    only_heartbeats: bool,
    /// It is taken out while a heartbeat is unanswered. A cancelled heartbeat thus ends its stream, and its late answer
    /// can never confirm a later one (guarantee G-2).
    idle: Option<HeartbeatStream>,
    /// The snapshot that the member could not take, by its checksum, and when this replica last checked the file.
    checked: Option<(u32, Instant)>,
}

/// Waits for the answer to a call.
async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(limit, call).await.map_err(|_| Status::deadline_exceeded("there was no response"))?
}

/// Makes a call on the control lane. openraft never cancels one, and sends no other heartbeat meanwhile.
async fn call<R: Body>(
    limit: Duration,
    exchange: impl Future<Output = Result<PeerMessage, Status>>,
) -> Result<R, RPCError<TypeConfig>> {
    let answer = within(limit, exchange).await.map_err(unreachable)?;
    R::from_body(&answer.body).map_err(network)
}

/// Remembers which entries a member has acknowledged, and logs an error when the member has lost some of
/// them. The majority that acknowledged such an entry then has one replica less, until the member gets it
/// again.
fn note_answer(member: ReplicaId, acknowledged: &mut Option<u64>, answer: &AppendResult<TypeConfig>) {
    match answer {
        Ok(Some(has)) => *acknowledged = (*acknowledged).max(Some(has.index)),
        Err(AppendError::Conflict { log_id: lacks, .. }) if Some(lacks.index) <= *acknowledged => {
            tracing::error!(
                member,
                acknowledged = *acknowledged,
                lacks = lacks.index,
                "a member lost log entries that it had acknowledged, and is receiving them again; check its \
                 disk: it was damaged, or it loses data that was synced"
            );
            *acknowledged = None;
        }
        _ => {}
    }
}

fn network(status: Status) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&status))
}

fn unreachable(status: Status) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&status))
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let message = self.network.message(self.target, &rpc);
        let limit = match planted::is(Bug::LateAnswerIgnored) {
            true => self.network.links.local.config.tuning.heartbeat,
            false => option.hard_ttl(),
        };
        let answer: HeartbeatAnswer = call(limit, self.heartbeat(message)).await?;
        answer.result(rpc.prev_log_id).map_err(network)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.only_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let target = self.target;
        let sender = self.network.clone();
        let answered = watch::Sender::default();
        let awaited = self.network.confirmations.awaited_by_followers();
        let messages = piggyback_commits(input, self.network.log.reached(), awaited, answered.subscribe());
        let outbound = messages.map(move |rpc| sender.message(target, &rpc));
        let progress = answered.subscribe();
        let mut stuck = self.network.log.cannot_send_after(move || progress.borrow().index).boxed().fuse();
        Box::pin(async move {
            let opening = async { self.network.client(target, Lane::Data).await?.append(outbound).await };
            let inbound = self.network.answer_of(target, opening).await.map_err(unreachable)?.into_inner();
            let mut answers = inbound.map(move |message| {
                let PeerMessage { body, commit_may_wait, .. } = message.map_err(unreachable)?;
                let answer = AppendResult::<TypeConfig>::from_body(&body).map_err(network)?;
                if let Ok(Some(has)) = &answer {
                    answered.send_replace(Answered { index: has.index, commit_may_wait });
                }
                note_answer(target, &mut self.acknowledged, &answer);
                Ok(answer)
            });
            let answers = stream::poll_fn(move |context| match stuck.poll_unpin(context) {
                Poll::Ready(()) => {
                    Poll::Ready(Some(Err(unreachable(Status::data_loss("the log is damaged")))))
                }
                Poll::Pending => answers.poll_next_unpin(context),
            });
            Ok(answers.boxed())
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = self.network.message(self.target, &rpc);
        let client = self.network.client(self.target, Lane::Control);
        call(option.hard_ttl(), async { Ok(client.await?.vote(message).await?.into_inner()) }).await
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = self.network.message(self.target, &rpc);
        let client = self.network.client(self.target, Lane::Control);
        call(option.hard_ttl(), async { Ok(client.await?.transfer_leader(message).await?.into_inner()) })
            .await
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
            sent = timeout(SNAPSHOT_DEADLINE, self.send_snapshot(vote, snapshot.snapshot)) => match sent {
                Ok(sent) => sent.map_err(|status| StreamingError::Unreachable(Unreachable::new(&status))),
                Err(elapsed) => Err(StreamingError::Unreachable(Unreachable::new(&elapsed))),
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        // A replica that comes back should be found at once: connecting in vain to a port nobody listens on
        // is cheap.
        Some(Backoff::new(std::iter::repeat(RECONNECT_PAUSE)))
    }
}
