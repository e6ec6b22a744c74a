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
use bramah_wire::v1::peer_checks_server::{PeerChecks, PeerChecksServer};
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
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status, Streaming};

use self::forwarded::answer_forwarded;
use self::listener::{MAX_SILENT, PeerListener};
use crate::caches::{CacheLinks, answer_relayed};
use crate::consensus::{ReplicaId, TypeConfig};
use crate::election::Elections;
use crate::membership::{
    Change, Participation, Reconfiguration, Standing, begin_readmission, refusal, waits_to_enter,
};
use crate::peers::codec::{MAX_MESSAGE_BYTES, decode, encode, internal};
use crate::peers::{Body, CheckRenewals, Local, PeerNetwork, Reports};
use crate::raft::{CellRaft, Preload, Preloaded};
use crate::repair::Source;
use crate::replica::Replica;
use crate::requests::Intake;
use crate::requests::leases::Leases;
use crate::storage::disk::{self, is_no_space};
use crate::storage::snapshots::SnapshotFile;
use crate::upkeep::StateDigests;
use crate::vitals::StreamId;

/// How often a silent connection is asked whether it still works, and how long the answer may take.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// How long the answer to a pre-vote waits for the vote to be on the disk. A good disk is done by then, and nobody has to
/// ask again.
const READY_WAIT: Duration = Duration::from_millis(20);

/// How many bytes one stream carries in a round trip. They may pile up unread, so a small replica gives them at most this
/// share of its memory.
const STREAM_WINDOW_BYTES: [u64; 2] = [1 << 20, 8 << 20];
const STREAM_WINDOW_SHARE: u64 = 256;

/// The window of a connection, in those of a stream. A stream that is not read must not block the others of its lane.
const WINDOWS_PER_CONNECTION: u32 = 4;

/// How many calls of a connection may be cancelled before they are read. They pile up while this replica stalls.
const MAX_CANCELLED_CALLS: usize = 1_024;

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Answers the other replicas. A stream that outlives its call has a clone.
#[derive(Clone)]
pub(crate) struct PeerService {
    pub(crate) replica: Arc<Replica>,
    pub(crate) raft: CellRaft,
    pub(crate) intake: Intake,
    pub(crate) leases: Arc<Leases>,
    pub(crate) elections: Arc<Elections>,
    pub(crate) network: PeerNetwork,
    pub(crate) participation: Arc<Participation>,
    pub(crate) reconfiguration: Arc<Reconfiguration>,
    pub(crate) digests: Arc<StateDigests>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) check_renewals: Arc<CheckRenewals>,
    pub(crate) caches: Arc<CacheLinks>,
    pub(crate) stop: watch::Receiver<bool>,
}

/// Serves the other replicas until this one stops.
pub(crate) async fn serve(service: PeerService, listener: Box<dyn Listener>) {
    let peer = PeerServer::new(service.clone())
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let max_connections = service.network.links.local.config.tuning.max_peer_connections;
    let incoming = transport::incoming(Box::new(PeerListener::new(listener)), max_connections + MAX_SILENT);
    let gauge = service.replica.machine.gauge.lock().clone();
    let share = gauge.map_or(u64::MAX, |gauge| gauge().limit / STREAM_WINDOW_SHARE);
    let window = share.clamp(STREAM_WINDOW_BYTES[0], STREAM_WINDOW_BYTES[1]) as u32;
    let served = tonic::transport::Server::builder()
        // Otherwise the connection of a peer whose host vanished would count as open for ever.
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .initial_stream_window_size(window)
        .initial_connection_window_size(window * WINDOWS_PER_CONNECTION)
        .http2_max_pending_accept_reset_streams(Some(MAX_CANCELLED_CALLS))
        .add_service(peer)
        .add_service(PeerChecksServer::new(service.clone()))
        .add_service(PeerReportsServer::new(service.clone()))
        .add_service(PeerCachesServer::new(service.clone()))
        .add_service(PeerHeartbeatsServer::new(service.clone()))
        .add_service(Source::of_running(&service.replica).into_service())
        .serve_with_incoming_shutdown(incoming, service.stopped())
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "this replica has stopped serving peers");
    }
}

impl PeerService {
    fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut stop = self.stop.clone();
        async move { drop(stop.wait_for(|stop| *stop).await) }
    }

    /// Abandons a call to openraft when this replica stops. Peers go on calling, and openraft would log an error each time.
    async fn unless_stopped<T>(&self, call: impl Future<Output = T>) -> Result<T, Status> {
        tokio::select! {
            biased;
            () = self.stopped() => Err(Status::unavailable("this replica is stopping")),
            answer = call => Ok(answer),
        }
    }

    fn check_cell(&self, theirs: u64) -> Result<(), Status> {
        let ours = self.network.cell_id;
        if ours == theirs {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this replica belongs to cell {ours:016x}, the caller to {theirs:016x}: check the addresses in the \
             caller's member list, and that all members were bootstrapped with the same list"
        )))
    }

    /// Checks that a message is for this replica of this cell. Otherwise one replica could count as two because of a
    /// wrong address.
    fn check_receiver(&self, cell_id: u64, to: ReplicaId) -> Result<(), Status> {
        self.check_cell(cell_id)?;
        let ours = self.network.replica;
        if to == 0 || to == ours {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this is replica {ours}, but the caller expects replica {to}: check the member addresses"
        )))
    }

    /// Checks and decodes a heartbeat or entries, and notes that their leader was heard.
    fn hear_leader(
        &self,
        message: &PeerMessage,
        on: Option<StreamId>,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
        self.check_receiver(message.cell_id, message.to)?;
        let rpc: AppendEntriesRequest<TypeConfig> = Body::from_body(&message.body)?;
        self.participation.check_leader(&rpc.vote)?;
        let log = &self.network.log;
        let ids = rpc.entries.iter().map(|entry| entry.log_id);
        // An earlier leader may well have entries that were replaced.
        if let Some(committed) = log.contradicted_by(rpc.prev_log_id.into_iter().chain(ids))
            && log.vote().is_none_or(|own| rpc.vote.leader_id >= own.leader_id)
        {
            self.replica.end_as_contradicted(committed.index);
            return Err(Status::failed_precondition(
                "this replica has committed entries that the leader lacks",
            ));
        }
        self.network.links.local.known_folders.learn(&rpc.entries);
        self.elections.vitals.hear(&rpc.vote, message.resigned, on);
        Ok(rpc)
    }

    /// Decodes a candidate's request, if this replica may vote and the candidate was not removed from the cell.
    fn hear_candidate(&self, message: &PeerMessage) -> Result<VoteRequest<TypeConfig>, Status> {
        self.check_receiver(message.cell_id, message.to)?;
        let rpc: VoteRequest<TypeConfig> = Body::from_body(&message.body)?;
        self.participation.check_voting()?;
        let candidate = rpc.vote.leader_id().node_id;
        if self.reconfiguration.standing(candidate) == Standing::Removed {
            return Err(Status::permission_denied(format!("replica {candidate} was removed from the cell")));
        }
        Ok(rpc)
    }

    /// Whether the vote is on this disk. If not, it is being written, and a later question finds it there.
    async fn is_ready_to_vote(&self, vote: &VoteOf<TypeConfig>) -> Result<bool, Status> {
        let prepared = timeout(READY_WAIT, self.network.log.prepare_vote(vote)).await;
        prepared.map_or(Ok(false), |prepared| prepared.map(|()| true).map_err(internal))
    }

    fn reply(&self, body: &impl Body) -> PeerMessage {
        PeerMessage { cell_id: self.network.cell_id, body: body.to_body(), ..PeerMessage::default() }
    }
}

#[tonic::async_trait]
impl PeerChecks for PeerService {
    async fn renew(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let PeerMessage { cell_id, to, body, .. } = request.into_inner();
        self.check_receiver(cell_id, to)?;
        let renewed = self.check_renewals.renew_here(decode(&body)?).await;
        renewed.ok_or_else(|| Status::unavailable("this replica does not keep the checks"))?;
        Ok(Response::new(PeerMessage { cell_id, ..PeerMessage::default() }))
    }
}

#[tonic::async_trait]
impl PeerReports for PeerService {
    async fn report(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let PeerMessage { cell_id, to, .. } = request.into_inner();
        self.check_receiver(cell_id, to)?;
        let body = self.reports.own().await;
        let body = body.ok_or_else(|| Status::unimplemented("this replica does not provide reports"))?;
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
        Ok(Response::new(self.answer_entries(request.into_inner())))
    }

    async fn heartbeat(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        self.answer_heartbeat(request.into_inner(), None).await.map(Response::new)
    }

    async fn vote(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let rpc = self.hear_candidate(request.get_ref())?;
        Ok(Response::new(
            self.reply(&self.unless_stopped(self.elections.vote(rpc)).await?.map_err(internal)?),
        ))
    }

    async fn pre_vote(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let message = request.into_inner();
        let rpc = self.hear_candidate(&message)?;
        let cell_id = self.network.cell_id;
        if message.hand_over {
            let not_yet = !self.is_ready_to_vote(&rpc.vote).await?;
            return Ok(Response::new(PeerMessage { cell_id, not_yet, ..PeerMessage::default() }));
        }
        let answer = self.unless_stopped(self.elections.pre_vote(&rpc)).await?.map_err(internal)?;
        let not_yet = match message.only_asks {
            true => answer.vote_granted && !self.network.log.has_prepared(&rpc.vote),
            false => answer.vote_granted && !self.is_ready_to_vote(&rpc.vote).await?,
        };
        Ok(Response::new(PeerMessage { not_yet, ..self.reply(&answer) }))
    }

    async fn transfer_leader(&self, request: Request<PeerMessage>) -> Result<Response<PeerMessage>, Status> {
        let message = request.into_inner();
        self.check_receiver(message.cell_id, message.to)?;
        self.participation.check_voting()?;
        let transfer = self.raft.handle_transfer_leader(Body::from_body(&message.body)?);
        let answer = self.unless_stopped(transfer).await?;
        Ok(Response::new(self.reply(&answer.map_err(internal)?)))
    }

    async fn snapshot_offset(
        &self,
        request: Request<SnapshotOffsetRequest>,
    ) -> Result<Response<SnapshotOffsetReply>, Status> {
        let request = request.into_inner();
        self.check_receiver(request.cell_id, request.to)?;
        self.participation.check_following()?;
        let meta = Body::from_body(&request.meta)?;
        let snapshots = self.network.snapshots.clone();
        let resume = move || Ok(snapshots.receive(meta, request.length, request.checksum)?.offset());
        let offset = self.store(resume).await?;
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
        let answer =
            self.unless_stopped(self.raft.install_full_snapshot(vote, snapshot)).await?.map_err(internal)?;
        Ok(Response::new(self.reply(&answer.vote)))
    }

    async fn forward(
        &self,
        request: Request<Streaming<ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        Ok(Response::new(answer_forwarded(self.clone(), request.into_inner()).boxed()))
    }

    async fn readmit(&self, request: Request<ReadmitRequest>) -> Result<Response<ReadmitReply>, Status> {
        let request = request.into_inner();
        self.check_cell(request.cell_id)?;
        let replica = request.replica;
        let phase = request.phase();
        if replica == self.network.replica || replica == 0 {
            return Err(Status::invalid_argument(format!(
                "replica {replica} is not a valid peer of this replica"
            )));
        }
        let cell = &self.network.links.local.config.cell;
        let reconfiguration = &self.reconfiguration;
        reconfiguration.check_leads().await.map_err(refusal)?;
        // The replica is asked now, and again when it is the turn of this request.
        let address = reconfiguration.address_of(replica)?;
        let waits = || async {
            let entering = waits_to_enter(&self.network, cell, replica, &address, request.attempt);
            let checked = reconfiguration.versions().check(replica, entering.await?);
            checked.map_err(|error| Status::failed_precondition(error.to_string()))
        };
        waits().await?;
        let reply = match phase {
            Phase::Leave => {
                begin_readmission(&self.replica, reconfiguration, replica);
                reconfiguration.restart_voter(replica, waits()).await?
            }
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
        let cell = &self.network.links.local.config.cell;
        let request = request.into_inner();
        if request.cell != *cell {
            let message = format!("this replica belongs to the cell {cell}, not to {}", request.cell);
            return Err(Status::failed_precondition(message));
        }
        if request.probe {
            return self.answer_probe(&request, caller).map(Response::new);
        }
        if request.cell_id != 0 {
            self.check_cell(request.cell_id)?;
        }
        let participation = &self.participation;
        let reconfiguration = &self.reconfiguration;
        if request.new && request.replica != self.network.replica {
            participation.note_question(request.replica);
        }
        if request.replica == self.network.replica
            && request.seeks_itself.is_some_and(|it| it != participation.attempt())
        {
            participation.note_copy(caller.map(|caller| caller.ip()));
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
            folder: self.replica.folder.id(),
            newest_version: reconfiguration.versions().newest(),
            ..IntroduceReply::default()
        }))
    }

    async fn change(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeReply>, Status> {
        let request = request.into_inner();
        self.check_cell(request.cell_id)?;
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
        let view = self.elections.vitals.view();
        let was_slow = self.elections.verdict.lock().slow_sync;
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
        let meta = Body::from_body(&first.meta)?;
        let snapshots = self.network.snapshots.clone();
        let mut receiving = self.store(move || snapshots.receive(meta, first.length, first.checksum)).await?;
        let Local { machine, world, config, .. } = &*self.network.links.local;
        let machine = Arc::clone(machine);
        let disk = Arc::clone(&world.disk);
        let preload = Preload::begin(&mut receiving, machine, disk, config.tuning.newest_version);
        let mut next = Some(first);
        while let Some(SnapshotChunk { offset, data, .. }) = next {
            let expected = receiving.offset();
            if offset != expected {
                return Err(Status::failed_precondition(format!(
                    "the snapshot has a chunk at {offset}, but the next one begins at {expected}"
                )));
            }
            receiving = self.store(move || receiving.append(&data).map(|()| receiving)).await?;
            next = chunks.message().await?;
        }
        self.store(move || preload.finish(receiving)).await
    }

    /// Does the disk's part of receiving a snapshot.
    async fn store<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        disk::run(&self.network.links.local.world.disk, work).await.map_err(|error| {
            if is_no_space(&error) {
                self.network.snapshots.note_no_room();
            }
            internal(error)
        })
    }
}
