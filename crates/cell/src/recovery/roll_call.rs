//! Decides which of the members that start with empty folders restores a backup, so that there is one cell.
//!
//! A member restores only if all others say that they have no data. Silence is not enough: a silent member may hold
//! the cell.

use std::sync::Arc;

use bramah_machine::HISTORY_VERSION;
use bramah_wire::transport::{self, Transport};
use bramah_wire::v1::peer_restore_client::PeerRestoreClient;
use bramah_wire::v1::peer_restore_server::{PeerRestore, PeerRestoreServer};
use bramah_wire::v1::{IntroduceReply, IntroduceRequest};
use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use crate::clock::retries::{Backoff, Reminder};
use crate::config::CellConfig;
use crate::consensus::ReplicaId;
use crate::error::StartError;
use crate::peers::{UNLINKED_LIMIT, introduce, unlinked};

/// What a replica with an empty folder does in a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestorePart {
    /// It has the lowest number, and no member has data. It restores the backup.
    Restore,
    /// Another member leads the cell, and this one is repaired from it.
    Replace,
}

/// What a member has answered.
enum Member {
    Waits(BackupsEnd),
    HasCell,
    Unknown(String),
}

/// Reports on the peer port that this replica has no data, until its role in the restore is decided. This may
/// wait indefinitely; the log says which members it is waiting for.
///
/// # Errors
/// If the peer port cannot be opened.
pub async fn roll_call(
    config: &CellConfig,
    transport: &Arc<dyn Transport>,
) -> Result<RestorePart, StartError> {
    roll_call_with_backups(config, transport, BackupsEnd::default()).await.map(|called| called.part)
}

/// The latest moment that some backups can restore. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::exhaustive_structs, reason = "internal")]
pub struct BackupsEnd {
    /// This comes first, because a later history may have lower entries.
    pub time_ms: u64,
    /// The log entry. The names of the files have only whole seconds.
    pub entry: u64,
}

/// The result of a roll call.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RollCall {
    /// What this replica does.
    pub part: RestorePart,
    /// If it restores: the latest moment in the backups of each other member. Without a shared place, only the last leader has
    /// the end of the history.
    pub ends: Vec<(ReplicaId, BackupsEnd)>,
}

/// A [`roll_call`] in which the members also tell each other how far their backups reach.
///
/// # Errors
/// If the peer port cannot be opened.
pub async fn roll_call_with_backups(
    config: &CellConfig,
    transport: &Arc<dyn Transport>,
    end: BackupsEnd,
) -> Result<RollCall, StartError> {
    let failed = |error| StartError::Listen { address: config.peers_listen.clone(), error };
    let listener = transport.listen(&config.peers_listen).await.map_err(failed)?;
    let incoming = transport::incoming(listener, config.tuning.max_peer_connections);
    let service = PeerRestoreServer::new(Waiting { cell: config.cell.clone(), replica: config.replica, end });
    let (decided, is_decided) = oneshot::channel::<()>();
    let serving = tonic::transport::Server::builder().add_service(service);
    let mut serving =
        Box::pin(serving.serve_with_incoming_shutdown(incoming, async { drop(is_decided.await) }));
    let part = tokio::select! {
        part = decide(config, transport) => part,
        ended = &mut serving => return Err(StartError::Engine(format!("the peer port has failed: {ended:?}"))),
    };
    // An open connection would go on answering that this replica waits.
    drop(decided);
    let _ = timeout(UNLINKED_LIMIT, serving).await;
    Ok(part)
}

async fn decide(config: &CellConfig, transport: &Arc<dyn Transport>) -> RollCall {
    let others: Vec<_> = config.members.iter().filter(|(id, _)| *id != config.replica).collect();
    let mut backoff = Backoff::default();
    let mut reminder = Reminder::default();
    loop {
        let asked = others.iter().map(|(id, member)| ask(config, transport, *id, &member.peer_address));
        let mut ends = Vec::new();
        let mut missing = Vec::new();
        for ((id, _), answer) in others.iter().zip(join_all(asked).await) {
            match answer {
                Member::HasCell => return RollCall { part: RestorePart::Replace, ends },
                Member::Waits(end) => ends.push((*id, end)),
                Member::Unknown(why) => missing.push(format!("replica {id}: {why}")),
            }
        }
        let first = config.first_member();
        if missing.is_empty() && config.replica == first {
            return RollCall { part: RestorePart::Restore, ends };
        }
        if reminder.is_due() {
            let missing = missing.join("; ");
            tracing::warn!(
                missing,
                "waiting until all members run with empty folders, and replica {first} has restored the \
                 backup"
            );
        }
        backoff.wait().await;
    }
}

async fn ask(config: &CellConfig, transport: &Arc<dyn Transport>, id: ReplicaId, address: &str) -> Member {
    let request =
        IntroduceRequest { cell: config.cell.clone(), replica: config.replica, ..Default::default() };
    let waits = async {
        let mut client = PeerRestoreClient::new(unlinked(transport, address, UNLINKED_LIMIT)?);
        client.waits(request.clone()).await.map(Response::into_inner)
    };
    let unknown = |status: Status| Member::Unknown(status.message().to_owned());
    match timeout(UNLINKED_LIMIT, waits).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")))
    {
        Ok(reply) if reply.replica == id => {
            Member::Waits(BackupsEnd { time_ms: reply.backups_until_ms, entry: reply.backups_until_entry })
        }
        Ok(reply) => Member::Unknown(format!("{address} is replica {}", reply.replica)),
        Err(status) if status.code() == Code::Unimplemented => {
            match introduce(transport, address, request, UNLINKED_LIMIT).await {
                Ok(reply) if reply.new || reply.knows_nothing => {
                    Member::Unknown("it has no data, but is not waiting for a restore".to_owned())
                }
                // Older programs do not say whether they lead.
                Ok(reply) if reply.leads || reply.newest_version < HISTORY_VERSION => Member::HasCell,
                // Without a leader nobody could repair this replica, and the folder may just have been forgotten.
                Ok(_) => Member::Unknown("it has data: move its folder away to restore".to_owned()),
                Err(status) => unknown(status),
            }
        }
        Err(status) => unknown(status),
    }
}

struct Waiting {
    cell: String,
    replica: ReplicaId,
    end: BackupsEnd,
}

#[tonic::async_trait]
impl PeerRestore for Waiting {
    async fn waits(&self, request: Request<IntroduceRequest>) -> Result<Response<IntroduceReply>, Status> {
        match request.get_ref().cell == self.cell {
            true => Ok(Response::new(IntroduceReply {
                replica: self.replica,
                backups_until_ms: self.end.time_ms,
                backups_until_entry: self.end.entry,
                ..IntroduceReply::default()
            })),
            false => {
                Err(Status::failed_precondition(format!("this replica belongs to the cell {}", self.cell)))
            }
        }
    }
}
