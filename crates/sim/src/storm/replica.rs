//! A simulated replica: the released server with a simulated disk, and what its operator does when it ends.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use bramah_cell::{Cell, LogOptions, Member, ReplicaId, Tuning, WallClock, World};
use bramah_machine::NEWEST_VERSION;
use bramah_server::internal::start_with_consul;
use bramah_server::{BackupSchedule, InPlace, ServerConfig};
use bramah_wire::limits::DEFAULT_PRIORITY;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::disk::HostDisk;
use super::plan::Plan;
use super::watch::Watch;
use crate::engine::{self, HostId, network};

/// The name of the cell in a storm that has only one.
pub(super) const ONLY_CELL: &str = "storm";

pub(super) const DATA_FOLDER: &str = "/data";

/// The ports of every replica.
pub(super) const CLIENTS_PORT: u16 = 7_501;
const PEERS_PORT: u16 = 7_502;
pub(super) const CONSUL_PORT: u16 = 8_500;

/// How often a process at its memory limit checks whether that has ended.
pub(super) const MEMORY_TICK_MS: u64 = 250;

/// What is known about the process of a replica from outside.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) cell: Option<Cell>,
    /// Why the process ended by itself.
    pub(super) ended: Option<String>,
    /// Stops the process, like SIGTERM.
    pub(super) stop: Option<oneshot::Sender<()>>,
    /// Whether it stopped because it was asked to.
    pub(super) stopped: bool,
}

/// How to start a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// With its existing folder.
    Again,
    /// With an empty folder, so that the others repair it (`--replace`).
    Replace,
    /// With an empty folder, as a learner (`--join`).
    Join,
}

/// The settings that the operator of a replica provides.
pub(super) struct StartSettings {
    /// The members that the cell started with.
    pub(super) initial_members: Vec<(ReplicaId, Member)>,
    /// The peers' addresses of possible members.
    pub(super) peers: Vec<String>,
    /// The file with the key that verifies tokens.
    pub(super) key_file: PathBuf,
    pub(super) backups: Option<BackupSchedule>,
    pub(super) serves_consul: bool,
}

/// A machine for a replica.
pub struct Replica {
    pub(super) host: HostId,
    pub(super) cell_name: &'static str,
    pub(super) number: ReplicaId,
    pub(super) disk: HostDisk,
    pub(super) slot: Arc<Mutex<Slot>>,
    pub(super) starts: u64,
    far_apart: bool,
    has_name: bool,
    /// Whether it has lost its data once, so that it gets the addresses of the present members.
    replaced: bool,
    /// If it lost its folder: the last entry of the cell at that time. It may only take full part when it has
    /// that entry again.
    pub(super) lost_at: Option<u64>,
    /// How often it has stopped because of damage.
    pub(super) stops_for_damage: u32,
    /// Whether it joins the cell, and is not one of its initial members.
    pub(super) joins: bool,
    /// Whether the settings of the others name it, although it joins. That is so after a restore.
    pub(super) is_listed: bool,
    /// Whether the cell has removed it permanently.
    pub(super) retired: bool,
    /// The newest version of the rules that its program supports, from its next start on.
    pub(super) newest_version: u32,
    /// Its leader priority, which a process that is starting reads when it is up.
    pub(super) priority: Arc<AtomicU8>,
    /// Until this is set, a third of the processes are at their memory limit.
    pub(super) has_free_memory: Arc<AtomicBool>,
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "replica {}", self.number)
    }
}

impl Replica {
    pub(super) fn new(host: HostId, number: ReplicaId, seed: u64, plan: &Plan) -> Self {
        Self {
            host,
            cell_name: ONLY_CELL,
            number,
            disk: HostDisk::new(seed),
            slot: Arc::default(),
            starts: 0,
            far_apart: plan.far_apart,
            has_name: plan.host_names,
            replaced: false,
            lost_at: None,
            stops_for_damage: 0,
            joins: false,
            is_listed: false,
            retired: false,
            newest_version: NEWEST_VERSION,
            priority: Arc::new(DEFAULT_PRIORITY.into()),
            has_free_memory: Arc::default(),
        }
    }

    /// The interface of the cell, if it is running.
    pub fn cell(&self) -> Option<Cell> {
        self.slot.lock().cell.clone()
    }

    /// Gives it an empty disk and the settings of its first start.
    pub(super) fn install_again(&mut self) {
        self.disk.wipe();
        (self.replaced, self.joins) = (false, false);
    }

    /// Whether it was asked to stop and still runs.
    pub(super) fn is_stopping(&self) -> bool {
        let slot = self.slot.lock();
        slot.cell.is_some() && slot.stop.is_none()
    }

    /// Its entry in the list of members.
    pub(super) fn member(&self) -> (ReplicaId, Member) {
        let at = |port| match self.has_name {
            true => network::name(self.host, port),
            false => network::address(self.host, port).to_string(),
        };
        (self.number, Member { peer_address: at(PEERS_PORT), client_address: at(CLIENTS_PORT) })
    }

    /// The process, from its start to its end.
    pub(super) fn main(
        &mut self,
        settings: StartSettings,
        mode: StartMode,
        transport: Arc<dyn bramah_wire::transport::Transport>,
        watch: Watch,
    ) -> impl Future<Output = ()> + Send + 'static {
        self.starts += 1;
        if mode != StartMode::Again {
            self.replaced = mode == StartMode::Replace;
            self.joins = true;
        }
        // The operator sets the option at each start until the new folder is in use, with the present
        // addresses.
        let mode = if self.replaced && !self.disk.holds_a_replica() { StartMode::Replace } else { mode };
        *self.slot.lock() = Slot::default();
        let clock = WallClock::from_fn(|| engine::system_clocks().wall_ns / 1_000_000);
        let disk = self.disk.clone();
        let backups = settings.backups.clone();
        let consul = settings.serves_consul.then(|| network::address(self.host, CONSUL_PORT).to_string());
        let config = self.config(settings, mode);
        let slot = Arc::clone(&self.slot);
        let number = self.number;
        let priority = Arc::clone(&self.priority);
        let has_free_memory = Arc::clone(&self.has_free_memory);
        async move {
            // Ample, but different in each process, so that the capacity changes with the faults.
            let memory_limit = (1 << 40) + (clock.now_ms() % 1_000) * 1_000;
            let world = World { disk: disk.begin(), transport, clock };
            let started = match consul {
                Some(listen) => start_with_consul(config, world, backups, listen).await,
                None => InPlace::start_with_backups(config, world, backups).await,
            };
            match started {
                Ok(replica) => {
                    replica.cell().set_leader_priority(priority.load(Ordering::Relaxed));
                    replica.cell().report_memory(memory_limit, 0);
                    if memory_limit.is_multiple_of(3) {
                        tokio::spawn(run_out_of_memory(
                            replica.cell().clone(),
                            memory_limit,
                            has_free_memory,
                        ));
                    }
                    serve(replica, &slot, number, watch).await;
                }
                Err(error) => slot.lock().ended = Some(error.to_string()),
            }
            slot.lock().cell = None;
        }
    }

    fn config(&self, settings: StartSettings, mode: StartMode) -> ServerConfig {
        let at = |port| network::address(self.host, port).to_string();
        ServerConfig {
            cell: self.cell_name.to_owned(),
            replica: self.number,
            data: PathBuf::from(DATA_FOLDER),
            clients_listen: at(CLIENTS_PORT),
            peers_listen: at(PEERS_PORT),
            members: if self.joins { Vec::new() } else { settings.initial_members },
            // As in a unit file: set at each start, even after the folder was lost.
            bootstrap: !self.joins,
            replace: mode == StartMode::Replace,
            join: if self.joins { settings.peers } else { Vec::new() },
            max_connections: 256,
            token_key_file: Some(settings.key_file),
            dns: None,
            tuning: Tuning { newest_version: self.newest_version, ..tuning(self.far_apart) },
        }
    }
}

/// Runs until the replica ends by itself, or is asked to stop.
async fn serve(replica: InPlace, slot: &Mutex<Slot>, number: ReplicaId, watch: Watch) {
    let cell = replica.cell().clone();
    let (stop, stopped) = oneshot::channel();
    {
        let mut slot = slot.lock();
        (slot.cell, slot.stop) = (Some(cell.clone()), Some(stop));
    }
    tokio::spawn(watch.follow(number, cell.clone()));
    tokio::select! {
        () = cell.failed() => slot.lock().ended = Some(cell.status().trouble),
        Ok(()) = stopped => {
            replica.stop().await;
            slot.lock().stopped = true;
        }
    }
}

/// Keeps a process at its memory limit, so that snapshots throttle it. Only the first seconds revoke views, because
/// backups have to succeed later.
async fn run_out_of_memory(cell: Cell, limit: u64, has_free_memory: Arc<AtomicBool>) {
    for tick in (0..).take_while(|_| !has_free_memory.load(Ordering::Relaxed)) {
        if tick < 20 {
            cell.report_memory(limit, limit);
        }
        tokio::time::sleep(Duration::from_millis(MEMORY_TICK_MS)).await;
    }
    cell.report_memory(limit, 0);
}

/// The default settings, or those that an operator uses for distant replicas, but with a small log, so that
/// new segments, snapshots and purges are frequent.
pub(super) fn tuning(far_apart: bool) -> Tuning {
    let ms = Duration::from_millis;
    let (heartbeat, election_min, election_max) =
        if far_apart { (ms(500), ms(1_500), ms(2_500)) } else { (ms(50), ms(150), ms(250)) };
    Tuning {
        heartbeat,
        election_min,
        election_max,
        slow_disk: ms(250),
        digest_interval: ms(1_000),
        snapshot_log_bytes: 48 << 10,
        log_keep_bytes: 16 << 10,
        log: LogOptions {
            segment_bytes: 32 << 10,
            cache_bytes: 16 << 10,
            read_bytes: 8 << 10,
            queue_bytes: 1 << 20,
            retry_interval: Duration::from_millis(500),
            ..LogOptions::default()
        },
        ..Tuning::default()
    }
}
