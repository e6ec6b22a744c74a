//! Finds out to which cell a replica belongs when it starts. The number of a new cell is computed from its
//! name and its first list of members. From then on each data folder keeps the number, so that addresses and
//! members may change. A replica that comes later asks a member for the number.

use std::sync::Arc;
use std::time::Duration;

use bramah_wire::v1::IntroduceRequest;
use bramah_wire::v1::introduce_reply::Standing;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::clock::retries::Backoff;
use crate::config::{CellConfig, World};
use crate::error::StartError;
use crate::peers::{self, UNLINKED_LIMIT, is_wrong_port};
use crate::storage::data_folder::{DataFolder, Entrance, Owner};
use crate::storage::disk;

/// How long a replica that joins, or is replaced, looks for a member of its cell.
const JOIN_LIMIT: Duration = Duration::from_secs(30);

/// How long the start of a founder waits for a member to say that the cell exists.
const FOUNDER_LIMIT: Duration = Duration::from_secs(1);

/// Returns to whom the data folder belongs or will belong, and how a replica with an empty one comes to take
/// part.
pub(crate) async fn identify(
    config: &CellConfig,
    world: &World,
) -> Result<(Owner, Option<Entrance>), StartError> {
    let owner = |cell_id| Owner { cell: config.cell.clone(), cell_id, replica: config.replica };
    if let Some(found) = stored(config, world).await? {
        if config.bootstrap && found.cell_id != config.cell_id() {
            tracing::warn!(
                "the data folder belongs to a cell that was not founded with these `members`, so `bootstrap` has no \
                 effect: the cell keeps its own members, which `bramah member` changes"
            );
        }
        let replaced = config.replace.then_some(Entrance::Replacing);
        return Ok((owner(found.cell_id), replaced));
    }
    if config.replace {
        // The number is not computed from the list of members. The list may have changed since the cell was
        // new, and the folder would keep a wrong number.
        return Ok((owner(learn(config, world, false).await?), Some(Entrance::Replacing)));
    }
    if !config.join.is_empty() {
        return Ok((owner(learn(config, world, true).await?), Some(Entrance::Joining)));
    }
    if !config.bootstrap {
        return Err(StartError::NotBootstrapped(config.data.display().to_string()));
    }
    // If the cell exists already, its number may differ from the one computed from the present list of
    // members.
    match existing_cell(config, world).await? {
        Some(cell_id) => Ok((owner(cell_id), Some(Entrance::Replacing))),
        None => Ok((owner(config.cell_id()), Some(Entrance::Founding))),
    }
}

/// The number of the cell, if another member says that the cell exists already. Members that don't answer now
/// are asked again before the cell is established.
async fn existing_cell(config: &CellConfig, world: &World) -> Result<Option<u64>, StartError> {
    let others = config.members.iter().filter(|(id, _)| *id != config.replica);
    let answers =
        join_all(others.map(|(_, member)| ask(config, world, &member.peer_address, FOUNDER_LIMIT))).await;
    let Some(reply) = answers.into_iter().flatten().find(|reply| !reply.new && !reply.knows_nothing) else {
        return Ok(None);
    };
    if reply.standing() == Standing::Removed {
        return Err(StartError::RemovedReplica { replica: config.replica });
    }
    tracing::warn!("the cell already exists: this replica joins it as a replica that lost its data");
    Ok(Some(reply.cell_id))
}

async fn stored(config: &CellConfig, world: &World) -> Result<Option<Owner>, StartError> {
    let shared = Arc::clone(&world.disk);
    let path = config.data.clone();
    let read = disk::run(&world.disk, move || Ok(DataFolder::owner_of(&*shared, &path)));
    let found = read.await.map_err(|error| StartError::Engine(error.to_string()))?;
    Ok(found?)
}

/// Asks the others which cell they belong to, until one says so.
///
/// # Errors
/// When the time is over; at once if none of the addresses is a port for peers.
async fn learn(config: &CellConfig, world: &World, joins: bool) -> Result<u64, StartError> {
    let others = config.members.iter().filter(|(id, _)| *id != config.replica);
    let addresses: Vec<&String> =
        others.map(|(_, member)| &member.peer_address).chain(&config.join).collect();
    let began = Instant::now();
    let mut backoff = Backoff::default();
    loop {
        let mut wrong = Vec::new();
        for address in &addresses {
            let reply = match ask(config, world, address, UNLINKED_LIMIT).await {
                Ok(reply) => reply,
                Err(status) => {
                    wrong.extend(is_wrong_port(&status).then(|| status.message().to_owned()));
                    continue;
                }
            };
            match reply.standing() {
                Standing::Removed => return Err(StartError::RemovedReplica { replica: config.replica }),
                Standing::Voter if joins => return Err(StartError::AlreadyVotes { replica: config.replica }),
                _ => return Ok(reply.cell_id),
            }
        }
        if !wrong.is_empty() && wrong.len() == addresses.len() {
            return Err(StartError::Config(wrong.join("; ")));
        }
        if began.elapsed() >= JOIN_LIMIT {
            let silent = addresses.iter().map(|address| address.as_str());
            let asked: Vec<&str> = silent.chain(wrong.iter().map(String::as_str)).collect();
            return Err(StartError::NobodyToJoin { asked: asked.join(", "), waited: JOIN_LIMIT });
        }
        backoff.wait().await;
    }
}

async fn ask(
    config: &CellConfig,
    world: &World,
    address: &str,
    limit: Duration,
) -> Result<bramah_wire::v1::IntroduceReply, tonic::Status> {
    let request = IntroduceRequest {
        cell: config.cell.clone(),
        replica: config.replica,
        ..IntroduceRequest::default()
    };
    peers::introduce(&world.transport, address, request, limit).await.inspect_err(|status| {
        tracing::info!(address, status = status.message(), "no cell member answered at this address");
    })
}
