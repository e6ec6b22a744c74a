//! A cell on paused time, with simulated disks and a network in memory. Its tests may assert how long something takes.

mod wires;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_cell::disk::simulated::{NoFaults, SimulatedDisk, Tasks};
use bramah_cell::{Cell, CellConfig, Member, ReplicaId, WallClock, World};
use bramah_machine::Identity;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use self::wires::Plug;
pub(crate) use self::wires::{Path, Wires, socket_of};
use crate::trio::{increment, show_logs, small};

pub(crate) const MS: Duration = Duration::from_millis(1);

/// How long anything may take that a test waits for.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct Replica {
    pub(crate) id: ReplicaId,
    pub(crate) cell: Cell,
    pub(crate) plug: Arc<Plug>,
    /// How long a sync takes, in milliseconds.
    pub(crate) sync_ms: Arc<AtomicU64>,
    config: CellConfig,
    world: World,
    disk: SimulatedDisk,
}

pub(crate) fn member(id: ReplicaId) -> Member {
    Member { peer_address: format!("r{id}.test:7000"), client_address: format!("r{id}.test:8000") }
}

/// The settings of a replica of a cell that begins with `founders`. It joins if it is not among them.
pub(crate) fn config(id: ReplicaId, founders: u64) -> CellConfig {
    let founds = id <= founders;
    CellConfig {
        cell: "test".to_owned(),
        replica: id,
        data: PathBuf::from("/data"),
        members: (1..=founders).filter(|_| founds).map(|id| (id, member(id))).collect(),
        bootstrap: founds,
        replace: false,
        join: (1..=founders).filter(|_| !founds).map(|id| member(id).peer_address).collect(),
        peers_listen: socket_of(id),
        tuning: small(),
    }
}

/// Starts a replica on an empty disk whose syncs take `sync`.
pub(crate) fn start(wires: &Wires, config: CellConfig, sync: Duration) -> JoinHandle<Replica> {
    let id = config.replica;
    wires.dns().names.entry(member(id).peer_address).or_insert_with(|| vec![socket_of(id)]);
    let sync_ms = Arc::new(AtomicU64::new(sync.as_millis() as u64));
    let felt = Arc::clone(&sync_ms);
    let latency = move |_: &str| Duration::from_millis(felt.load(Ordering::Relaxed));
    let disk = SimulatedDisk::new(Arc::new(NoFaults), Arc::new(Tasks::new(Arc::new(latency))));
    let plug = wires.plug(id);
    let world = World {
        disk: disk.shared(),
        transport: Arc::clone(&plug) as _,
        clock: WallClock::from_fn(|| 1_700_000_000_000),
    };
    tokio::spawn(async move {
        let cell = Cell::start(config.clone(), world.clone()).await.expect("it starts");
        Replica { id, cell, plug, sync_ms, config, world, disk }
    })
}

impl Replica {
    /// Ends the process: its connections break, and its port refuses new ones.
    pub(crate) async fn kill(&self) {
        self.plug.cut.send_replace(true);
        self.cell.kill().await;
    }

    /// Kills the process before it can tidy up its log, and starts it again.
    pub(crate) async fn restart(self, wires: &Wires) -> Replica {
        let (disk, plug) = (self.disk.copy(), wires.plug(self.id));
        self.kill().await;
        let world = World { disk: disk.shared(), transport: Arc::clone(&plug) as _, ..self.world };
        let cell = Cell::start(self.config.clone(), world.clone()).await.expect("it starts again");
        Replica { cell, plug, world, disk, ..self }
    }

    /// Stops the replica, and starts it again on the same disk at another socket address.
    pub(crate) async fn move_to(self, wires: &Wires, peers_listen: String) -> Replica {
        let Replica { id, cell, plug, sync_ms, config, world, disk } = self;
        cell.stop().await;
        plug.cut.send_replace(true);
        drop(cell);
        // Its tasks let go of the data folder.
        sleep(MS * 100).await;
        let plug = wires.plug(id);
        let config = CellConfig { peers_listen, ..config };
        let world = World { transport: Arc::clone(&plug) as _, ..world };
        let cell = Cell::start(config.clone(), world.clone()).await.expect("it starts again");
        Replica { id, cell, plug, sync_ms, config, world, disk }
    }

    pub(crate) fn remove_file(&self, path: &str) {
        let _ = self.world.disk.remove(path.as_ref());
    }

    /// The leader that this replica names.
    pub(crate) fn leader(&self) -> Option<ReplicaId> {
        self.cell.leadership().borrow().leader.as_ref().map(|(id, _)| *id)
    }
}

pub(crate) struct PausedCell {
    pub(crate) wires: Wires,
    pub(crate) replicas: Vec<Replica>,
}

impl PausedCell {
    /// A new cell, with one replica for each of these sync times.
    pub(crate) async fn start(syncs: &[Duration]) -> PausedCell {
        Self::start_on(Wires::default(), syncs).await
    }

    pub(crate) async fn start_on(wires: Wires, syncs: &[Duration]) -> PausedCell {
        show_logs();
        let founders = syncs.len() as u64;
        let starting: Vec<_> =
            (1..).zip(syncs).map(|(id, sync)| start(&wires, config(id, founders), *sync)).collect();
        let mut cell = PausedCell { wires, replicas: Vec::new() };
        for replica in starting {
            cell.replicas.push(replica.await.expect("no panic"));
        }
        until("it is founded", || cell.replicas.iter().all(|r| r.cell.status().trouble.is_empty())).await;
        cell.leader().await;
        cell
    }

    /// Waits until all agree on a leader that runs, and returns its position in `replicas`.
    pub(crate) async fn leader(&self) -> usize {
        let leader = || {
            let seen: Vec<_> = self.replicas.iter().map(|r| r.cell.leadership().borrow().clone()).collect();
            let agreed = seen
                .windows(2)
                .all(|pair| (pair[0].term, &pair[0].leader) == (pair[1].term, &pair[1].leader));
            seen.iter().position(|now| now.here).filter(|_| agreed)
        };
        until("there is a leader", || leader().is_some()).await;
        leader().expect("there is one")
    }

    pub(crate) fn term(&self) -> u64 {
        self.replicas.iter().map(|r| r.cell.leadership().borrow().term).max().unwrap_or(0)
    }

    /// Kills the leader. Returns how long it takes until a write at another replica is done.
    pub(crate) async fn crash_the_leader(&mut self) -> Duration {
        let leader = self.replicas.remove(self.leader().await);
        let began = Instant::now();
        leader.kill().await;
        write(&self.replicas[0].cell).await;
        began.elapsed()
    }
}

pub(crate) async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !is_so() {
        assert!(Instant::now() < deadline, "not within {LIMIT:?}: {what}");
        sleep(MS).await;
    }
}

pub(crate) async fn write(cell: &Cell) {
    let written = cell.propose(&increment(Identity::Key(b"once".to_vec()), 1), Instant::now() + LIMIT).await;
    written.expect("a majority runs").expect("it is added");
}
