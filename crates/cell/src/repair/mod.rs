//! What a replica does when it cannot start from its data folder (guarantees G-4, G-16).
//!
//! It takes no part in consensus meanwhile, but it gives what it has left to others in the same position. A damaged replica
//! first tries to [rebuild] its log from theirs, as in "Protocol-Aware Recovery for Consensus-Based Storage" (Alagappan and
//! others, 2018). If that is impossible and the others have a leader, it sets its files aside and enters the cell again like
//! a replica that has lost its folder.

mod source;
mod helpers;
mod rebuild;
mod excuse;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::transport;
use bramah_wire::v1::IntroduceReply;
use bramah_wire::v1::introduce_reply::Standing;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use self::excuse::Excuse;
use self::helpers::Helpers;
pub(crate) use self::helpers::{find_applied, find_copy};
pub(crate) use self::rebuild::Remains;
use self::source::Question;
pub(crate) use self::source::Source;
use crate::clock::retries::Reminder;
use crate::config::{CellConfig, World};
use crate::error::StartError;
use crate::memory::{Gauge, Memory};
use crate::peers::UNLINKED_LIMIT;
use crate::storage::data_folder::{DataFolder, Entrance, FolderError, Owner, Repairs};
use crate::storage::disk;
use crate::storage::log::LogError;
use crate::storage::snapshots::SnapshotError;
use crate::upkeep::parse_addresses;

/// How long a damaged replica waits for members that can help. A supervisor then starts it again.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a replica that is too small waits before it asks or loads again. Its allocator returns memory meanwhile.
const MEMORY_PAUSE: Duration = Duration::from_secs(2);

/// How a damaged folder can be used again.
enum Cure {
    /// The disk has only failed for a while.
    ReadAgain,
    Rebuilt,
    /// This leader can replace the replica.
    Replace(Box<IntroduceReply>),
}

/// Repairs the folder, if this error of a start is damage. Otherwise, or if nobody can help, it returns the error. If only
/// [`give_up_data`] is left, it returns the leader for that.
pub(crate) async fn heal(
    config: &CellConfig,
    world: &World,
    error: StartError,
) -> Result<Option<Box<IntroduceReply>>, StartError> {
    let Some(finding) = finding(&error) else { return Err(error) };
    tracing::error!("{finding}; repairing the data folder from the other members");
    let cure = match &error {
        StartError::Folder(_) => {
            find_cure(config, world, None, &Helpers::new(config, world, Vec::new())).await
        }
        _ => {
            let (_folder, remains, helpers) = salvage(config, world).await?;
            let cure = find_cure(config, world, Some(&remains), &helpers);
            while_serving(config, world, &remains, "it is repairing its data folder", cure).await?
        }
    };
    match cure.ok_or(error)? {
        Cure::ReadAgain => tracing::warn!("the data folder can be read again, and needs no repair"),
        Cure::Rebuilt => {
            count(config, world, format!("{finding}; it was rebuilt from intact copies")).await?
        }
        Cure::Replace(leader) => return Ok(Some(leader)),
    }
    Ok(None)
}

/// Sets the files aside if this error of a start is damage, so that the replica enters the cell of this leader again.
pub(crate) async fn give_up_data(
    config: &CellConfig,
    world: &World,
    error: StartError,
    leader: Box<IntroduceReply>,
) -> Result<(), StartError> {
    let Some(finding) = finding(&error) else { return Err(error) };
    let entrance = match leader.standing() {
        Standing::Removed => return Err(StartError::RemovedReplica { replica: config.replica }),
        Standing::Learner => Entrance::Joining,
        _ => Entrance::Replacing,
    };
    let owner = Owner { cell: config.cell.clone(), cell_id: leader.cell_id, replica: config.replica };
    let shared = Arc::clone(&world.disk);
    let path = config.data.clone();
    let set_aside = move || Ok(DataFolder::set_aside(&*shared, &path, &owner, entrance));
    let old = match disk::run(&world.disk, set_aside).await.map_err(engine)?? {
        Some(aside) => format!("you may delete the old files in {aside}"),
        None => "had no room to keep the old files".to_owned(),
    };
    count(config, world, format!("{finding}; the replica has replaced its data, and {old}")).await
}

async fn count(config: &CellConfig, world: &World, repair: String) -> Result<(), StartError> {
    let shared = Arc::clone(&world.disk);
    let path = config.data.clone();
    let now_ms = world.clock.now_ms();
    let add = move || Ok(Repairs::of(&*shared, &path).add(&*shared, &path, now_ms, repair));
    disk::run(&world.disk, add).await.map(drop).map_err(engine)
}

async fn has_identity(config: &CellConfig, world: &World) -> bool {
    let shared = Arc::clone(&world.disk);
    let path = config.data.clone();
    matches!(disk::run(&world.disk, move || Ok(DataFolder::owner_of(&*shared, &path))).await, Ok(Ok(Some(_))))
}

/// What is damaged, if anything is.
fn finding(error: &StartError) -> Option<String> {
    match error {
        StartError::Log(error @ LogError::Damaged { .. }) => Some(error.finding()),
        StartError::Folder(FolderError::Damaged { path, what }) => {
            Some(format!("{} is damaged: {what}", path.display()))
        }
        StartError::Snapshot(error) => match error.get_ref()?.downcast_ref()? {
            error @ SnapshotError::Damaged { .. } => Some(error.finding()),
            _ => None,
        },
        _ => None,
    }
}

async fn find_cure(
    config: &CellConfig,
    world: &World,
    remains: Option<&Remains>,
    helpers: &Helpers<'_>,
) -> Option<Cure> {
    let cell_id = remains.map_or(0, |remains| remains.source.cell_id);
    let mut waited = Duration::ZERO;
    let mut led_since = None;
    let mut reminder = Reminder::default();
    loop {
        let obstacle = match remains {
            Some(remains) => match remains.rebuild(world, &helpers.survey(cell_id).await).await {
                Ok(()) => return Some(Cure::Rebuilt),
                Err(obstacle) => obstacle,
            },
            None if has_identity(config, world).await => return Some(Cure::ReadAgain),
            None => rebuild::Obstacle::Forgotten,
        };
        // A long transfer does not count as waiting.
        let asked = Instant::now();
        let leader = helpers.leader(cell_id).await;
        led_since = leader.as_ref().map(|_| led_since.unwrap_or(asked));
        // A leader whose majority needed this replica gives up within that time.
        if led_since.is_some_and(|since| asked - since > 2 * config.tuning.election_max + PAUSE) {
            return leader.map(|leader| Cure::Replace(Box::new(leader)));
        }
        if helpers.is_empty() || waited >= PATIENCE {
            tracing::error!("this replica cannot be repaired: {obstacle}");
            return None;
        }
        if reminder.is_due() {
            tracing::warn!("this replica cannot be repaired yet: {obstacle}");
        }
        sleep(PAUSE).await;
        waited += asked.elapsed();
    }
}

/// Waits until the memory limit was raised, or until the cell's data fits and its snapshot is in the folder. The log says
/// what it waits for.
pub(crate) async fn wait_until_data_fits(
    config: &CellConfig,
    world: &World,
    gauge: &Gauge,
) -> Result<(), StartError> {
    let limit = gauge().hard_limit;
    let complain = || {
        tracing::error!(
            "this replica's data does not fit into its memory limit of {} MiB. It starts when you raise the limit, or when \
             the cell's data is below {} MiB",
            limit >> 20,
            Memory::capacity_within(limit) >> 20
        );
    };
    complain();
    let (_folder, remains, helpers) = salvage(config, world).await?;
    let wait = async {
        let mut reminder = Reminder::later();
        let mut fits_from = None;
        while gauge().hard_limit <= limit {
            let all = helpers.survey(remains.source.cell_id).await;
            let running = all.iter().filter_map(|helper| Some((helper, helper.holdings.state?)));
            let newest = running.max_by_key(|(_, (next_index, _))| *next_index);
            let fitting = newest.filter(|(_, (_, bytes))| *bytes <= Memory::capacity_within(limit));
            fits_from = fitting.map(|(_, (next_index, _))| fits_from.unwrap_or(next_index.saturating_sub(1)));
            if let Some(((helper, _), index)) = fitting.zip(fits_from) {
                let copied = match helper.holdings.snapshot.clone().filter(|it| it.index() >= Some(index)) {
                    Some(offer) => helper
                        .copy_snapshot(offer, &world.disk, &remains.source.snapshots)
                        .await
                        .map(|()| true),
                    None => helper.ask(Question::WriteSnapshot(index)).await.map(|()| false),
                };
                match copied {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(error) => tracing::warn!(%error, "cannot copy the snapshot of another member"),
                }
            } else if reminder.is_due() {
                complain();
            }
            sleep(MEMORY_PAUSE).await;
        }
        sleep(MEMORY_PAUSE).await;
    };
    while_serving(config, world, &remains, "its data does not fit into its memory limit", wait).await
}

/// Locks the folder, and reads what is left in it.
async fn salvage<'a>(
    config: &'a CellConfig,
    world: &'a World,
) -> Result<(DataFolder, Remains, Helpers<'a>), StartError> {
    let shared = Arc::clone(&world.disk);
    let path = config.data.clone();
    let read = move || -> Result<_, StartError> {
        let owner = DataFolder::owner_of(&*shared, &path)?;
        let owner = owner.ok_or_else(|| StartError::NotBootstrapped(path.display().to_string()))?;
        let folder = DataFolder::open_by(Arc::clone(&shared), &path, owner, None)?;
        let found = parse_addresses(&folder.addresses()).into_values().map(|target| target.address).collect();
        Ok((Remains::of(&folder, shared).map_err(engine)?, folder, found))
    };
    let (remains, folder, found) = disk::run(&world.disk, move || Ok(read())).await.map_err(engine)??;
    Ok((folder, remains, Helpers::new(config, world, found)))
}

/// Offers the remains on the peer port until the work is done, and says `why` it takes no other calls.
async fn while_serving<R>(
    config: &CellConfig,
    world: &World,
    remains: &Remains,
    why: &'static str,
    work: impl Future<Output = R>,
) -> Result<R, StartError> {
    let failed = |error| StartError::Listen { address: config.peers_listen.clone(), error };
    let listener = world.transport.listen(&config.peers_listen).await.map_err(failed)?;
    let incoming = transport::incoming(listener, config.tuning.max_peer_connections);
    let (done, is_done) = oneshot::channel::<()>();
    let server = tonic::transport::Server::builder()
        .add_service(remains.source.clone().into_service())
        .add_service(Excuse(why));
    let mut serving = Box::pin(server.serve_with_incoming_shutdown(incoming, async { drop(is_done.await) }));
    let result = tokio::select! {
        biased;
        result = work => result,
        ended = &mut serving => return Err(StartError::Engine(format!("the peer port has failed: {ended:?}"))),
    };
    drop(done);
    let _ = timeout(UNLINKED_LIMIT, serving).await;
    Ok(result)
}

fn engine(error: io::Error) -> StartError {
    StartError::Engine(error.to_string())
}
