//! A storm with several cells, which have mirrors and mounts. It shares the machines and faults of any storm, and has
//! its own clients and checks. Replicas are numbered across the cells.

mod mirrored;
mod mirror_clients;
mod mount_clients;
mod switches;
mod outage;
mod regions;
mod moving;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bramah_cell::Cell;
use bramah_client::{Error, Route};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

pub(super) use self::mirrored::MirrorRecords;
use self::mount_clients::{COUNTERS, Caller, MOUNTED, Rounds, counter, directory};
pub(crate) use self::moving::LIVE_MOVE;
pub(crate) use self::regions::Incident;
pub(super) use self::regions::Regions;
use bramah_checkers::check::{self, digests, exactly_once};
use bramah_checkers::history::Outcome;

use self::switches::Switches;
use super::application::Application;
use super::timeline::Kind;
use super::{CONVERGENCE_LIMIT_MS, Fault, Plan, Replica, Report, Storm, report};
use crate::engine::HostId;

/// The fault that gives a storm several cells.
pub(crate) const DEAD_CELL: &str = "dead cell";

/// The first is the home of all mounts.
const CELLS: [&str; 3] = [EAST, WEST, NORTH];
const EAST: &str = "east";
const WEST: &str = "west";
const NORTH: &str = "north";

/// How long a mirror may take to catch up once both cells have leaders.
const CATCH_UP_MS: u64 = 20_000;

/// Guarantee M-4, and the time that a distant cell needs to commit the end of the wait and to apply it.
const RESTART_LIMIT_MS: u64 = 10_000 + 1_000;

impl Storm {
    /// Runs a storm with several cells from its beginning to its checks.
    pub(crate) fn run_cells(plan: Plan, faults: &[Box<dyn Fault>]) -> Report {
        let mut storm = Storm::begin(Plan { replicas: 3, applications: 0, ..plan }, &CELLS);
        storm.mirrors = vec![MirrorRecords::new(false, EAST, WEST), MirrorRecords::new(true, NORTH, WEST)];
        let addresses = CELLS.map(|cell| storm.addresses_of(cell));
        let (_, is_set_up) = storm.start_in(EAST, |application| set_up(application, addresses));
        storm.wait_for_clients(&[is_set_up], "the cells were not set up");
        let (_, is_set_up) = storm.start_in(NORTH, switches::set_up);
        storm.wait_for_clients(&[is_set_up], "the switched counter was not set up");
        let rounds = Arc::default();
        let switches = Arc::<Switches>::default();
        let mut clients = storm.start_cell_clients(&rounds);
        let east = storm.addresses_of(EAST);
        clients.push(
            storm.start_in(NORTH, |it| switches::switch_back_and_forth(it, east, Arc::clone(&switches))).1,
        );
        clients.extend(
            [EAST, NORTH].map(|cell| storm.start_in(cell, |it| switches::count(it, Arc::clone(&switches))).1),
        );
        storm.run_faults(faults, &[]);
        storm.heal();
        storm.timeline.note(None, Kind::Healed, "all brief faults are over");
        storm.wait_for_cells("after the last fault");
        storm.try_outage();
        storm.wait_for_cells("after the outage");
        for mirror in storm.mirrors.clone() {
            let (_, is_promoted) = storm.start_in(mirror.target, |it| mirror_clients::promote(it, mirror));
            storm.wait_for_clients(&[is_promoted], "a mirror was not promoted");
        }
        storm.stopping.store(true, Ordering::Relaxed);
        storm.wait_for_clients(&clients, "not all clients ended");
        let (_, has_read) = storm.start_in(EAST, read_counters);
        storm.wait_for_clients(&[has_read], "the counters were not read");
        storm.fired.insert("switches", switches.finished.load(Ordering::Relaxed));
        storm.check_cells(rounds.changes.load(Ordering::Relaxed))
    }

    fn start_cell_clients(&mut self, rounds: &Arc<Rounds>) -> Vec<Arc<AtomicBool>> {
        let mut clients = vec![
            self.start_in(EAST, mirror_clients::write_tree),
            self.start_in(NORTH, mirror_clients::write_keys),
            self.start_in(EAST, |it| mount_clients::move_mounts(it, Arc::clone(rounds))),
            self.start_in(EAST, |it| mount_clients::work(it, Arc::clone(rounds))),
            self.start_in(EAST, |it| mount_clients::work(it, Arc::clone(rounds))),
            // Only the first directory is always mounted in this cell.
            self.start_in(WEST, |it| mount_clients::work(it, Arc::default())),
        ];
        for mirror in self.mirrors.clone() {
            clients.push(self.start_in(mirror.target, |it| mirror_clients::add_and_read(it, mirror)));
        }
        clients.into_iter().map(|(_, has_ended)| has_ended).collect()
    }

    fn replicas_of(&self, cell: &str) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(move |replica| replica.cell_name == cell)
    }

    fn indexes_of(&self, cell: &str) -> Range<usize> {
        let first = self.replicas.iter().take_while(|replica| replica.cell_name != cell).count();
        first..first + self.replicas_of(cell).count()
    }

    fn newest_of(&self, cell: &str) -> Option<Cell> {
        self.replicas_of(cell).filter_map(Replica::cell).max_by_key(|it| it.status().applied_index)
    }

    fn addresses_of(&self, cell: &str) -> Vec<String> {
        self.replicas_of(cell).map(|replica| replica.member().1.client_address).collect()
    }

    /// Starts a client of a cell on a new machine. The flag is set when it has ended.
    fn start_in<W>(&mut self, cell: &str, main: impl FnOnce(Application) -> W) -> (HostId, Arc<AtomicBool>)
    where
        W: Future<Output = ()> + Send + 'static,
    {
        let number = self.applications.len() as u32;
        let host = self.engine.add_host(&format!("application {number}"));
        self.applications.push(host);
        let work = main(Application { addresses: self.addresses_of(cell), ..self.application(host, number) });
        let has_ended = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&has_ended);
        self.engine.start(host, async move {
            work.await;
            ends.store(true, Ordering::Relaxed);
        });
        (host, has_ended)
    }

    /// Runs until a condition holds, and reports `failure` if it does not in time.
    fn demand(&mut self, limit_ms: u64, failure: &str, holds: impl Fn(&Storm) -> bool) {
        let end = self.now_ms() + limit_ms;
        while !holds(self) {
            if self.now_ms() >= end {
                return self.watch.report(format!("{failure} (within {limit_ms} ms)"));
            }
            self.run_for(50);
        }
    }

    /// Demands that a cell which has just noted a restart of all its replicas ends its wait in time (guarantee M-4).
    fn demand_after_restart(
        &mut self,
        cell: &str,
        failure: &str,
        has_ended: fn(&bramah_machine::State) -> bool,
    ) {
        self.demand(RESTART_LIMIT_MS, failure, |storm| {
            storm.newest_of(cell).is_some_and(|it| it.read(has_ended))
        });
    }

    fn wait_for_clients(&mut self, flags: &[Arc<AtomicBool>], failure: &str) {
        self.demand(CONVERGENCE_LIMIT_MS, failure, |_| flags.iter().all(|it| it.load(Ordering::Relaxed)));
    }

    /// Waits until all replicas are healthy, and all mirrors have caught up.
    fn wait_for_cells(&mut self, when: &str) {
        let is_well = |replica: &Replica| {
            let status = replica.cell().filter(|_| !replica.is_stopping()).map(|cell| cell.status());
            status.is_some_and(|status| status.leadership.leader.is_some() && status.trouble.is_empty())
        };
        let failure = format!("the cells did not recover {when}");
        self.demand(CONVERGENCE_LIMIT_MS, &failure, |storm| storm.replicas.iter().all(is_well));
        self.expect_current(self.mirrors.clone(), CATCH_UP_MS, when);
    }

    /// Demands that all replicas of these mirrors get what their sources have now.
    fn expect_current(&mut self, mirrors: Vec<MirrorRecords>, limit_ms: u64, when: &str) {
        for mirror in mirrors {
            let (revision, _) = mirror.newest_step();
            let has_it = |replica: &Replica| {
                replica.cell().and_then(|cell| cell.read(|state| mirror.revision_in(state))) >= Some(revision)
            };
            let failure = format!("the mirror of {} did not reach revision {revision} {when}", mirror.source);
            self.demand(limit_ms, &failure, |storm| storm.replicas_of(mirror.target).all(has_it));
        }
    }

    /// Records each change of a mirror or its source. It runs after each step of the engine.
    pub(super) fn sample_mirrors(&self) {
        for mirror in &self.mirrors {
            for replica in self.replicas_of(mirror.source).chain(self.replicas_of(mirror.target)) {
                if let Some(cell) = replica.cell() {
                    cell.read(|state| {
                        mirror.sample(replica.cell_name, (replica.number, replica.starts), state)
                    });
                }
            }
        }
    }

    /// Whether the clients of the keyspace write to this replica's cell.
    pub(super) fn has_journal(&self, replica: &Replica) -> bool {
        self.cells.len() == 1 || replica.cell_name == NORTH
    }

    /// For each node in a mounted directory, the cells that have it, and its value if it is a counter.
    fn owners(&self) -> BTreeMap<String, (Vec<&'static str>, Option<i64>)> {
        let mut owners = BTreeMap::<_, (Vec<_>, _)>::new();
        for name in CELLS {
            let Some(state) = self.newest_of(name).map(|cell| cell.view()) else { continue };
            for (path, node) in state.nodes() {
                if path.as_str().strip_prefix(MOUNTED).is_some_and(|rest| rest.contains('/')) {
                    let (cells, value) = owners.entry(path.to_string()).or_default();
                    cells.push(name);
                    if let bramah_machine::Kind::Counter(count) = node.kind {
                        *value = Some(count);
                    }
                }
            }
        }
        owners
    }

    /// Checks and forgets the digests of a cell so far.
    fn take_digests(&mut self, cell: &str) -> check::Report {
        let is_of_cell = |it: &mut digests::Record| self.replicas[it.replica as usize - 1].cell_name == cell;
        digests::check(&self.digests.extract_if(.., is_of_cell).collect::<Vec<_>>())
    }

    fn check_cells(mut self, mount_changes: u64) -> Report {
        let history = self.recorder.history();
        let owners = self.owners();
        for (path, (cells, _)) in owners.iter().filter(|(_, (cells, _))| cells.len() > 1) {
            self.watch.report(format!("{path} exists in several cells: {cells:?}"));
        }
        let finals =
            owners.into_iter().filter_map(|(path, (_, value))| Some((path.into(), value?))).collect();
        let mut checks = vec![exactly_once::check(&history, &finals)];
        checks.extend(self.mirrors.iter().map(MirrorRecords::check));
        checks.extend(CELLS.map(|cell| self.take_digests(cell)));
        for check in checks.iter().filter(|check| check.checked == 0) {
            self.watch.report(format!("there was nothing to check for \"{}\"", check.what));
        }
        let steps = self.mirrors.iter().map(|mirror| mirror.newest_step().1).min().unwrap_or(0);
        self.fired.extend([("mount changes", mount_changes), ("mirrored transactions", steps)]);
        let (wrong, locks) = self.observations.check();
        let found = checks.into_iter().chain(locks).flat_map(|check| check.anomalies);
        let anomalies = self.watch.anomalies().into_iter().chain(wrong).chain(found).collect();
        report::of_history(&self, history, anomalies)
    }
}

/// Introduces the cells to each other, spreads a directory of counters over them, and creates the source of a mirror.
async fn set_up(application: Application, addresses: [Vec<String>; 3]) {
    let client = application.connect(Route::Any, &mut StdRng::seed_from_u64(application.seed)).await;
    let steps = async {
        for (name, addresses) in CELLS.into_iter().zip(&addresses).skip(1) {
            persist(|| client.add_cell(name, &addresses[..])).await?;
        }
        let path = directory(0);
        persist(|| client.mount(&path, CELLS)).await?;
        persist(|| client.mkdir_all(switches::SWITCHED)).await?;
        persist(|| client.mkdir_all(mirrored::SOURCE)).await
    };
    if let Err(error) = steps.await {
        application.watch.report(format!("the cells cannot be set up: {error}"));
    }
    for number in 0..COUNTERS {
        Caller::new(&application, &client, 0).add(&counter(0, number)).await;
    }
    client.close().await;
}

/// Reads every counter with a new map, so that the history ends with the final state.
async fn read_counters(application: Application) {
    let client = application.connect(Route::Any, &mut StdRng::seed_from_u64(application.seed)).await;
    let history = application.recorder.history();
    for path in history.by_key().into_keys() {
        let outcome = Caller::new(&application, &client, 0).read(path).await;
        if !matches!(outcome, Outcome::Answered(_)) {
            return application.watch.report(format!("{path} cannot be read at the end: {outcome:?}"));
        }
    }
}

/// Pauses between two calls. Returns whether the storm goes on.
async fn pause(application: &Application, random: &mut StdRng) -> bool {
    sleep(random.random_range(Duration::ZERO..=application.think)).await;
    !application.stopping.load(Ordering::Relaxed)
}

/// Repeats a call as an operator would, as long as a fault explains its error.
async fn persist<T, F: Future<Output = Result<T, Error>>>(call: impl Fn() -> F) -> Result<T, Error> {
    loop {
        match call().await {
            Err(error) if is_transient(&error) => {}
            result => return result,
        }
        sleep(Duration::from_millis(200)).await;
    }
}

fn is_transient(error: &Error) -> bool {
    matches!(
        error,
        Error::Unavailable { .. }
            | Error::DeadlineExceeded { .. }
            | Error::SessionExpired { .. }
            | Error::NoSpace { .. }
    )
}
