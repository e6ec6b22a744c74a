//! The status of a replica and of its cell.

mod reply;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::transport::{Tcp, Transport, channel};
use bramah_wire::v1;
use serde::Serialize;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::builder::ClientBuilder;
use super::client::Client;
use super::traffic::Traffic;
use crate::error::{Error, with_causes};
use crate::session::events::Leader;
use crate::session::link::{self, TIMEOUTS};
use crate::session::security::is_refusal;
use crate::session::settings::check_deadline;
use crate::session::token::Token;

/// The status that a replica reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The cell name.
    pub cell: String,
    /// The cell ID, which was chosen when the cell was created.
    pub cell_id: u64,
    /// The version of the replica's binary.
    pub version: String,
    /// The cell version, according to the replica's state.
    pub cell_version: u32,
    /// The newest cell version that the binary supports.
    pub newest_version: u32,
    /// The replica number.
    pub replica: u64,
    /// `leader`, `follower`, `candidate` or `learner`.
    pub role: String,
    /// The leader, as far as the replica knows.
    pub leader: Option<Leader>,
    /// The index of the last log entry.
    pub last_log_index: u64,
    /// The index of the last committed log entry, as far as the replica knows.
    pub committed_index: u64,
    /// The index of the last log entry that the replica has applied.
    pub applied_index: u64,
    /// The index of the last log entry that the snapshot includes.
    pub snapshot_index: u64,
    /// The index of the last entry that was purged from the log.
    pub purged_index: u64,
    /// The revision of the state.
    pub revision: u64,
    /// The number of nodes in the state.
    pub nodes: u64,
    /// The number of sessions in the state.
    pub sessions: u64,
    /// The size of the log on disk.
    pub log_bytes: u64,
    /// The size of the snapshots on disk.
    pub snapshot_bytes: u64,
    /// The free disk space.
    pub disk_free_bytes: u64,
    /// The resident memory of the process.
    pub memory_bytes: u64,
    /// How long the replica has been running.
    pub uptime_ms: u64,
    /// The replicas of the cell.
    pub members: Vec<Member>,
    /// A description of the replica's problem, or empty if there is none.
    pub trouble: String,
    /// How many elections the replica has seen since it started.
    pub elections: u64,
    /// The XXH3-64 digest of the state, if it was requested.
    pub digest: Option<u64>,
    /// The applied index at which the digest was computed.
    pub digest_index: u64,
    /// The CPU time of the process.
    pub cpu_us: u64,
    /// The typical disk sync latency, or `None` if the replica's version does not measure it.
    pub sync_us: Option<u64>,
    /// Identifies the replica's process. It changes with each restart, and differs between copies of the
    /// replica that run at the same time. It is 0 if the replica's version does not report it.
    pub process: u64,
    /// Warnings about a working replica, such as that it listens in plain text.
    pub warnings: Vec<Warning>,
    /// The scheduled backups of the replica; `None` if there is no schedule, or the replica's version does not report
    /// this.
    pub scheduled_backups: Option<ScheduledBackups>,
    /// The replica's wall-clock time when it responded, in milliseconds since the Unix epoch; `None` if the
    /// replica's version does not report this.
    pub clock_ms: Option<u64>,
    /// The replica's election settings; `None` if the replica's version does not report them.
    pub election_times: Option<ElectionTimes>,
    /// Client request statistics since the replica started; `None` if the replica's version does not collect
    /// them.
    pub traffic: Option<Traffic>,
    /// The status of the etcd keyspace; `None` if the replica's version has none.
    pub keyspace: Option<KeyspaceStatus>,
    /// The random identity that the cell got when it was founded or restored; 0 before cell version 5.
    pub history: u64,
    /// The keys and sessions of Consul's API; `None` unless the cell has served it.
    pub consul: Option<ConsulStatus>,
    /// Warnings that leave the cell healthy, such as about its permissions.
    pub notices: Vec<Warning>,
    /// Its values of the settings that all replicas must share, with fingerprints for keys. Older replicas report none.
    pub settings: BTreeMap<String, String>,
    /// Whether any node has ACL names; `None` from an older replica.
    pub uses_acls: Option<bool>,
    /// Whether ACL files can include others.
    pub uses_groups: bool,
}

/// The keys and sessions of Consul's API on one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ConsulStatus {
    /// The number of keys.
    pub keys: u64,
    /// The number of sessions.
    pub sessions: u64,
    /// Their size, with the definitions of checks.
    pub bytes: u64,
}

/// The status of the etcd keyspace on one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct KeyspaceStatus {
    /// The revision of the latest change; 1 if there was none.
    pub revision: u64,
    /// The oldest revision that can be read; 0 if nothing was compacted.
    pub compacted: u64,
    /// The number of keys.
    pub keys: u64,
    /// The size of the keys, their history and the leases.
    pub bytes: u64,
    /// The part of that size that a compaction can free.
    pub history_bytes: u64,
    /// The maximum size of the keyspace.
    pub quota_bytes: u64,
    /// The number of leases.
    pub leases: u64,
    /// The number of etcd users.
    pub users: u64,
    /// The number of etcd roles.
    pub roles: u64,
    /// Whether etcd authentication is enabled.
    pub auth_enabled: bool,
    /// Whether an import is in progress.
    pub importing: bool,
}

/// A warning about a replica that is otherwise working.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Warning {
    /// `plain_text`, `certificate`, `backup`, `audit_log`, `other_cell`, `memory`, `quota`, `history`, `mirror` or
    /// `panic`; later versions may add others.
    pub about: String,
    /// The human-readable message.
    pub text: String,
}

/// What a replica knows about its scheduled backups. Only the leader makes them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ScheduledBackups {
    /// The name of the newest backup, or empty if the replica knows of none.
    pub newest: String,
    /// When it was made, in milliseconds since the Unix epoch.
    pub newest_ms: u64,
    /// Why the last attempt failed, or empty if it did not fail.
    pub failure: String,
    /// The backup interval in milliseconds. It is 0 if the replica's version reports neither this field nor
    /// those below.
    pub every_ms: u64,
    /// The age of the newest backup of the cell, in milliseconds. `None` means that the replica knows of
    /// none.
    pub age_ms: Option<u64>,
    /// The archive lag in milliseconds: the log archive contains all changes older than this. It is `None`
    /// before cell version 5.
    pub archive_lag_ms: Option<u64>,
}

/// A replica's election settings, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ElectionTimes {
    /// The interval between heartbeats while the replica is the leader.
    pub heartbeat_us: u64,
    /// The minimum election timeout: how long the replica waits for a heartbeat before it starts an election.
    pub election_min_us: u64,
    /// The maximum election timeout.
    pub election_max_us: u64,
}

/// A replica of a cell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Member {
    /// The replica number.
    pub replica: u64,
    /// The client address.
    pub client_address: String,
    /// The peer address.
    pub peer_address: String,
    /// Whether the replica votes. If not, it is a learner.
    pub voter: bool,
    /// Whether it is a learner that replaces a voter which stays dead.
    pub spare: bool,
}

impl From<v1::StatusReply> for ReplicaStatus {
    fn from(reply: v1::StatusReply) -> Self {
        let leader = reply.leader.filter(|leader| leader.replica != 0);
        Self {
            cell: reply.cell,
            cell_id: reply.cell_id,
            version: reply.version,
            cell_version: reply.cell_version.max(1),
            newest_version: reply.newest_version.max(1),
            replica: reply.replica,
            role: reply.role,
            leader: leader.map(|v1::Leader { replica, term, address }| Leader { replica, term, address }),
            last_log_index: reply.last_log_index,
            committed_index: reply.committed_index,
            applied_index: reply.applied_index,
            snapshot_index: reply.snapshot_index,
            purged_index: reply.purged_index,
            revision: reply.revision,
            nodes: reply.nodes,
            sessions: reply.sessions,
            log_bytes: reply.log_bytes,
            snapshot_bytes: reply.snapshot_bytes,
            disk_free_bytes: reply.disk_free_bytes,
            memory_bytes: reply.memory_bytes,
            uptime_ms: reply.uptime_ms,
            members: reply.members.into_iter().map(Member::from).collect(),
            trouble: reply.trouble,
            elections: reply.elections,
            digest: reply.digest,
            digest_index: reply.digest_index,
            cpu_us: reply.cpu_us,
            sync_us: reply.sync_us,
            process: reply.process,
            warnings: reply.warnings.into_iter().map(Warning::from).collect(),
            scheduled_backups: reply.scheduled_backups.map(ScheduledBackups::from),
            clock_ms: reply.clock_ms,
            election_times: reply.election_times.map(ElectionTimes::from),
            traffic: reply.traffic.map(Traffic::from),
            keyspace: reply.keyspace.map(KeyspaceStatus::from),
            history: reply.history,
            notices: reply.notices.into_iter().map(Warning::from).collect(),
            settings: reply.settings.into_iter().map(|it| (it.key, it.value)).collect(),
            uses_acls: reply.uses_acls,
            uses_groups: reply.uses_groups,
            consul: reply.consul.map(|it| ConsulStatus {
                keys: it.keys,
                sessions: it.sessions,
                bytes: it.bytes,
            }),
        }
    }
}

impl From<v1::KeyspaceStatus> for KeyspaceStatus {
    fn from(keyspace: v1::KeyspaceStatus) -> Self {
        Self {
            revision: keyspace.revision,
            compacted: keyspace.compacted,
            keys: keyspace.keys,
            bytes: keyspace.bytes,
            history_bytes: keyspace.history_bytes,
            quota_bytes: keyspace.quota_bytes,
            leases: keyspace.leases,
            users: keyspace.users,
            roles: keyspace.roles,
            auth_enabled: keyspace.auth_enabled,
            importing: keyspace.importing,
        }
    }
}

impl From<v1::Warning> for Warning {
    fn from(warning: v1::Warning) -> Self {
        let v1::Warning { about, text } = warning;
        Self { about, text }
    }
}

impl From<v1::ScheduledBackups> for ScheduledBackups {
    fn from(backups: v1::ScheduledBackups) -> Self {
        let v1::ScheduledBackups { newest, newest_ms, failure, every_ms, age_ms, archive_lag_ms } = backups;
        Self { newest, newest_ms, failure, every_ms, age_ms, archive_lag_ms }
    }
}

impl From<v1::ElectionTimes> for ElectionTimes {
    fn from(times: v1::ElectionTimes) -> Self {
        let v1::ElectionTimes { heartbeat_us, election_min_us, election_max_us } = times;
        Self { heartbeat_us, election_min_us, election_max_us }
    }
}

impl From<v1::Member> for Member {
    fn from(member: v1::Member) -> Self {
        let v1::Member { replica, client_address, peer_address, voter, spare } = member;
        Self { replica, client_address, peer_address, voter, spare }
    }
}

impl Client {
    /// Returns the status of the replica that the client is connected to.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the client is not connected; [`Error::DeadlineExceeded`] if no response
    /// arrived in time.
    pub async fn status(&self) -> Result<ReplicaStatus, Error> {
        let (address, channel) = {
            let view = self.shared.view.lock();
            (view.address.clone(), view.channel.clone())
        };
        let Some(channel) = channel else {
            let message = "the client is not connected now: give the address of a replica to ask".into();
            return Err(Error::Unavailable {
                message,
                may_have_been_done: false,
                retry_after: Duration::ZERO,
            });
        };
        let request = v1::StatusRequest { digest: false };
        let token = &self.shared.settings.token;
        let reply = async { ask(&address, channel, token, request).await };
        self.runtime().run(bounded(&address, self.deadline(), reply)).await
    }

    /// Returns the status of the replica at `address` (`host:port`), without opening a session. If `digest`
    /// is true, the status includes the state digest, which takes the replica some time to compute.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the client cannot connect; [`Error::DeadlineExceeded`] if no response
    /// arrived in time.
    pub async fn status_of(address: &str, digest: bool, deadline: Duration) -> Result<ReplicaStatus, Error> {
        Self::status_over(Arc::new(Tcp), address, digest, deadline).await
    }

    /// Like [`Client::status_of`], with connections made by `transport`.
    ///
    /// # Errors
    /// The errors of [`Client::status_of`].
    pub async fn status_over(
        transport: Arc<dyn Transport>,
        address: &str,
        digest: bool,
        deadline: Duration,
    ) -> Result<ReplicaStatus, Error> {
        Self::builder().transport(transport).deadline(deadline).status_of(address, digest).await
    }
}

impl ClientBuilder {
    /// Like [`Client::status_of`], with the deadline, token and transport of this builder.
    ///
    /// # Errors
    /// The errors of [`Client::status_of`]; [`Error::Unauthenticated`] and [`Error::PermissionDenied`] if the
    /// token is not sufficient. [`Error::Unauthenticated`] also means that a server responded, but its TLS
    /// settings do not match the client's.
    pub async fn status_of(&self, address: &str, digest: bool) -> Result<ReplicaStatus, Error> {
        check_deadline(self.deadline)?;
        let (address, transport) = self.way_to(address).await?;
        let reply = async {
            let channel =
                channel(transport, address, TIMEOUTS).await.map_err(|error| unreachable(address, &error))?;
            ask(address, channel, &self.token, v1::StatusRequest { digest }).await
        };
        bounded(address, self.deadline, reply).await
    }
}

async fn bounded<T>(
    address: &str,
    deadline: Duration,
    reply: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::time::timeout(deadline, reply).await.unwrap_or_else(|_| {
        let seconds = deadline.as_secs_f64();
        let message =
            format!("{address} did not report its status within {seconds} s: is it stopped or cut off?");
        Err(Error::DeadlineExceeded { message, may_have_been_done: false })
    })
}

async fn ask(
    address: &str,
    channel: Channel,
    token: &Token,
    request: v1::StatusRequest,
) -> Result<ReplicaStatus, Error> {
    let request = token.sign(request).await.map_err(|message| Error::InvalidArgument { message })?;
    let reply = link::client(channel).status(request).await;
    reply.map(|reply| reply.into_inner().into()).map_err(|status| failed(address, &status))
}

fn unreachable(address: &str, error: &(dyn std::error::Error + 'static)) -> Error {
    let text = with_causes(error);
    let message = format!("{address}: {text}");
    if is_refusal(error, &text) { Error::Unauthenticated { message } } else { unavailable(message) }
}

fn failed(address: &str, status: &Status) -> Error {
    let message = format!("{address}: {}", link::describe(status));
    match status.code() {
        _ if is_refusal(status, &with_causes(status)) => Error::Unauthenticated { message },
        Code::Unauthenticated => Error::Unauthenticated { message },
        Code::PermissionDenied => Error::PermissionDenied { message },
        Code::DeadlineExceeded => Error::DeadlineExceeded { message, may_have_been_done: false },
        _ => unavailable(message),
    }
}

fn unavailable(message: String) -> Error {
    Error::Unavailable { message, may_have_been_done: false, retry_after: Duration::ZERO }
}
