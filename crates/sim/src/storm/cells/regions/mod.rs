//! A storm with two regions: a cell with the data, one with its mirrors, and a mount over both. Clients run in both cells while
//! these are switched, restarted, lost, restored and rolled back (guarantees I-3 to I-5, L-11, M-2 and M-4).

mod record;
mod clients;
mod operator;

use std::collections::BTreeMap;

use bramah_machine::internal::{followers, notices};
use bramah_machine::mirror::Mirror;
use bramah_machine::{Kind, Path, State};
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::sync::oneshot;

use self::clients::{APP_LOCK, COUNTER, LOCKS};
use self::operator::{LOCK_DELAY_MS, Task};
use self::record::{Activity, Number, Record};
use super::{CATCH_UP_MS, EAST, WEST};
use crate::engine::HostId;
use crate::storm::application::Application;
use crate::storm::{CONVERGENCE_LIMIT_MS, Fault, Plan, Replica, Report, Storm, report};

/// Each incident happens once for this many of the plan's seconds.
const SECONDS_A_ROUND: u64 = 30;
/// How long clients work between a backup and the disaster, or while a mirror must not change.
const WORK_MS: u64 = 3_000;

/// What happens to two regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Incident {
    Switch,
    /// All replicas of the source restart while the other cell is down.
    RestartedSource,
    /// The mirrors are promoted, and the former source returns as their mirror.
    LostSource,
    RestoredSource,
    /// In two of three cases, to a moment at which it still was the source.
    RestoredStandby,
    RolledBackSource,
    RolledBackStandby,
    /// The former source is rolled back to before a switch.
    RolledBackSwitch,
}

/// What happens between a backup and its restore, or a copy of the disks and the rollback.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meanwhile {
    Nothing,
    Switch,
    /// The restore is from a single file, which does not know of the switch.
    UnarchivedSwitch,
}

pub(in crate::storm) struct Regions {
    /// The cell that takes the writes, and the one with the mirrors.
    roles: [&'static str; 2],
    record: Record,
    /// The machine of the application in each cell.
    hosts: BTreeMap<&'static str, HostId>,
    /// One of them strikes during most of the operator's tasks.
    brief_faults: Vec<Box<dyn Fault>>,
}

impl Default for Regions {
    fn default() -> Self {
        Self {
            roles: [EAST, WEST],
            record: Record::default(),
            hosts: BTreeMap::new(),
            brief_faults: Vec::new(),
        }
    }
}

impl Storm {
    /// Runs a storm with two regions from its beginning to its checks.
    pub(crate) fn run_regions(
        plan: Plan,
        incidents: &[Box<dyn Fault>],
        brief: Vec<Box<dyn Fault>>,
    ) -> Report {
        let mut storm = Storm::begin(Plan { replicas: 3, applications: 0, ..plan }, &[EAST, WEST]);
        storm.operate(EAST, Task::SetUp);
        storm.operate(WEST, Task::Follow);
        storm.regions.brief_faults = brief;
        [EAST, WEST].into_iter().for_each(|cell| storm.start_region_clients(cell));
        storm.expect_work("before any fault");
        let mut incidents: Vec<&dyn Fault> = incidents.iter().map(AsRef::as_ref).collect();
        for _ in 0..storm.plan.seconds.div_ceil(SECONDS_A_ROUND) {
            incidents.shuffle(&mut storm.random);
            // What follows an anomaly would only repeat it.
            for incident in &incidents {
                if storm.watch.anomalies().is_empty() {
                    storm.strike(*incident);
                    storm.expect_work(&format!("after the fault \"{}\"", incident.name()));
                }
            }
        }
        [EAST, WEST].into_iter().for_each(|cell| storm.check_digests_of(cell));
        report::of_history(&storm, storm.recorder.history(), storm.watch.anomalies())
    }

    /// Lets an incident happen, and has the operator deal with it. Returns a description.
    pub(crate) fn suffer(&mut self, fault: &'static str, incident: Incident) -> String {
        let [source, standby] = self.regions.roles;
        match incident {
            Incident::Switch => self.switch_regions(),
            Incident::RestartedSource => self.restart_without_standby(),
            Incident::LostSource => self.fail_over(),
            Incident::RestoredSource => {
                let copied = self.restore_region(source, Meanwhile::Nothing);
                self.operate(source, Task::Resume);
                self.expect_stopped_mirrors(copied);
                self.operate(standby, Task::Resync);
            }
            Incident::RestoredStandby => {
                let meanwhile = [Meanwhile::Nothing, Meanwhile::Switch, Meanwhile::UnarchivedSwitch];
                let meanwhile = meanwhile[self.random.random_range(0..meanwhile.len())];
                let cell = if meanwhile == Meanwhile::Nothing { standby } else { source };
                let restored = self.restore_region(cell, meanwhile);
                if meanwhile == Meanwhile::UnarchivedSwitch {
                    self.run_for(LOCK_DELAY_MS + WORK_MS);
                } else {
                    self.expect_stopped_mirrors(restored);
                }
                self.operate(cell, Task::Resume);
            }
            Incident::RolledBackSource => {
                let copied = self.roll_back(source, Meanwhile::Nothing);
                self.expect_stopped_mirrors(copied);
                self.fail_over();
            }
            Incident::RolledBackStandby => {
                self.roll_back(standby, Meanwhile::Nothing);
                self.run_for(LOCK_DELAY_MS);
            }
            Incident::RolledBackSwitch => {
                self.roll_back(source, Meanwhile::Switch);
                let failure = format!("{source} did not give up the data that it had switched");
                self.demand(CONVERGENCE_LIMIT_MS, &failure, |it| it.mirrors_are(|mirror| mirror.is_stopped));
                self.run_for(LOCK_DELAY_MS);
                self.operate(source, Task::Resume);
            }
        }
        self.end_excuse();
        self.regions.record.set_disaster(false);
        self.fired(fault);
        format!("{source} was the source, and now {} is", self.regions.roles[0])
    }

    /// A rollback may give a lock two holders, so the clients that may trust a forgotten one are replaced.
    fn end_excuse(&mut self) {
        if self.regions.record.is_excused() {
            std::mem::take(&mut self.regions.hosts).into_values().for_each(|host| self.engine.kill(host));
            self.regions.record.end_excuse();
            [EAST, WEST].into_iter().for_each(|cell| self.start_region_clients(cell));
        }
    }

    fn restart_without_standby(&mut self) {
        let [source, standby] = self.regions.roles;
        let holds =
            |storm: &Storm, test: fn(&State) -> bool| storm.newest_of(source).is_some_and(|it| it.read(test));
        self.demand(CONVERGENCE_LIMIT_MS, "the source does not know its mirror", |it| {
            holds(it, |state| notices(state).is_empty() && followers(state).any(|it| !it.is_unheard))
        });
        self.indexes_of(standby).chain(self.indexes_of(source)).for_each(|replica| self.kill(replica));
        self.indexes_of(source).for_each(|replica| self.start_if_down(replica));
        self.demand(CONVERGENCE_LIMIT_MS, "the source did not wait for its mirror", |it| {
            holds(it, |state| !notices(state).is_empty())
        });
        self.demand_after_restart(source, "locks still wait for a dead mirror", |state| {
            notices(state).is_empty()
        });
        let since_ms = self.now_ms();
        self.demand(CONVERGENCE_LIMIT_MS, "no client got the lock without the mirror", |it| {
            it.regions.record.has_seen(Activity::Holding(APP_LOCK), since_ms)
        });
        self.heal();
    }

    fn switch_regions(&mut self) {
        self.operate(self.regions.roles[1], Task::Switch);
        self.regions.roles.reverse();
    }

    /// The clients of the lost cell go on trusting their locks, but are stopped before it returns.
    fn fail_over(&mut self) {
        let [source, standby] = self.regions.roles;
        self.stop_region(source);
        self.run_for(1_000);
        self.regions.record.lose_all_after(self.counter_in(standby));
        self.end_excuse();
        // A brief fault would end with a restart of all replicas.
        let brief_faults = std::mem::take(&mut self.regions.brief_faults);
        self.operate(standby, Task::Promote);
        self.regions.brief_faults = brief_faults;
        self.regions.roles.reverse();
        let away_ms = if self.random.random_bool(0.5) { WORK_MS } else { LOCK_DELAY_MS + WORK_MS };
        self.run_for(away_ms);
        self.engine.kill(self.regions.hosts[source]);
        self.heal();
        self.operate(source, Task::Follow);
        self.start_region_clients(source);
    }

    /// Restores a cell as its archive would. Returns the counter that the standby has now.
    fn restore_region(&mut self, cell: &'static str, meanwhile: Meanwhile) -> u64 {
        let mut backup = self.newest_of(cell).map(|newest| newest.backup());
        if meanwhile != Meanwhile::Nothing {
            self.switch_regions();
        }
        self.run_for(WORK_MS);
        if meanwhile != Meanwhile::UnarchivedSwitch
            && let Some((backup, newest)) = backup.as_mut().zip(self.newest_of(cell))
        {
            backup.keep_commitments(&newest.read(State::commitments));
        }
        let restored = backup.as_ref().map_or(0, |backup| counter(backup.state()));
        self.stop_region(cell);
        self.run_for(1_000);
        let [source, standby] = self.regions.roles;
        if cell == source {
            self.regions.record.lose_all_after(restored);
        }
        let copied = if cell == source { self.counter_in(standby) } else { restored };
        self.restore_cell(self.indexes_of(cell), backup, Some(LOCK_DELAY_MS));
        copied
    }

    /// Puts the disks of a cell back. Returns the counter that the standby has now.
    fn roll_back(&mut self, cell: &'static str, meanwhile: Meanwhile) -> u64 {
        let disks: Vec<_> = self.replicas_of(cell).map(|replica| replica.disk.copy()).collect();
        if meanwhile != Meanwhile::Nothing {
            self.switch_regions();
        }
        self.expect_work("before a rollback");
        self.run_for(WORK_MS);
        self.stop_region(cell);
        self.run_for(1_000);
        let copied = self.counter_in(self.regions.roles[1]);
        self.regions.record.excuse();
        if self.random.random_bool(0.5) {
            self.stop_region(if cell == EAST { WEST } else { EAST });
        }
        self.indexes_of(cell).zip(disks).for_each(|(replica, disk)| self.replicas[replica].disk = disk);
        self.heal();
        copied
    }

    fn stop_region(&mut self, cell: &str) {
        self.regions.record.set_disaster(true);
        let end = if self.random.random_bool(0.5) { Storm::kill } else { Storm::cut_power };
        self.indexes_of(cell).for_each(|replica| end(self, replica));
        self.check_digests_of(cell);
    }

    /// Has the operator carry out a task in a cell, and waits for that.
    fn operate(&mut self, cell: &'static str, task: Task) {
        let name = if cell == EAST { WEST } else { EAST };
        let addresses = self.addresses_of(name);
        let (done, mut is_done) = oneshot::channel();
        let (host, _) = self.start_in(cell, move |own| async move {
            let other = Application { addresses, ..own.clone() };
            drop(done.send(operator::carry_out(task, own, (name, other)).await));
        });
        let faults = std::mem::take(&mut self.regions.brief_faults);
        if !faults.is_empty() && self.random.random_ratio(2, 3) {
            let after_ms = self.random.random_range(0..100);
            let which = self.random.random_range(0..faults.len());
            self.run_for(after_ms);
            self.strike(faults[which].as_ref());
        }
        self.wait_until(2 * CONVERGENCE_LIMIT_MS, |_| !is_done.is_empty());
        match is_done.try_recv() {
            Ok(Ok(())) => {}
            failed => self.watch.report(format!("{task:?} in {cell} has failed: {failed:?}")),
        }
        self.engine.kill(host);
        if !faults.is_empty() {
            self.heal();
        }
        self.regions.brief_faults = faults;
    }

    fn start_region_clients(&mut self, cell: &'static str) {
        let record = self.regions.record.clone();
        let (host, _) = self.start_in(cell, |application| clients::run(application, cell, record));
        self.regions.hosts.insert(cell, host);
    }

    /// Demands that both cells are whole, that all clients get on, and that the mirrors then get what was written.
    fn expect_work(&mut self, when: &str) {
        let is_well = |replica: &Replica| {
            let status = replica.cell().map(|cell| cell.status());
            status.is_some_and(|it| it.trouble.is_empty() && it.members.iter().filter(|it| it.2).count() == 3)
        };
        let failure = format!("the cells did not recover {when}");
        self.demand(CONVERGENCE_LIMIT_MS, &failure, |storm| storm.replicas.iter().all(is_well));
        let numbers = [Number::Counter, Number::TreeRevision, Number::KeyRevision, Number::LockGeneration];
        let activities = numbers.map(Activity::Rising).into_iter().chain(LOCKS.map(Activity::Holding));
        let since_ms = self.now_ms();
        for activity in activities.chain([EAST, WEST].map(Activity::WatchingIn)) {
            let failure = format!("no client was {activity:?} {when}");
            self.demand(2 * CONVERGENCE_LIMIT_MS, &failure, |it| {
                it.regions.record.has_seen(activity, since_ms)
            });
        }
        let [source, standby] = self.regions.roles;
        let Some(written) = self.newest_of(source).map(|cell| cell.view()) else { return };
        let is_current = |mirror: &Mirror| mirror.revision >= Some(written.revision_of(&mirror.source));
        let failure = format!("the mirrors in {standby} did not catch up {when}");
        self.demand(CATCH_UP_MS, &failure, |storm| storm.mirrors_are(is_current));
    }

    /// The standby must keep this counter until the operator decides, although the source goes on.
    fn expect_stopped_mirrors(&mut self, kept: u64) {
        let standby = self.regions.roles[1];
        let failure = format!("the mirrors in {standby} did not stop");
        self.demand(CONVERGENCE_LIMIT_MS, &failure, |storm| storm.mirrors_are(|mirror| mirror.is_stopped));
        self.run_for(WORK_MS);
        let found = self.counter_in(standby);
        if found != kept {
            self.watch.report(format!("the stopped mirror in {standby} went from {kept} to {found}"));
        }
    }

    /// Whether the standby has both mirrors, and they meet a condition.
    fn mirrors_are(&self, holds: impl Fn(&Mirror) -> bool) -> bool {
        let newest = self.newest_of(self.regions.roles[1]);
        newest.is_some_and(|cell| cell.read(|state| state.mirrors().filter(|it| holds(it)).count() == 2))
    }

    fn counter_in(&self, cell: &str) -> u64 {
        self.newest_of(cell).map_or(0, |newest| newest.read(counter))
    }

    fn check_digests_of(&mut self, cell: &str) {
        self.take_digests(cell).anomalies.into_iter().for_each(|anomaly| self.watch.report(anomaly));
    }
}

fn counter(state: &State) -> u64 {
    match Path::parse(COUNTER).ok().and_then(|path| state.node(&path)).map(|node| &node.kind) {
        Some(Kind::Counter(value)) => value.unsigned_abs(),
        _ => 0,
    }
}
