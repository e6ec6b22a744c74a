//! One connection to a member. It carries no call until the other end has proved to be that member, and it never
//! reconnects by itself.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bramah_machine::planted::{self, Bug};
use bramah_wire::transport::{self, Listener, Stream, Timeouts, Transport};
use bramah_wire::v1::peer_client::PeerClient;
use bramah_wire::v1::{IntroduceReply, IntroduceRequest};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::gossip::Gossip;
use super::known_folders::KnownFolders;
use super::round_trips::MAX_ALLOWANCE;
use super::socket::SocketHandle;
use crate::config::{CellConfig, World};
use crate::consensus::ReplicaId;
use crate::raft::StateMachine;

/// The timeout for the TCP and TLS handshakes and the first probe together. Nothing waits for it, because further
/// attempts start meanwhile.
const OPEN_LIMIT: Duration = Duration::from_secs(10);

/// How long a member may take to answer a call, before the allowance for its link is added.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// The padding of a large probe. It fills a packet even on a network with jumbo frames.
const PADDING_BYTES: usize = 10_000;

/// What all connections of a replica share.
pub(crate) struct Local {
    pub(crate) config: CellConfig,
    pub(crate) world: World,
    pub(crate) cell_id: u64,
    /// Where each member with a host name was last found, also by an earlier process of this replica.
    pub(crate) found: watch::Sender<BTreeMap<ReplicaId, Target>>,
    pub(crate) machine: Arc<StateMachine>,
    /// The last entry of the log that this process found on its disk.
    pub(crate) inherited_index: u64,
    pub(crate) gossip: Gossip,
    /// The id of the data folder, once the replica takes part with it.
    pub(crate) folder: Mutex<Option<u64>>,
    pub(crate) known_folders: KnownFolders,
    /// Whether a member knows a later folder of this replica.
    pub(crate) is_superseded: watch::Sender<bool>,
    pub(crate) leader_priority: AtomicU8,
    /// Notified when a link comes up, goes down, or is refused. Only one task may wait for this.
    pub(crate) link_changes: Notify,
}

impl Local {
    pub(crate) fn priority(&self) -> u8 {
        self.leader_priority.load(Ordering::Relaxed)
    }

    /// Whether some replica has been running at every moment since an entry was applied. A replica that has restarted learns
    /// that from the others, so a rolling restart of a cell without writes is no restart of all replicas.
    pub(crate) fn cell_has_run(&self) -> bool {
        self.machine.last_batch.load(Ordering::Relaxed) > self.inherited_index
            || self.gossip.cell_has_run.load(Ordering::Relaxed)
    }

    /// The id of this replica's history; 0 if it has none yet.
    pub(crate) fn history(&self) -> u64 {
        self.machine.read(|state| state.history().id)
    }

    /// Refuses a connection with a member that knows a later folder of this replica (guarantee G-21).
    pub(crate) fn check_folder(&self, newest: u64) -> Result<(), Status> {
        if self.folder.lock().is_none_or(|own| own >= newest) || planted::is(Bug::EarlierFolderVotes) {
            return Ok(());
        }
        self.is_superseded.send_replace(true);
        Err(Status::aborted(format!("replica {} runs on an earlier data folder", self.config.replica)))
    }

    /// The timeout for a call on a link without delay.
    pub(super) fn answer_limit(&self) -> Duration {
        ANSWER_LIMIT.max(self.config.tuning.election_max)
    }
}

/// Where to connect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    /// The peer address of the member, which may have a host name.
    pub(crate) address: String,
    /// One of the socket addresses behind it.
    pub(crate) resolved: String,
}

/// Why there is no connection.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("the connection was refused")]
    Refused,
    #[error("there was no response within {} ms", .0.as_millis())]
    Silent(Duration),
    /// Another replica, a replica of another cell, or no replica at all. The status is what it answered.
    #[error("{}", describe_stranger(.0))]
    Stranger(Status),
    #[error("{0}")]
    Other(String),
}

fn describe_stranger(status: &Status) -> String {
    match status.code() {
        Code::Unimplemented => "the address is not a Bramah peer port".to_owned(),
        _ => format!("another replica answers there: {}", status.message()),
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionRefused => Failure::Refused,
            _ => Failure::Other(error.to_string()),
        }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        if matches!(status.code(), Code::FailedPrecondition | Code::Unimplemented) {
            return Failure::Stranger(status);
        }
        if status.code() == Code::Aborted {
            return Failure::Other(status.message().to_owned());
        }
        // tonic's own message is only "transport error".
        let causes = std::iter::successors(std::error::Error::source(&status), |error| error.source());
        let cause = causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string);
        Failure::Other(format!("the connection broke: {cause}"))
    }
}

/// The answer to a probe.
pub(super) struct Probed {
    pub(super) reply: IntroduceReply,
    pub(super) round_trip: Duration,
    /// The probe named this folder of the member, and the member has no earlier one.
    pub(super) checked_folder: u64,
}

/// A connection whose other end is the expected member. Dropping it ends all calls on it.
pub(super) struct Connection {
    pub(super) channel: Channel,
    member: ReplicaId,
    socket: Arc<SocketHandle>,
}

impl Connection {
    pub(super) async fn open(
        local: &Local,
        member: ReplicaId,
        target: &Target,
    ) -> Result<(Connection, Probed), Failure> {
        let opening = async {
            let stream = local.world.transport.connect_resolved(&target.address, &target.resolved).await?;
            let (stream, socket) = SocketHandle::attach(stream);
            let timeouts = Timeouts {
                connect: OPEN_LIMIT,
                keep_alive_interval: ANSWER_LIMIT,
                keep_alive_timeout: local.answer_limit() + MAX_ALLOWANCE,
            };
            let once = Arc::new(Once(Mutex::new(Some(stream))));
            let channel = transport::channel(once, &target.address, timeouts).await;
            let channel = channel.map_err(|error| Status::from_error(error.into()))?;
            let connection = Connection { channel, member, socket };
            let probed = connection.probe(local, OPEN_LIMIT).await?;
            Ok((connection, probed))
        };
        let opened = timeout(OPEN_LIMIT, opening).await.unwrap_or(Err(Failure::Silent(OPEN_LIMIT)));
        if let Err(Failure::Stranger(refusal)) = &opened {
            local.gossip.hear_refusal(&target.address, refusal);
        }
        opened
    }

    /// Asks the other end who it is. Replicas of every release answer this call, without their disks.
    pub(super) async fn probe(&self, local: &Local, limit: Duration) -> Result<Probed, Failure> {
        self.probe_with(Vec::new(), local, limit).await
    }

    /// Whether a probe that fills whole packets goes unanswered. The connection is of no use afterwards if so.
    pub(super) async fn drops_large_packets(&self, local: &Local, limit: Duration) -> bool {
        matches!(self.probe_with(vec![0; PADDING_BYTES], local, limit).await, Err(Failure::Silent(_)))
    }

    async fn probe_with(&self, padding: Vec<u8>, local: &Local, limit: Duration) -> Result<Probed, Failure> {
        let own = local.config.members.iter().find(|(id, _)| *id == local.config.replica);
        let newest_folder = local.known_folders.newest_of(self.member);
        let request = IntroduceRequest {
            cell: local.config.cell.clone(),
            cell_id: local.cell_id,
            replica: local.config.replica,
            new: false,
            probe: true,
            peer_address: own.map(|(_, member)| member.peer_address.clone()).unwrap_or_default(),
            padding: padding.into(),
            history: local.history(),
            to: self.member,
            newest_folder,
            seeks_itself: None,
        };
        let began = Instant::now();
        let answer = timeout(limit, PeerClient::new(self.channel.clone()).introduce(request)).await;
        let reply = answer.map_err(|_| Failure::Silent(limit))??.into_inner();
        if reply.replica != self.member && !planted::is(Bug::StrangerKept) {
            let message = format!("this is replica {}, not replica {}", reply.replica, self.member);
            return Err(Failure::Stranger(Status::failed_precondition(message)));
        }
        local.check_folder(reply.newest_folder)?;
        Ok(Probed { reply, round_trip: began.elapsed(), checked_folder: newest_folder })
    }

    /// Waits until the connection has broken.
    pub(super) async fn closed(&self) {
        self.socket.closed().await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.socket.close();
    }
}

/// Gives tonic one stream. A second connection of tonic's own could lead to another replica.
struct Once(Mutex<Option<Box<dyn Stream>>>);

impl Transport for Once {
    fn connect(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        std::future::ready(self.0.lock().take().ok_or_else(|| io::ErrorKind::NotConnected.into())).boxed()
    }

    fn listen(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        std::future::ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }
}
