//! Starting a replica: checks its settings, opens its folder, and builds its parts and its tasks.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bramah_machine::State;
use bramah_machine::internal::LAPSE_VERSION;
use bramah_machine::planted::{self, Bug};
use bramah_wire::limits::DEFAULT_PRIORITY;
use openraft::storage::RaftLogStorage;
use openraft::{Config, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use super::tasks::Tasks;
use super::{Cell, Inner};
use crate::caches::{CacheLinks, Relay};
use crate::clock::{CellTime, LastTime};
use crate::config::{CellConfig, Tuning, World};
use crate::consensus::ReplicaId;
use crate::election::Elections;
use crate::error::StartError;
use crate::events::Bounds;
use crate::membership::{Participation, REPLACE_AFTER, Reconfiguration, Versions, identify};
use crate::memory::Gauge;
use crate::peers::{Gossip, KnownFolders, Links, Local, MAX_ALLOWANCE, PeerAddresses, PeerNetwork, Target};
use crate::policy::{SEGMENT_SHARE, archive_hold_bytes};
use crate::raft::{CellRaft, Leadership, StateMachineAdapter, begin_log, follow_server_state, has_history};
use crate::repair;
use crate::replica::Replica;
use crate::requests::leases::Leases;
use crate::requests::{
    BatchScheduler, CacheGate, Forwarders, Intake, ProposedBatches, Proposer, ReadIndexes, WaitingRequests,
};
use crate::spans::SpanRecorder;
use crate::storage::data_folder::{DataFolder, Entrance, Owner, Repairs};
use crate::storage::disk;
use crate::storage::log::{Log, Needed};
use crate::storage::snapshots::SnapshotStore;
use crate::upkeep::{StateDigests, parse_addresses};
use crate::vitals::Vitals;

/// A start gives up if its folder is still damaged after this many repairs.
const MAX_REPAIRS: u32 = 3;

/// A small disk gets smaller segments, down to this size.
const LEAST_SEGMENT_BYTES: u64 = 1 << 20;

impl Cell {
    /// Starts a replica on the caller's runtime. That runtime should have a thread of its own, so that busy
    /// clients cannot delay a heartbeat. A damaged data folder is first repaired from the other members.
    ///
    /// # Errors
    /// When the settings, the data folder or the peer port can't be used. Each error says what to do.
    pub async fn start(config: CellConfig, world: World) -> Result<Cell, StartError> {
        Self::start_traced(config, world, SpanRecorder::default()).await
    }

    /// The same as [`Cell::start`], and records the spans of traced requests.
    ///
    /// # Errors
    /// As [`Cell::start`].
    pub async fn start_traced(
        config: CellConfig,
        world: World,
        spans: SpanRecorder,
    ) -> Result<Cell, StartError> {
        Self::start_gauged(config, world, spans, None).await
    }

    /// The box makes this crate compile the consensus engine. An async function is compiled anew in every crate that awaits
    /// it, with all that it calls, but one behind `dyn` only here.
    #[inline(never)]
    pub(crate) fn start_gauged(
        config: CellConfig,
        world: World,
        spans: SpanRecorder,
        gauge: Option<Gauge>,
    ) -> Pin<Box<dyn Future<Output = Result<Cell, StartError>> + Send>> {
        Box::pin(async move {
            config.check()?;
            let mut repairs = 0..MAX_REPAIRS;
            let mut leader = None;
            loop {
                let error = match start(config.clone(), world.clone(), spans.clone(), gauge.clone()).await {
                    Ok(cell) => return Ok(cell),
                    Err(error) => error,
                };
                match (&error, &gauge, leader.take()) {
                    (StartError::Snapshot(cause), Some(gauge), _)
                        if cause.kind() == io::ErrorKind::OutOfMemory =>
                    {
                        repair::wait_until_data_fits(&config, &world, gauge).await?;
                    }
                    (.., Some(leader)) => repair::give_up_data(&config, &world, error, leader).await?,
                    // The next start reads everything once more before any data is given up.
                    _ if repairs.next().is_some() => leader = repair::heal(&config, &world, error).await?,
                    _ => return Err(error),
                }
            }
        })
    }
}

async fn start(
    config: CellConfig,
    world: World,
    spans: SpanRecorder,
    gauge: Option<Gauge>,
) -> Result<Cell, StartError> {
    let (owner, entrance) = identify(&config, &world).await?;
    let cell_id = owner.cell_id;
    let mut opened = open(&config, &world, owner, entrance, gauge).await?;
    // This replica will ask the members in its settings whether the cell is new. They must be the members
    // with which the cell was to begin.
    if opened.folder.entrance() == Some(Entrance::Founding) && cell_id != config.cell_id() {
        opened.log.close().await;
        return Err(StartError::OtherFounders(config.data.display().to_string()));
    }
    // A replica that enters an existing cell has an empty log until the leader sends it entries.
    if matches!(opened.folder.entrance(), None | Some(Entrance::Founding)) {
        begin_log(&config, &mut opened.log).await?;
    }
    let experienced = has_history(&mut opened.log).await?;
    let listen_error = |error| StartError::Listen { address: config.peers_listen.clone(), error };
    let listener = world.transport.listen(&config.peers_listen).await.map_err(listen_error)?;
    let peer_address = listener.local_address().map_err(listen_error)?;
    let (cell, tasks) = build(config, world, cell_id, experienced, peer_address, opened, spans).await?;
    cell.inner.replica.publish_members();
    tasks.spawn(&cell.inner, listener);
    Ok(cell)
}

/// What the data folder contains.
struct Opened {
    folder: DataFolder,
    log: Log,
    snapshots: SnapshotStore,
    state_machine: StateMachineAdapter,
    found: BTreeMap<ReplicaId, Target>,
    repairs: Repairs,
}

/// Opens the data folder. This reads and checks whole files, so it runs where blocking is allowed.
async fn open(
    config: &CellConfig,
    world: &World,
    owner: Owner,
    entrance: Option<Entrance>,
    gauge: Option<Gauge>,
) -> Result<Opened, StartError> {
    let config = config.clone();
    let disk = Arc::clone(&world.disk);
    let open_all = move || {
        let mut folder = DataFolder::open_by(Arc::clone(&disk), &config.data, owner, entrance)?;
        folder.check_not_contradicted()?;
        let snapshots = folder.open_snapshots().map_err(StartError::Snapshot)?;
        let events = config.tuning.events_kept;
        let bytes = config.tuning.events_kept_bytes;
        let bounds = Bounds { events, bytes, ..Bounds::default() };
        let shared = Arc::clone(&disk);
        let version = config.tuning.newest_version;
        let load = || StateMachineAdapter::open_within(shared, snapshots.clone(), bounds, version, gauge);
        let needed = needed_at_start(&config.tuning, &snapshots);
        let mut options = config.tuning.log.clone();
        let share = disk.size_bytes(&config.data).map_or(u64::MAX, |size| size / SEGMENT_SHARE);
        options.segment_bytes = options.segment_bytes.min(share.max(LEAST_SEGMENT_BYTES));
        let (log, state_machine) = disk::both(&*disk, || folder.open_log_part(options, needed), load);
        // Decoding reports damage in many ways.
        let damage = || snapshots.newest()?.verify().err().map(io::Error::from);
        let explain = |error: io::Error| match error.kind() {
            io::ErrorKind::OutOfMemory => error,
            _ => damage().unwrap_or(error),
        };
        let state_machine = state_machine.map_err(|error| StartError::Snapshot(explain(error)));
        let found = parse_addresses(&folder.addresses());
        Ok((folder, log?, snapshots, state_machine, found, Repairs::of(&*disk, &config.data)))
    };
    let opened = disk::run(&world.disk, move || Ok(open_all())).await;
    let engine = |error: io::Error| StartError::Engine(error.to_string());
    let (folder, mut log, snapshots, state_machine, found, repairs) = opened.map_err(engine).flatten()?;
    let covered = snapshots.newest().and_then(|snapshot| snapshot.meta().last_log_id).map(|last| last.index);
    let purged = log.get_log_state().await.map_err(engine)?.last_purged_log_id.map(|last| last.index);
    let state_machine = match purged.filter(|_| purged > covered) {
        Some(purged) => Err(folder.lacks_snapshot(purged).into()),
        None => state_machine,
    };
    if state_machine.is_err() {
        // A repair needs the folder.
        log.close().await;
    }
    let mut opened = Opened { folder, log, snapshots, state_machine: state_machine?, found, repairs };
    if let Some(last) = opened.snapshots.newest().and_then(|snapshot| snapshot.meta().last_log_id) {
        opened.log.continue_after_snapshot(last).await.map_err(engine)?;
    }
    Ok(opened)
}

/// The part of the log that a start reads, which is at least what may wait for the archive. The rest was only kept for
/// members that are far behind, and checking it would take as long as loading the snapshot. Blocks.
fn needed_at_start(tuning: &Tuning, snapshots: &SnapshotStore) -> Option<Needed> {
    let snapshot_index = snapshots.newest()?.meta().last_log_id?.index;
    // Segments are not quite full.
    let held = archive_hold_bytes(snapshots.free_bytes().ok()?) / 8 * 9;
    Some(Needed { snapshot_index, bytes: tuning.log_keep_bytes.max(held) })
}

/// How this replica still has to enter its cell; `None` if it takes part in everything.
fn entrance_of(folder: &DataFolder, log: &Log) -> Option<Entrance> {
    let forgets = |entrance: &Entrance| *entrance == Entrance::Replacing && planted::is(Bug::AmnesiacVoter);
    // Release 0.1.2 removed the marker before the log had the entry that admitted the folder.
    let is_unfinished = log.last_index() < folder.id() && !planted::is(Bug::PartialLogVotes);
    folder.entrance().or(is_unfinished.then_some(Entrance::Joining)).filter(|entrance| !forgets(entrance))
}

async fn build(
    config: CellConfig,
    world: World,
    cell_id: u64,
    experienced: bool,
    peer_address: SocketAddr,
    opened: Opened,
    spans: SpanRecorder,
) -> Result<(Cell, Tasks), StartError> {
    let Opened { folder, log, snapshots, mut state_machine, found, repairs } = opened;
    let entrance = entrance_of(&folder, &log);
    let machine = state_machine.machine();
    let inherited_index = log.last_index();
    if config.tuning.newest_version < LAPSE_VERSION && machine.read(State::delays_all_locks) {
        tracing::warn!(
            "--hold-version keeps this restored cell from delaying its locks; stop the old holders yourself"
        );
    }
    if spans.is_on() {
        log.entry_syncs().turn_on();
        machine.applications().turn_on();
    }
    let addresses = PeerAddresses::new(&config.members, &config.join);
    if entrance.is_some() {
        // The settings of a replica that replaces itself may name no member.
        addresses.add_seeds(found.values().map(|target| target.address.clone()).collect());
    }
    let reach = world.clone();
    let known = addresses.clone();
    let id = config.replica;
    log.use_copies(Box::new(move |entry| {
        Box::pin(repair::find_copy(reach.clone(), known.others(id), cell_id, entry))
    }));
    let local = Local {
        config: config.clone(),
        world: world.clone(),
        cell_id,
        found: watch::Sender::new(found),
        machine: Arc::clone(&machine),
        inherited_index,
        gossip: Gossip::default(),
        folder: Mutex::new(folder.entrance().or(entrance).is_none().then(|| folder.id())),
        known_folders: KnownFolders::new(Arc::clone(&machine)),
        is_superseded: watch::Sender::default(),
        leader_priority: DEFAULT_PRIORITY.into(),
        link_changes: Notify::new(),
    };
    let network = PeerNetwork {
        cell_id,
        replica: config.replica,
        links: Arc::new(Links::new(local)),
        resigned: Arc::default(),
        confirmations: Arc::default(),
        snapshots,
        addresses,
        log: log.clone(),
    };
    let settings = raft_config(&config)?;
    let raft_log = state_machine.attach(&log);
    let raft = Raft::new(config.replica, Arc::new(settings), network.clone(), raft_log, state_machine).await;
    *machine.gauge.lock() = None;
    if machine.is_too_large.load(Ordering::Relaxed) {
        log.close().await;
        return Err(StartError::Snapshot(io::ErrorKind::OutOfMemory.into()));
    }
    let raft: CellRaft = raft.map_err(|error| StartError::Engine(error.to_string()))?;
    if let Err(error) = network.links.local.known_folders.learn_unapplied(log.clone()).await {
        let _ = raft.shutdown().await;
        log.close().await;
        return Err(StartError::Engine(error.to_string()));
    }
    let (intake, submitted, barriers_asked) = Intake::new(&config.tuning);
    let (publish, leadership) = watch::channel(Leadership { role: "follower", ..Leadership::default() });
    let vitals = Vitals::new(raft.clone(), network.clone(), config.tuning.clone());
    let replica = Arc::new(Replica {
        time: Arc::new(Mutex::new(CellTime::new(world.clock.clone()))),
        elections: Arc::new(Elections::new(Arc::new(vitals))),
        server_states: follow_server_state(raft.server_metrics()),
        config,
        world,
        raft,
        machine,
        log,
        intake,
        leadership,
        network,
        members: watch::Sender::default(),
        outage: watch::Sender::default(),
        pulse: LastTime::default(),
        stop: watch::Sender::new(false),
        ended_because: OnceLock::new(),
        folder,
        repairs: Mutex::new(repairs),
        folder_trouble: Mutex::default(),
        replace_after: Mutex::new(REPLACE_AFTER),
        outlook: Mutex::default(),
        ticks: crate::clock::ticks::Ticks::begin(),
    });
    let (caches, incoming, outgoing) = CacheLinks::new(replica.id());
    let cell = services(&replica, Participation::new(entrance, experienced), peer_address, caches);
    let caches = || Arc::clone(&cell.caches);
    let (return_to, returned) = mpsc::unbounded_channel();
    let forwarders = Forwarders::new(replica.network.clone(), return_to, spans.clone());
    let tasks = Tasks {
        proposer: Proposer {
            raft: replica.raft.clone(),
            log: replica.log.clone(),
            machine: Arc::clone(&replica.machine),
            time: Arc::clone(&replica.time),
            submitted,
            leadership: replica.leadership.clone(),
            forwarders: forwarders.clone(),
            returned,
            addresses: replica.network.addresses.clone(),
            spans,
            confirmations: Arc::clone(&replica.network.confirmations),
            links: Arc::clone(&replica.network.links),
            scheduler: BatchScheduler::new(replica.config.tuning.batches_in_flight),
            waiting: WaitingRequests::default(),
            gate: CacheGate::new(
                replica.id(),
                Arc::clone(&replica.machine),
                replica.intake.clone(),
                caches(),
                incoming,
            ),
            proposed: ProposedBatches::default(),
            timeline: rand::random_range(1..=u64::MAX),
            pause_until: Instant::now(),
            version_attempted: cell.reconfiguration.versions().attempted(),
            stop: replica.stop.subscribe(),
        },
        read_indexes: ReadIndexes {
            raft: replica.raft.clone(),
            machine: Arc::clone(&replica.machine),
            leadership: replica.leadership.clone(),
            forwarders,
            network: replica.network.clone(),
            leases: Arc::clone(&cell.leases),
        },
        relay: Relay {
            links: caches(),
            outgoing,
            network: replica.network.clone(),
            leadership: replica.leadership.clone(),
        },
        barriers_asked,
        leadership: publish,
        entrance,
    };
    Ok((Cell { inner: Arc::new(cell) }, tasks))
}

/// The services that are built on a replica.
fn services(
    replica: &Arc<Replica>,
    participation: Participation,
    peer_address: SocketAddr,
    caches: Arc<CacheLinks>,
) -> Inner {
    let Replica { config, world, machine, network, elections, .. } = &**replica;
    let newest_version = config.tuning.newest_version;
    let versions = Versions::new(&config.cell, network.clone(), Arc::clone(machine), newest_version);
    let reconfiguration = Reconfiguration::new(
        Arc::clone(elections),
        Arc::clone(machine),
        network.addresses.clone(),
        versions,
        config.replica,
    );
    Inner {
        replica: Arc::clone(replica),
        leases: Arc::new(Leases::default()),
        confirmations: Arc::default(),
        participation: Arc::new(participation),
        reconfiguration: Arc::new(reconfiguration),
        digests: Arc::new(StateDigests::new(Arc::clone(machine), Arc::clone(&world.disk))),
        reports: Arc::default(),
        check_renewals: Arc::default(),
        caches,
        peer_address,
        handed_over: AtomicBool::new(false),
    }
}

/// The settings of openraft.
fn raft_config(config: &CellConfig) -> Result<Config, StartError> {
    let ms = |duration: Duration| duration.as_millis() as u64;
    let tuning = &config.tuning;
    // The policy decides when to send a heartbeat and when to elect. To openraft, the heartbeat interval is then only
    // the timeout of a call, and the election timeouts are those of votes and read indexes. All outlast any link.
    let call_limit = tuning.election_max + MAX_ALLOWANCE;
    let vote_limit = call_limit * 5 / 4 + tuning.heartbeat;
    Config {
        cluster_name: config.cell.clone(),
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: ms(call_limit),
        // A member that has just acknowledged entries needs no heartbeat.
        heartbeat_min_interval: Some(ms(tuning.heartbeat * 3 / 4)),
        election_timeout_min: ms(vote_limit),
        election_timeout_max: ms(vote_limit) + 1,
        max_payload_entries: 64,
        // Each commit takes a place, and a full channel delays appends and votes. A throttled follower needs many.
        state_machine_channel_size: Some(1 << 17),
        // The policy decides when to write a snapshot and to purge the log. It counts bytes,
        // and openraft could only count entries.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX,
        // A leader that restarts would campaign at once, without a pre-vote, and depose its successor.
        enable_leader_restore: Some(false),
        // A member that lost entries which it had acknowledged gets them again at once. Until then one
        // replica less has them.
        allow_log_reversion: Some(true),
        ..Config::default()
    }
    .validate()
    .map_err(|error| StartError::Config(error.to_string()))
}
