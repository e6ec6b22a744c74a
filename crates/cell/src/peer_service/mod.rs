//! What the other replicas may ask of this one: the service of `peer.proto`. [`peers`](crate::peers) makes
//! the calls.

mod append;
mod forwarded;
#[cfg(test)]
mod fuzz;
mod listener;
mod probes;
mod heartbeats;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::limits::MAX_DEADLINE;
use bramah_wire::transport::{self, Listener};
use bramah_wire::v1::introduce_reply::Standing as WireStanding;
use bramah_wire::v1::peer_caches_server::{PeerCaches, PeerCachesServer};
use bramah_wire::v1::peer_heartbeats_server::PeerHeartbeatsServer;
use bramah_wire::v1::peer_reports_server::{PeerReports, PeerReportsServer};
use bramah_wire::v1::peer_server::{Peer as PeerApi, PeerServer};
use bramah_wire::v1::readmit_request::Phase;
use bramah_wire::v1::{
    ChangeReply, ChangeRequest, DifferReply, DifferRequest, DigestReply, DigestRequest, ForwardReply,
    ForwardRequest, HealthReply, HealthRequest, IntroduceReply, IntroduceRequest, PeerMessage, ReadmitReply,
    ReadmitRequest, RelayedCacheReplies, RelayedCacheRequests, SnapshotChunk, SnapshotOffsetReply,
    SnapshotOffsetRequest,
};
use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};
use tonic::{Code, Request, Response, Status, Streaming};

use self::append::{at_pace_of_disk, check_space, end_when_disk_is_full, without_repeats};
use self::forwarded::{Leader, answer_forwarded};
use self::heartbeats::HeartbeatStreams;
use self::listener::{MAX_SILENT, PeerListener};
use crate::caches::{CacheLinks, answer_relayed};
use crate::consensus::{ReplicaId, TypeConfig};
use crate::election::Elections;
use crate::membership::{Change, Participation, Reconfiguration, Standing, refusal, waits_to_enter};
use crate::peers::codec::{MAX_MESSAGE_BYTES, decode, encode, internal};
use crate::peers::{Body, PeerNetwork, Reports};
use crate::raft::{CellRaft, Preload, Preloaded};
use crate::requests::Intake;
use crate::storage::disk::{self, is_no_space};
use crate::storage::snapshots::SnapshotFile;
use crate::upkeep::StateDigests;

/// How often a silent connection is asked whether it still works, and how long the answer may take.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// How long the answer to a pre-vote waits for the vote to be on the disk. A good disk is done by then, and nobody has to
/// ask again.
const READY_WAIT: Duration = Duration::from_millis(20);

/// Larger than the window of one stream, so that a stream that is not read cannot block the others of its lane.
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// How many calls of a connection may be cancelled before they are read. They pile up while this replica stalls.
const MAX_CANCELLED_CALLS: usize = 1_024;

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Answers the other replicas.
pub(crate) struct PeerService {
    /// The name of the cell.
    pub(crate) cell: String,
    pub(crate) raft: CellRaft,
    pub(crate) intake: Intake,
    pub(crate) elections: Arc<Elections>,
    pub(crate) network: PeerNetwork,
    pub(crate) participation: Arc<Participation>,
    pub(crate) reconfiguration: Arc<Reconfiguration>,
    pub(crate) digests: Arc<StateDigests>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) caches: Arc<CacheLinks>,
}

/// Serves the other replicas until `stop` turns true.
pub(crate) async fn serve(
    service: PeerService,
    listener: Box<dyn Listener>,
    max_connections: usize,
    mut stop: watch::Receiver<bool>,
) {
    let service = Arc::new(service);
    let reports = PeerReportsServer::from_arc(Arc::clone(&service));
    let caches = PeerCachesServer::from_arc(Arc::clone(&service));
    let heartbeats = HeartbeatStreams { service: Arc::clone(&service), stop: stop.clone() };
    let service = PeerServer::from_arc(service)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let incoming = transport::incoming(Box::new(PeerListener::new(listener)), max_connections + MAX_SILENT);
    let served = tonic::transport::Server::builder()
        // Otherwise the connection of a peer whose host vanished would count as open for ever.
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_pending_accept_reset_streams(Some(MAX_CANCELLED_CALLS))
        .add_service(service)
        .add_service(reports)
        .add_service(caches)
        .add_service(PeerHeartbeatsServer::new(heartbeats))
        .serve_with_incoming_shutdown(incoming, async move {
            let _ = stop.wait_for(|stop| *stop).await;
        })
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "this replica has stopped serving peers");
    }
}

impl PeerService {
    fn check(&self, cell_id: u64) -> Result<(), Status> {
        check_cell(self.network.cell_id, cell_id)
    }

    /// Checks that a message is for this replica of this cell.
    fn check_receiver(&self, cell_id: u64, to: ReplicaId) -> Result<(), Status> {
        self.check(cell_id)?;
        check_replica(self.network.replica, to)
    }

    /// Checks that this replica may vote, and that the candidate was not removed from the cell.
    fn check_candidate(&self, rpc: &VoteRequest<TypeConfig>) -> Result<(), Status> {
        self.participation.check_voting()?;
        let candidate = rpc.vote.leader_id().node_id;
        match self.reconfiguration.standing(candidate) {
            Standing::Removed => {
                Err(Status::permission_denied(format!("replica {candidate} was removed from the cell")))
            }
            _ => Ok(()),
        }
    }

    /// Whether the vote is on this disk. If not, it is being written, and a later question finds it there.
    async fn is_ready_to_vote(&self, vote: &VoteOf<TypeConfig>) -> Result<bool, Status> {
        let prepared = timeout(READY_WAIT, self.network.log.prepare_vote(vote)).await;
        prepared.map_or(Ok(false), |prepared| prepared.map(|()| true).map_err(internal))
    }

    fn reply(&self, body: &impl Body) -> Result<Response<PeerMessage>, Status> {
        Ok(Response::new(message_of(self.network.cell_id, body)))
    }
}

/// Refuses a message for another replica. Otherwise one replica could count as two because of a wrong
/// address.
fn check_replica(ours: ReplicaId, to: ReplicaId) -> Result<(), Status> {
    if to == 0 || to == ours {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "this is replica {ours}, but the caller expects replica {to}: check the member addresses"
    )))
}

fn check_cell(ours: u64, theirs: u64) -> Result<(), Status> {
    if ours == theirs {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "this replica belongs to cell {ours:016x}, the caller to {theirs:016x}: check the addresses in the \
         caller's member list, and that all members were bootstrapped with the same list"
    )))
}

fn message_of(cell_id: u64, body: &impl Body) -> PeerMessage {
    PeerMessage { cell_id, body: body.to_body(), ..PeerMessage::default() }
}

#[tonic::async_trait]
impl PeerReports for PeerService {
    async fn report(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let PeerMessage { cell_id, to, .. } = request.into_inner();
        self.check_receiver(cell_id, to)?;
        let body = self
            .reports
            .own()
            .await
            .ok_or_else(|| Status::unimplemented("this replica does not provide reports"))?;
        Ok(Response::new(PeerMessage { cell_id, body, ..PeerMessage::default() }))
    }
}

#[tonic::async_trait]
impl PeerCaches for PeerService {
    type RelayStream = Replies<RelayedCacheReplies>;

    async fn relay(
        &self,
        request: Request<Streaming<RelayedCacheRequests>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        let replies = answer_relayed(self.network.cell_id, Arc::clone(&self.caches), request.into_inner());
        Ok(Response::new(replies.boxed()))
    }
}

#[tonic::async_trait]
impl PeerApi for PeerService {
    type AppendStream = Replies<PeerMessage>;
    type ForwardStream = Replies<ForwardReply>;

    async fn append(
        &self,
        request: Request<Streaming<PeerMessage>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (cell_id, replica) = (self.network.cell_id, self.network.replica);
        let vitals = Arc::clone(&self.elections.vitals);
        let open = vitals.open_stream();
        let stream = Some(open.id);
        let participation = Arc::clone(&self.participation);
        let log = self.network.log.clone();
        let (refuse, refusal) = oneshot::channel();
        let mut refuse = Some(refuse);
        let requests = at_pace_of_disk(request.into_inner(), log.clone())
            .map(move |message| {
                let message = message?;
                check_cell(cell_id, message.cell_id)?;
                check_replica(replica, message.to)?;
                let rpc: AppendEntriesRequest<TypeConfig> = Body::from_body(&message.body)?;
                participation.check_leader(&rpc.vote)?;
                vitals.hear(&rpc.vote, message.resigned, stream);
                check_space(&log, &rpc)?;
                Ok(rpc)
            })
            // A message that is refused ends the stream, and the leader begins another one.
            .take_while(move |rpc: &Result<_, Status>| {
                let Err(status) = rpc else { return std::future::ready(true) };
                match status.code() {
                    // These recur ten times a second while the disk is full or this replica waits to be let in,
                    // and the log has already said so.
                    Code::ResourceExhausted | Code::Unavailable => {
                        tracing::debug!(%status, "the replication stream from a peer ended")
                    }
                    code => {
                        let status = status.message();
                        tracing::warn!(?code, status, "the replication stream from a peer ended")
                    }
                }
                if let Some(refuse) = refuse.take() {
                    let _ = refuse.send(status.clone());
                }
                std::future::ready(false)
            })
            .filter_map(|rpc| std::future::ready(rpc.ok()));
        let machine = Arc::clone(&self.network.links.local.machine);
        let answers = without_repeats(self.raft.stream_append(requests)).map(move |answer| {
            let message = message_of(cell_id, &answer.map_err(internal)?);
            Ok(PeerMessage { commit_may_wait: !machine.is_awaited(), ..message })
        });
        // The reason for the refusal comes last. It tells the leader that nothing more is under way on this
        // stream.
        let refusal = futures_util::stream::once(refusal);
        let refusal = refusal.filter_map(|refusal| std::future::ready(refusal.ok().map(Err)));
        let answers = end_when_disk_is_full(answers.chain(refusal).boxed(), self.network.log.clone());
        Ok(Response::new(open.during(answers).boxed()))
    }

    async fn heartbeat(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        self.answer_heartbeat(request.into_inner(), None).await.map(Response::new)
    }

    async fn vote(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let message = request.into_inner();
        self.check_receiver(message.cell_id, message.to)?;
        let rpc = Body::from_body(&message.body)?;
        self.check_candidate(&rpc)?;
        self.reply(&self.elections.vote(rpc).await.map_err(internal)?)
    }

    async fn pre_vote(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let message = request.into_inner();
        self.check_receiver(message.cell_id, message.to)?;
        let rpc: VoteRequest<TypeConfig> = Body::from_body(&message.body)?;
        self.check_candidate(&rpc)?;
        let (vote, cell_id, log) = (rpc.vote, self.network.cell_id, &self.network.log);
        if message.hand_over {
            let not_yet = !self.is_ready_to_vote(&vote).await?;
            return Ok(Response::new(PeerMessage { cell_id, not_yet, ..PeerMessage::default() }));
        }
        let answer = self.elections.pre_vote(&rpc).await.map_err(internal)?;
        let not_yet = match message.only_asks {
            true => answer.vote_granted && !log.has_prepared(&vote),
            false => answer.vote_granted && !self.is_ready_to_vote(&vote).await?,
        };
        Ok(Response::new(PeerMessage { not_yet, ..message_of(cell_id, &answer) }))
    }

    async fn transfer_leader(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let message = request.into_inner();
        self.check_receiver(message.cell_id, message.to)?;
        self.participation.check_voting()?;
        let answer =
            self.raft.handle_transfer_leader(Body::from_body(&message.body)?).await.map_err(internal)?;
        self.reply(&answer)
    }

    async fn snapshot_offset(
        &self,
        request: Request<SnapshotOffsetRequest>,
    ) -> Result<Response<SnapshotOffsetReply>, Status> {
        let request = request.into_inner();
        self.check_receiver(request.cell_id, request.to)?;
        self.participation.check_following()?;
        let meta: SnapshotMetaOf<TypeConfig> = Body::from_body(&request.meta)?;
        let snapshots = self.network.snapshots.clone();
        let offset = disk::run(&self.network.disk, move || {
            snapshots.receive(meta, request.length, request.checksum).map(|receiving| receiving.offset())
        })
        .await
        .map_err(|error| self.not_received(error))?;
        Ok(Response::new(SnapshotOffsetReply { offset }))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<PeerMessage>, Status> {
        let mut chunks = request.into_inner();
        let first =
            chunks.message().await?.ok_or_else(|| Status::invalid_argument("the snapshot has no chunks"))?;
        self.check_receiver(first.cell_id, first.to)?;
        let vote: VoteOf<TypeConfig> = Body::from_body(&first.vote)?;
        self.participation.check_leader(&vote)?;
        let (file, _until_installed) = self.receive(first, &mut chunks).await?;
        let snapshot = SnapshotOf::<TypeConfig, SnapshotFile> { meta: file.meta().clone(), snapshot: file };
        self.reply(&self.raft.install_full_snapshot(vote, snapshot).await.map_err(internal)?.vote)
    }

    async fn forward(
        &self,
        request: Request<Streaming<ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let leader = Leader {
            cell_id: self.network.cell_id,
            intake: self.intake.clone(),
            raft: self.raft.clone(),
            elections: Arc::clone(&self.elections),
            confirmations: Arc::clone(&self.network.confirmations),
        };
        let replies = answer_forwarded(leader, request.into_inner());
        Ok(Response::new(replies.boxed()))
    }

    async fn readmit(&self, request: Request<ReadmitRequest>) -> Result<Response<ReadmitReply>, Status> {
        let request = request.into_inner();
        self.check(request.cell_id)?;
        let (replica, phase) = (request.replica, request.phase());
        if replica == self.network.replica || replica == 0 {
            return Err(Status::invalid_argument(format!(
                "replica {replica} is not a valid peer of this replica"
            )));
        }
        let reconfiguration = &self.reconfiguration;
        reconfiguration.check_leads().await.map_err(refusal)?;
        // The replica is asked now, and again when it is the turn of this request.
        let address = reconfiguration.address_of(replica)?;
        let waits = || async {
            let entering = waits_to_enter(&self.network, &self.cell, replica, &address, request.attempt);
            let checked = reconfiguration.versions().check(replica, entering.await?);
            checked.map_err(|error| Status::failed_precondition(error.to_string()))
        };
        waits().await?;
        let reply = match phase {
            Phase::Leave => reconfiguration.restart_voter(replica, waits()).await?,
            Phase::Join => reconfiguration.restore_vote(replica, waits()).await?,
            Phase::Begin => reconfiguration.restart_learner(replica, waits()).await?,
            Phase::Unspecified => return Err(Status::invalid_argument("the readmission has no phase")),
        };
        Ok(Response::new(reply))
    }

    async fn introduce(
        &self,
        request: Request<IntroduceRequest>,
    ) -> Result<Response<IntroduceReply>, Status> {
        let caller = request.remote_addr();
        let request = request.into_inner();
        if request.cell != self.cell {
            let message = format!("this replica belongs to the cell {}, not to {}", self.cell, request.cell);
            return Err(Status::failed_precondition(message));
        }
        if request.probe {
            return self.answer_probe(&request, caller).map(Response::new);
        }
        if request.cell_id != 0 {
            self.check(request.cell_id)?;
        }
        let (participation, reconfiguration) = (&self.participation, &self.reconfiguration);
        if request.new && request.replica != self.network.replica {
            participation.note_question(request.replica);
        }
        let has_taken_part = participation.has_taken_part(&self.raft);
        let may_be_new = participation.is_full() || participation.is_establishing();
        Ok(Response::new(IntroduceReply {
            cell_id: self.network.cell_id,
            replica: self.network.replica,
            new: may_be_new && !has_taken_part,
            knows_nothing: !may_be_new && !has_taken_part,
            leads: self.elections.leads(),
            standing: match reconfiguration.standing(request.replica) {
                Standing::NotMember => WireStanding::Stranger,
                Standing::Learner => WireStanding::Learner,
                Standing::Voter => WireStanding::Voter,
                Standing::Removed => WireStanding::Removed,
            }
            .into(),
            peers: reconfiguration.peers(),
            entering: !participation.is_full(),
            attempt: participation.attempt(),
            newest_version: reconfiguration.versions().newest(),
            ..IntroduceReply::default()
        }))
    }

    async fn change(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeReply>, Status> {
        let request = request.into_inner();
        self.check(request.cell_id)?;
        let change: Change = decode(&request.change)?;
        let deadline = Instant::now() + Duration::from_millis(request.deadline_ms.into()).min(MAX_DEADLINE);
        let Err(error) = self.reconfiguration.make(&change, deadline).await else {
            return Ok(Response::new(ChangeReply::default()));
        };
        let failure = encode(error.cause()).map_err(internal)?;
        Ok(Response::new(ChangeReply { failure, in_part: error.may_have_been_done() }))
    }

    async fn digest(&self, request: Request<DigestRequest>) -> Result<Response<DigestReply>, Status> {
        let request = request.into_inner();
        self.check_receiver(request.cell_id, request.to)?;
        self.participation.check_following()?;
        let digest = self.digests.digest_for(&request).await.map_err(internal)?;
        Ok(Response::new(DigestReply { digest }))
    }

    async fn differ(&self, request: Request<DifferRequest>) -> Result<Response<DifferReply>, Status> {
        let request = request.into_inner();
        self.check_receiver(request.cell_id, request.to)?;
        match self.digests.report_wrong(request) {
            true => Ok(Response::new(DifferReply {})),
            false => Err(Status::failed_precondition("this replica did not report this digest")),
        }
    }

    async fn health(&self, request: Request<HealthRequest>) -> Result<Response<HealthReply>, Status> {
        let request = request.into_inner();
        self.check_receiver(request.cell_id, request.to)?;
        self.participation.check_voting()?;
        // Only leaders of earlier releases ask.
        let (view, was_slow) = (self.elections.vitals.view(), self.elections.verdict.lock().slow_sync);
        let ailment =
            view.ailment().map(|it| it.to_string()).or(was_slow.map(|_| "the disk was slow".to_owned()));
        let sync_us = Some(view.disk.sync.as_micros() as u64);
        Ok(Response::new(HealthReply { ailment: ailment.unwrap_or_default(), sync_us }))
    }
}

impl PeerService {
    /// Receives a snapshot, and returns it once all of it is on the disk.
    async fn receive(
        &self,
        first: SnapshotChunk,
        chunks: &mut Streaming<SnapshotChunk>,
    ) -> Result<(SnapshotFile, Option<Preloaded>), Status> {
        let meta: SnapshotMetaOf<TypeConfig> = Body::from_body(&first.meta)?;
        let snapshots = self.network.snapshots.clone();
        let (length, checksum) = (first.length, first.checksum);
        let mut receiving = disk::run(&self.network.disk, move || snapshots.receive(meta, length, checksum))
            .await
            .map_err(|error| self.not_received(error))?;
        let (local, disk) = (&self.network.links.local, Arc::clone(&self.network.disk));
        let preload =
            Preload::begin(&mut receiving, Arc::clone(&local.machine), disk, local.tuning.newest_version);
        let mut next = Some(first);
        while let Some(chunk) = next {
            if chunk.offset != receiving.offset() {
                let message = format!(
                    "the snapshot has a chunk at {}, but the next one begins at {}",
                    chunk.offset,
                    receiving.offset()
                );
                return Err(Status::failed_precondition(message));
            }
            receiving =
                disk::run(&self.network.disk, move || receiving.append(&chunk.data).map(|()| receiving))
                    .await
                    .map_err(|error| self.not_received(error))?;
            next = chunks.message().await?;
        }
        disk::run(&self.network.disk, move || preload.finish(receiving))
            .await
            .map_err(|error| self.not_received(error))
    }

    fn not_received(&self, error: io::Error) -> Status {
        if is_no_space(&error) {
            self.network.snapshots.note_no_room();
        }
        internal(error)
    }
}
