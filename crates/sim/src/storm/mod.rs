//! A storm: a cell, its applications, faults from one seed, and the checks at the end.

mod plan;
mod fault;
pub mod timeline;
mod key;
pub mod disk;
mod change_text;
mod watch;
mod observations;
mod replica;
mod backup_store;
mod restores;
mod journal;
mod application;
mod locks;
mod caller;
mod keyspace;
mod client;
mod caching_client;
mod http;
mod groups;
mod secrets;
mod controls;
mod temporary_clients;
mod caching_hosts;
mod silent_cache;
mod failover;
mod heavy_clients;
mod holders;
mod leases;
mod revocation;
mod deleted_locks;
mod lock_delay;
mod overtaken;
mod slow_syncs;
mod snapshots;
mod healing;
mod growth;
mod keyspace_trials;
mod consul;
mod late_requests;
mod recipes;
mod workers;
mod traffic;
mod upgrade;
mod probes;
mod conditions;
mod lasting;
mod priorities;
mod deposed_leader;
mod full_memory;
mod report;
mod cells;
mod disasters;
mod picture;
mod tenants;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use application::Application;
use bramah_cell::{Cell, Change};
use bramah_checkers::check::digests;
use bramah_checkers::history::Recorder;
use bramah_wire::limits::DEFAULT_PRIORITY;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::engine::{Engine, HostId, Pace, network::Link};
pub(crate) use cells::{DEAD_CELL, Incident, LIVE_MOVE};
pub(crate) use consul::CONSUL_CLIENTS;
pub(crate) use disasters::Loss;
pub use fault::Fault;
pub(crate) use growth::GROWN_CELL;
use journal::Journal;
use key::Key;
use observations::Observations;
pub use picture::picture;
pub use plan::{Plan, UnknownFault};
pub(crate) use priorities::RANDOM_PRIORITIES;
pub use replica::{Replica, StartMode};
pub use report::{KeyspaceCounts, Report};
pub(crate) use restores::RESTORE;
use restores::Restores;
use timeline::{Kind, Timeline};
use watch::Watch;

/// How long the cell may take to recover after the last fault.
const CONVERGENCE_LIMIT_MS: u64 = 60_000;
/// After this time, a change of the members counts as given up.
const LONGEST_CHANGE_MS: u64 = 20_000;
/// Time without faults while the cell starts, in milliseconds.
const START_UP_MS: u64 = 1_500;
/// How often an idle machine runs, in milliseconds. Distant machines run less often, which is equally exact,
/// because they cannot influence each other sooner.
const IDLE_STEP_MS: u64 = 5;
/// The delay of a packet between continents in milliseconds.
const INTERCONTINENTAL_MS: (u64, u64) = (20, 70);
/// How often the states of the replicas are compared, in milliseconds.
const SAMPLE_MS: u64 = 200;
/// Pause between two faults, in milliseconds.
const PAUSE_MS: (u64, u64) = (150, 2_500);
/// A healthy cell writes to a counter and to a file within this time, in milliseconds.
const WRITE_LIMIT_MS: u64 = 10_000;
/// The syncs that these writes may wait for: two each for the first entry of a leader, the writes, and the opening and the
/// end of the session.
const WRITE_SYNCS: u64 = 10;
/// When no session may exist any more. The calls under way take at most 6 s, and ending a session 2.5 s. A
/// lease lasts 12 s from then or from the last election, of which there may be two, and the leader checks for
/// its end every half second.
const SESSIONS_LIMIT_MS: u64 = 28_000;
/// Leases that were extended under load last this long, and so do all leases for the next leader (guarantee
/// S-2).
const LONGEST_LEASE_MS: u64 = 60_000;

/// The old name of [`StartMode`].
#[deprecated(note = "renamed to `StartMode`")]
pub type Manner = StartMode;

type Later = Box<dyn FnOnce(&mut Storm)>;
/// A trial for a fault of this name.
type Trial = fn(&mut Storm, &'static str);

/// A storm that is running.
pub struct Storm {
    engine: Engine,
    plan: Plan,
    /// The names of its cells.
    cells: Vec<&'static str>,
    replicas: Vec<Replica>,
    watch: Watch,
    observations: Observations,
    journal: Journal,
    /// Each running client of Consul's API has a clone.
    consul: Arc<Mutex<consul::Ledger>>,
    timeline: Timeline,
    recorder: Recorder,
    random: StdRng,
    fired: BTreeMap<&'static str, u64>,
    later: BTreeMap<(u64, u64), Later>,
    serial: u64,
    stopping: Arc<AtomicBool>,
    applications: Vec<HostId>,
    caching_hosts: Vec<caching_hosts::CachingHost>,
    /// The trials in a healthy cell, when all faults are over.
    trials: BTreeMap<&'static str, Trial>,
    /// Additional duration of each sync.
    sync_ms: u64,
    /// When the present lasting fault ends.
    lasting_until_ms: u64,
    /// The machines of temporary clients.
    temporary_hosts: Vec<HostId>,
    /// Until when a client tries to learn secrets.
    probing_until: u64,
    /// The number of application processes so far.
    incarnations: u32,
    /// The latest end of the present change of the members, and whether it has ended.
    changing: Option<(u64, Arc<AtomicBool>)>,
    /// Replicas that are to be removed permanently.
    leaving: BTreeSet<u64>,
    failovers_us: Vec<u64>,
    /// When a copy of old data last arrived.
    replayed_until: u64,
    digests: Vec<digests::Record>,
    next_sample_ms: u64,
    /// `None` if the cell makes no backups.
    restores: Option<Restores>,
    /// Empty unless there are several cells.
    mirrors: Vec<cells::MirrorRecords>,
    /// Unused unless the storm has two regions.
    regions: cells::Regions,
    /// Empty unless the storm has disasters.
    subscribers: Vec<disasters::Subscriber>,
    key: Key,
}

impl std::fmt::Debug for Storm {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "storm of seed {} at {} ms", self.plan.seed, self.engine.now_ms())
    }
}

impl Storm {
    /// Runs a storm from its beginning to its checks, with brief faults of the cell and of caches, and lasting ones.
    pub(crate) fn run_with(
        plan: Plan,
        faults: &[Box<dyn Fault>],
        cache_faults: &[Box<dyn Fault>],
        lasting_faults: &[Box<dyn Fault>],
    ) -> Report {
        let mut storm = Storm::begin(plan, &[replica::ONLY_CELL]);
        if !cache_faults.is_empty() && storm.plan.leader_crashes == 0 {
            storm.start_caching_applications();
        }
        match storm.plan.leader_crashes {
            0 => storm.run_faults(faults, cache_faults),
            crashes => storm.crash_leaders(crashes),
        }
        storm.end_faults();
        if storm.plan.leader_crashes == 0 {
            storm.run_lasting_faults(lasting_faults);
        }
        storm.check_end();
        if storm.plan.seed % 3 == 1 && !faults.is_empty() && storm.plan.leader_crashes == 0 {
            storm.fill_memory();
        }
        report::check(storm)
    }

    fn begin(plan: Plan, cells: &[&'static str]) -> Self {
        let timeline = Timeline::default();
        let mut storm = Self {
            engine: Engine::new(plan.seed, if plan.far_apart { INTERCONTINENTAL_MS.0 } else { IDLE_STEP_MS }),
            cells: cells.to_vec(),
            replicas: Vec::new(),
            watch: Watch::new(timeline.clone()),
            observations: Observations::default(),
            journal: Journal::default(),
            consul: Arc::default(),
            timeline,
            recorder: Recorder::new(crate::engine::now_ns),
            random: StdRng::seed_from_u64(plan.seed),
            fired: BTreeMap::new(),
            later: BTreeMap::new(),
            serial: 0,
            stopping: Arc::default(),
            applications: Vec::new(),
            caching_hosts: Vec::new(),
            trials: BTreeMap::new(),
            sync_ms: 0,
            lasting_until_ms: 0,
            temporary_hosts: Vec::new(),
            probing_until: 0,
            incarnations: 0,
            changing: None,
            leaving: BTreeSet::new(),
            failovers_us: Vec::new(),
            replayed_until: 0,
            digests: Vec::new(),
            next_sample_ms: 0,
            restores: Restores::of(&plan).filter(|_| plan.applications > 0),
            mirrors: Vec::new(),
            regions: cells::Regions::default(),
            subscribers: Vec::new(),
            key: Key::make(plan.seed),
            plan,
        };
        if storm.plan.far_apart {
            storm.network().set_usual(Link { delay_ms: INTERCONTINENTAL_MS, ..Link::default() });
        }
        // Nothing tells the copy of a call to Consul's API from a new call.
        storm.network().never_replay(replica::CONSUL_PORT);
        let size = storm.plan.replicas as usize;
        for (cell, number) in cells.iter().flat_map(|cell| std::iter::repeat_n(cell, size)).zip(1..) {
            let host = storm.engine.add_host(&format!("replica {number}"));
            let seed = storm.random.random();
            let mut replica = Replica::new(host, number, seed, &storm.plan);
            replica.cell_name = cell;
            storm.replicas.push(replica);
        }
        storm.begin_with_old_programs();
        storm.begin_with_one_founder();
        for replica in 0..storm.replicas.len() {
            storm.start(replica, StartMode::Again);
        }
        for number in 0..storm.plan.applications {
            let host = storm.engine.add_host(&format!("application {number}"));
            storm.applications.push(host);
            storm.start_application(number);
        }
        storm
    }

    fn start_application(&mut self, number: u32) {
        let host = self.applications[number as usize];
        let application = self.application(host, number);
        self.engine.start(host, application.clone().main());
        if self.uses_consul() {
            self.start_consul_clients(application);
        }
    }

    fn application(&mut self, host: HostId, number: u32) -> Application {
        self.incarnations += 1;
        Application {
            number,
            incarnation: self.incarnations,
            seed: self.random.random(),
            addresses: self.replicas.iter().map(|replica| replica.member().1.client_address).collect(),
            transport: self.engine.transport(host),
            recorder: self.recorder.clone(),
            watch: self.watch.clone(),
            observations: self.observations.clone(),
            journal: self.journal.clone(),
            uses_keyspace: self.plan.leader_crashes == 0,
            uses_consul: self.uses_consul(),
            key: self.key.clone(),
            think: self.plan.think,
            stopping: Arc::clone(&self.stopping),
        }
    }

    /// Starts faults until the time is over.
    fn run_faults(&mut self, faults: &[Box<dyn Fault>], cache_faults: &[Box<dyn Fault>]) {
        self.run_for(START_UP_MS);
        self.grow();
        if !faults.is_empty() && self.plan.faults.iter().any(|name| name == RANDOM_PRIORITIES) {
            self.draw_priorities();
        }
        // Consul's API needs the new program, which might come late or never among many faults.
        if self.uses_consul()
            && let Some(upgrade) = faults.iter().find(|it| it.name() == "rolling upgrade")
        {
            self.strike(upgrade.as_ref());
        }
        let end = self.now_ms() + self.plan.seconds * 1_000;
        while self.now_ms() < end {
            if !faults.is_empty() {
                let which = self.random.random_range(0..faults.len());
                self.strike(faults[which].as_ref());
            }
            // Most of these hold up the writes to cached files for seconds.
            if !cache_faults.is_empty() && self.random.random_ratio(1, 3) {
                let which = self.random.random_range(0..cache_faults.len());
                self.strike(cache_faults[which].as_ref());
            }
            let pause = self.random.random_range(PAUSE_MS.0..=PAUSE_MS.1);
            self.run_for(pause.min(end.saturating_sub(self.now_ms())));
        }
    }

    /// Returns a description of what the fault did, if anything.
    fn strike(&mut self, fault: &dyn Fault) -> Option<String> {
        let what = format!("{}: {}", fault.name(), fault.strike(self)?);
        self.timeline.note(None, Kind::Fault, &what);
        Some(what)
    }

    /// Ends all faults, and restarts all machines.
    fn heal(&mut self) {
        while let Some((_, later)) = self.later.pop_first() {
            later(self);
        }
        self.engine.network().heal();
        for replica in 0..self.replicas.len() {
            self.replicas[replica].disk.heal();
            self.set_priority(replica, DEFAULT_PRIORITY);
            self.set_pace(replica, Pace::Rate(1.0));
            self.start_if_down(replica);
        }
    }

    /// Ends the brief faults, stops the applications, and does the trials.
    fn end_faults(&mut self) {
        let limit = self.now_ms() + LONGEST_CHANGE_MS;
        while self.changes_members() && self.now_ms() < limit {
            self.run_for(100);
        }
        self.heal();
        self.timeline.note(None, Kind::Healed, "all brief faults are over");
        // Some further calls are made while the cell recovers.
        self.run_for(1_000);
        self.stopping.store(true, Ordering::Relaxed);
        self.wait_for_recovery("after the last fault");
        let addresses = self.members().map(|replica| replica.member().1.client_address).collect();
        self.check_writes(addresses, "");
        if self.uses_consul() {
            self.end_consul_clients();
        }
        for (fault, trial) in std::mem::take(&mut self.trials) {
            trial(self, fault);
        }
    }

    /// Checks that every replica serves, and that nothing of the clients remains.
    fn check_end(&mut self) {
        self.check_keyspace_serves();
        self.read_at_lagging_follower();
        self.end_temporary_clients();
        self.read_everything();
        self.sample_states();
        self.wait_for_last_events();
        self.check_sessions_end();
        self.check_leases_end();
        self.check_archive();
        let purged =
            self.replicas.iter().filter_map(Replica::cell).filter(|cell| cell.status().purged_index > 0);
        let purged = purged.count() > 0;
        self.fired_if("snapshots and purges", purged);
    }

    /// Waits until the cell has recovered, which must happen.
    fn wait_for_recovery(&mut self, when: &str) {
        let limit = self.now_ms() + CONVERGENCE_LIMIT_MS;
        while !self.has_recovered() && self.now_ms() < limit {
            self.run_for(100);
        }
        if !self.has_recovered() {
            let states: Vec<String> = self.replicas.iter().map(describe).collect();
            self.watch.report(format!(
                "the cell did not recover within {CONVERGENCE_LIMIT_MS} ms {when}: {}",
                states.join("; ")
            ));
        }
    }

    /// `when` says what else is happening.
    fn check_writes(&mut self, addresses: Vec<String>, when: &str) {
        let host = self.engine.add_host("writer");
        let application = Application { addresses, ..self.application(host, 0) };
        let done = Arc::new(AtomicBool::new(false));
        self.engine.start(host, client::check_writes(application, Arc::clone(&done)));
        // Between continents an election takes half of the limit, so the time of slow disks is added.
        let limit_ms = WRITE_LIMIT_MS + if self.plan.far_apart { WRITE_SYNCS * self.sync_ms } else { 0 };
        let limit = self.now_ms() + limit_ms;
        while !done.load(Ordering::Relaxed) && self.now_ms() < limit {
            self.run_for(50);
        }
        if !done.load(Ordering::Relaxed) {
            self.watch.report(format!("a cell that had recovered did not write {when}within {limit_ms} ms"));
        }
    }

    /// Waits until every running replica has reported all changes in its state.
    fn wait_for_last_events(&mut self) {
        self.run_for(SAMPLE_MS);
        for replica in self.members() {
            if let Some(cell) = replica.cell() {
                self.watch.ends(replica.number, &cell);
            }
        }
    }

    /// Checks that nothing remains of the applications after their last leases, because all are closed or
    /// dead (guarantee S-8).
    fn check_sessions_end(&mut self) {
        let patience = SESSIONS_LIMIT_MS + if self.has_longer_leases() { LONGEST_LEASE_MS } else { 0 };
        let limit = self.now_ms() + patience;
        while !self.sessions_left().is_empty() && self.now_ms() < limit {
            self.run_for(100);
        }
        for replica in self.members() {
            if let Some(cell) = replica.cell().filter(|cell| of_clients(cell).is_empty()) {
                self.observations.check_end(replica.number, &cell.view(), self.replayed_until > 0);
            }
        }
        for left in self.sessions_left() {
            self.watch.report(format!("{left} {patience} ms after all applications have ended"));
        }
    }

    /// Whether a leader has extended leases under load, and these may still be in force.
    fn has_longer_leases(&self) -> bool {
        let announced = |cell: &Cell| {
            cell.read(|state| state.sessions().any(|(_, session)| bramah_cell::is_announcement(session)))
        };
        self.members().filter_map(Replica::cell).any(|cell| announced(&cell))
    }

    fn sessions_left(&self) -> Vec<String> {
        let left = self.members().filter_map(|replica| {
            let cell = replica.cell()?;
            let sessions = of_clients(&cell);
            (!sessions.is_empty()).then(|| format!("{replica:?} still has the sessions {sessions:?}"))
        });
        left.collect()
    }

    /// Reads every key through every replica, so that the history ends with the final state.
    fn read_everything(&mut self) {
        let members: Vec<u64> = self.members().map(|replica| replica.number).collect();
        for replica in (0..self.replicas.len()).filter(|it| members.contains(&(*it as u64 + 1))) {
            let host = self.engine.add_host("reader");
            let addresses = vec![self.replicas[replica].member().1.client_address];
            let application = Application { addresses, ..self.application(host, 0) };
            let done = Arc::new(AtomicBool::new(false));
            self.engine.start(host, client::read_all(application, Arc::clone(&done)));
            let limit = self.now_ms() + CONVERGENCE_LIMIT_MS;
            while !done.load(Ordering::Relaxed) && self.now_ms() < limit {
                self.run_for(50);
            }
            if !done.load(Ordering::Relaxed) {
                self.watch.report(format!("replica {} does not answer reads at the end", replica + 1));
            }
        }
    }

    /// Whether all members are running, follow the same leader, and have applied the same entries.
    fn has_recovered(&self) -> bool {
        let stays = |replica: &&Replica| !replica.retired && !self.leaving.contains(&replica.number);
        if self.replicas.iter().filter(stays).any(|replica| replica.lost_at.is_some()) {
            // While a member is being added again, it is not a member, but soon will be.
            return false;
        }
        if self.replicas.iter().any(Replica::is_stopping) {
            return false;
        }
        let cells: Option<Vec<Cell>> = self.members().map(Replica::cell).collect();
        let Some(cells) = cells.filter(|cells| !cells.is_empty()) else { return false };
        let leaders: Vec<_> =
            cells.iter().map(|cell| cell.leadership().borrow().leader.as_ref().map(|(id, _)| *id)).collect();
        let statuses: Vec<_> = cells.iter().map(Cell::status).collect();
        leaders[0].is_some()
            && leaders.windows(2).all(|pair| pair[0] == pair[1])
            && statuses
                .iter()
                .all(|it| it.applied_index == statuses[0].last_log_index && it.trouble.is_empty())
    }

    /// The members, according to the replica that knows of the latest change.
    fn members(&self) -> impl Iterator<Item = &Replica> {
        let ids: Vec<u64> = self.newest_members().into_iter().map(|(id, _)| id).collect();
        self.replicas.iter().filter(move |replica| ids.contains(&replica.number))
    }

    fn newest_members(&self) -> Vec<(u64, bool)> {
        let statuses = self.replicas.iter().filter_map(Replica::cell).map(|cell| cell.status());
        let newest = statuses.max_by_key(|status| status.applied_index);
        let members = newest.map(|status| status.members).unwrap_or_default();
        members.into_iter().map(|(id, _, votes)| (id, votes)).collect()
    }

    /// Continues for this many simulated milliseconds.
    pub fn run_for(&mut self, ms: u64) {
        let end = self.engine.now_ms() + ms;
        while self.engine.now_ms() < end {
            let next = self.later.keys().next().map_or(end, |(due, _)| *due).clamp(self.engine.now_ms(), end);
            if next > self.engine.now_ms() {
                self.engine.step(next);
                self.sample_mirrors();
                self.handle_ended_processes();
            }
            self.timeline.set_now_ms(self.engine.now_ms());
            if self.engine.now_ms() >= self.next_sample_ms {
                self.next_sample_ms = self.engine.now_ms() + SAMPLE_MS;
                self.sample_states();
            }
            while let Some(entry) = self.later.first_entry().filter(|it| it.key().0 <= self.engine.now_ms()) {
                entry.remove()(self);
            }
        }
    }

    /// Checks every state, and records its digest: replicas that have applied the same entries must have the
    /// same (guarantee G-9).
    fn sample_states(&mut self) {
        let closing = self.watch.closing();
        for replica in &self.replicas {
            if let Some(cell) = replica.cell() {
                let applied = cell.status().applied_index;
                let view = cell.view();
                let digest = view.digest();
                self.digests.push(digests::Record { replica: replica.number, applied, digest });
                self.observations.check_sample(replica.number, applied, &view, &closing);
                if self.has_journal(replica) {
                    self.journal.sample(self.engine.now_ms() * 1_000_000, applied, view.keyspace());
                }
                if let Some(restores) = &mut self.restores {
                    restores.sample(self.engine.now_ms(), applied, &view);
                }
            }
        }
        self.check_repairs();
        self.restore_old_moments();
    }

    /// Handles machines whose power a fault cut in the middle of a step, and processes that ended.
    fn handle_ended_processes(&mut self) {
        for replica in 0..self.replicas.len() {
            if let Some(step) = self.replicas[replica].disk.power_cut_at() {
                self.fired("crash at step");
                self.lose_power(replica, &step);
                let pause = self.time_away();
                self.restart_later(replica, pause);
            }
            self.report_ignored_failure(replica);
            self.check_participation(replica);
            if std::mem::take(&mut self.replicas[replica].slot.lock().stopped) {
                self.timeline.note(Some(self.replicas[replica].number), Kind::Ended, "stopped");
                self.engine.kill(self.replicas[replica].host);
                self.replicas[replica].disk.died();
                self.restart_later(replica, 100);
            }
            let ended = self.replicas[replica].slot.lock().ended.take();
            if let Some(why) = ended {
                self.handle_failed_process(replica, &why);
            }
        }
    }

    /// A replica that forgot its promises may only take full part after it was repaired (guarantee G-4).
    fn check_participation(&mut self, replica: usize) {
        let Replica { lost_at: Some(lost_at), number, .. } = self.replicas[replica] else { return };
        let status = self.replicas[replica].cell().map(|cell| cell.status());
        let Some(status) = status.filter(|status| status.trouble.is_empty()) else { return };
        self.replicas[replica].lost_at = None;
        let stored = status.last_log_index.max(status.applied_index);
        if stored < lost_at {
            self.watch.report(format!(
                "replica {number} lost its folder after entry {lost_at}, but takes full part at entry {stored}"
            ));
        }
    }

    /// Starts a replica with an empty folder, so that the others repair it.
    fn lose_data(&mut self, replica: usize, mode: StartMode) {
        self.replicas[replica].disk.wipe();
        let of_cell = self.replicas.iter().filter(|it| it.cell_name == self.replicas[replica].cell_name);
        let applied = of_cell.filter_map(Replica::cell).map(|cell| cell.status().applied_index);
        self.replicas[replica].lost_at = applied.max();
        self.start(replica, mode);
    }

    /// Does what an operator would do when a replica ended with an error.
    fn handle_failed_process(&mut self, replica: usize, why: &str) {
        let number = self.replicas[replica].number;
        self.timeline.note(Some(number), Kind::Ended, why);
        self.engine.kill(self.replicas[replica].host);
        if why.contains("was removed from the cell") && self.leaving.contains(&number) {
            self.replicas[replica].retired = true;
            return;
        }
        match self.replicas[replica].disk.explains_end(why) {
            // It repairs itself at its next start.
            disk::Explanation::Damage => {
                self.replicas[replica].stops_for_damage += 1;
                self.replicas[replica].disk.died();
                self.restart_later(replica, 700);
            }
            disk::Explanation::Passing => {
                self.fired("failing disk");
                self.replicas[replica].disk.died();
                self.restart_later(replica, 700);
            }
            disk::Explanation::Alone | disk::Explanation::NoRoom => {
                self.replicas[replica].disk.died();
                self.restart_later(replica, 700);
            }
            disk::Explanation::None => {
                self.watch.report(format!("replica {number} ended without a reason: {why}"));
            }
        }
    }
}

/// Makes changes like an operator: tries again until each is done, or was refused for a long time.
async fn make(cell: &Cell, changes: Vec<Change>) -> bool {
    for change in changes {
        let mut tries = 0;
        while let Err(error) =
            cell.change_members(change.clone(), tokio::time::Instant::now() + Duration::from_secs(5)).await
        {
            tries += 1;
            tracing::info!(%error, ?change, "a change of the members was not made");
            if tries == 5 {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }
    true
}

/// The sessions of applications, according to a replica.
fn of_clients(cell: &Cell) -> Vec<u64> {
    let of_client = |session: &bramah_machine::Session| !bramah_cell::is_announcement(session);
    cell.read(|state| state.sessions().filter(|(_, it)| of_client(it)).map(|(id, _)| id.0).collect())
}

fn describe(replica: &Replica) -> String {
    match replica.cell() {
        None => format!("{replica:?} is down"),
        Some(cell) => {
            let status = cell.status();
            format!(
                "{replica:?} is {} of term {} under {:?}, log to {}, applied {} {}",
                status.leadership.role,
                status.leadership.term,
                status.leadership.leader.as_ref().map(|(id, _)| *id),
                status.last_log_index,
                status.applied_index,
                status.trouble
            )
        }
    }
}
