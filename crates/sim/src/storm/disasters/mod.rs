//! A storm in which the cell loses its state under running clients, or another cell appears among its replicas. The
//! answers of different histories cannot be compared, so it has its own clients and checks.

mod subscriber;
mod restore;
mod foreign_cell;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bramah_cell::Cell;
use bramah_cell::backup::Backup;
use bramah_client::{GapReason, Route};
use bramah_machine::State;
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

pub(super) use self::subscriber::Subscriber;
use bramah_checkers::check::digests;

use super::application::{Application, OWNER};
use super::disk::HostDisk;
use super::holders::{Holder, Way};
use super::replica::ONLY_CELL;
use super::{CONVERGENCE_LIMIT_MS, Fault, LONGEST_LEASE_MS, Plan, Replica, Report, StartMode, Storm, report};

/// Each fault strikes once for this many of the plan's seconds.
const SECONDS_A_ROUND: u64 = 15;
/// How many revisions a disaster destroys.
const LOST_REVISIONS: u64 = 60;
/// No cell is refilled further. The revisions of a restored one are far higher.
const HIGHEST_REFILL: u64 = 1_000;
/// How long the cell is down: briefly, or for longer than a lease.
const DOWN_MS: [u64; 3] = [100, 3_000, 15_000];
/// Within this time, the clients of a healthy cell know its state.
const CATCH_UP_MS: u64 = 30_000;

/// How a cell loses its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// It is restored from an earlier backup.
    Restored,
    /// It is founded again with empty disks.
    Wiped,
    /// The same, and it passes its old revision before its clients return.
    Refilled,
    /// All disks are put back to an earlier copy.
    RolledBack,
    /// The same, and it passes its old revision before its clients return.
    RolledBackAndRefilled,
}

impl Storm {
    /// Runs a storm of disasters from its beginning to its checks.
    pub(crate) fn run_disasters(plan: Plan, faults: &[Box<dyn Fault>]) -> Report {
        let mut storm = Storm::begin(Plan { applications: 0, ..plan }, &[ONLY_CELL]);
        storm.subscribers = [Way::LEADER, Way::ANY, Way::Proxy].map(|way| storm.start_subscriber(way)).into();
        storm.wait_for_recovery("after its start");
        storm.change_files("before any fault");
        let mut faults: Vec<&dyn Fault> = faults.iter().map(AsRef::as_ref).collect();
        for _ in 0..storm.plan.seconds.div_ceil(SECONDS_A_ROUND) {
            faults.shuffle(&mut storm.random);
            for fault in &faults {
                // What follows an anomaly would only repeat it.
                if storm.watch.anomalies().is_empty() {
                    storm.strike(*fault);
                    storm.change_files(&format!("after the fault \"{}\" and further writes", fault.name()));
                }
            }
        }
        storm.check_digests();
        report::of_history(&storm, storm.recorder.history(), storm.watch.anomalies())
    }

    /// Each watch must report a gap, all copies must show the new state, and ephemeral files must return.
    pub(crate) fn lose_state(&mut self, fault: &'static str, loss: Loss) -> String {
        if loss == Loss::Refilled && self.revision() > HIGHEST_REFILL {
            self.lose_state("wiped cell", Loss::Wiped);
        }
        let backup = self.newest_cell().map(|cell| cell.backup());
        let disks: Vec<HostDisk> = self.replicas.iter().map(|replica| replica.disk.copy()).collect();
        let holder = (loss == Loss::Restored).then(|| self.strand_holder());
        let checks_consul = loss == Loss::Restored && self.uses_consul();
        if checks_consul {
            self.raise_consul_indexes();
        }
        self.move_on();
        let subscribers = self.subscribers.clone();
        let old_revision = self.revision();
        subscribers.iter().for_each(Subscriber::forget_gaps);
        let down_ms = self.stop_cell();
        match loss {
            Loss::Restored => self.restore_cell(0..self.replicas.len(), backup, None),
            Loss::Wiped | Loss::Refilled => self.replicas.iter_mut().for_each(Replica::install_again),
            Loss::RolledBack | Loss::RolledBackAndRefilled => {
                self.replicas.iter_mut().zip(disks).for_each(|(replica, disk)| replica.disk = disk)
            }
        }
        (0..self.replicas.len()).for_each(|replica| self.start_if_down(replica));
        if matches!(loss, Loss::Refilled | Loss::RolledBackAndRefilled) {
            subscribers.iter().for_each(|subscriber| self.cut_off(subscriber.host, true));
            self.write_until(old_revision + 1);
            subscribers.iter().for_each(|subscriber| self.cut_off(subscriber.host, false));
        }
        let when = format!("after the fault \"{fault}\"");
        if !self
            .wait_until(CONVERGENCE_LIMIT_MS, |storm| storm.newest_members().len() == storm.replicas.len())
        {
            self.watch.report(format!("the cell has not got all its members back {when}"));
        }
        self.wait_for_recovery(&when);
        self.expect_true_copies(&when);
        let reason = match loss {
            Loss::RolledBack | Loss::RolledBackAndRefilled => GapReason::WentBack,
            Loss::Restored | Loss::Wiped | Loss::Refilled => GapReason::NewHistory,
        };
        // A reader may still be busy with earlier events.
        self.wait_until(CATCH_UP_MS, |_| subscribers.iter().all(|it| it.gaps().contains(&reason)));
        for subscriber in &subscribers {
            let way = subscriber.way;
            let gaps = subscriber.gaps();
            if !gaps.contains(&reason) {
                self.watch.report(format!(
                    "a watch ({way:?}) reported no gap with {reason:?} {when}, but {gaps:?}"
                ));
            }
        }
        if checks_consul {
            self.check_restored_consul_indexes();
        }
        holder.into_iter().for_each(|(lock, holder)| self.expect_one_holder(&lock, &holder));
        self.fired(fault);
        format!(
            "the cell was down for {down_ms} ms, and went from revision {old_revision} to {}",
            self.revision()
        )
    }

    /// Makes what a backup or a copy of the disks will lack: a session, handles, and changes that all clients have seen.
    fn move_on(&mut self) {
        let replaced = self.random.random_range(0..self.subscribers.len());
        self.engine.kill(self.subscribers[replaced].host);
        self.subscribers[replaced] = self.start_subscriber(self.subscribers[replaced].way);
        self.subscribers.iter().for_each(Subscriber::change_ephemeral_files);
        self.write_until(self.revision() + LOST_REVISIONS);
        self.expect_true_copies("before a disaster");
    }

    /// Starts a client that gets a lock and the longest lease, and then reaches no replica.
    fn strand_holder(&mut self) -> (String, Holder) {
        let lock = format!("/lock-of-{}", self.incarnations);
        let holder =
            self.start_holder(&lock, Way::Direct { route: Route::Any, lease_ms: LONGEST_LEASE_MS }, 0);
        self.wait_until(CONVERGENCE_LIMIT_MS, |_| holder.has_acquired());
        self.cut_off(holder.host, true);
        (lock, holder)
    }

    /// The next holder must get the lock, but only when the stranded one no longer trusts it (guarantee L-9).
    fn expect_one_holder(&mut self, lock: &str, holder: &Holder) {
        let successor = self.start_holder(lock, Way::ANY, 0);
        self.wait_until(3 * LONGEST_LEASE_MS, |_| successor.has_acquired());
        self.run_for(self.prompt_ms());
        let old = holder.tenure();
        let new = successor.tenure();
        if new.acquired_ms.is_none_or(|acquired_ms| acquired_ms < old.trusted_ms) {
            self.watch
                .report(format!("a restored cell granted a lock too early, or never: {old:?} and {new:?}"));
        }
        self.engine.kill(holder.host);
        self.engine.kill(successor.host);
        self.heal();
    }

    /// Ends all replicas at once, and lets some time pass, which it returns.
    fn stop_cell(&mut self) -> u64 {
        let end = if self.random.random_bool(0.5) { Storm::kill } else { Storm::cut_power };
        (0..self.replicas.len()).for_each(|replica| end(self, replica));
        self.check_digests();
        let down_ms = DOWN_MS[self.random.random_range(0..DOWN_MS.len())];
        self.run_for(down_ms);
        down_ms
    }

    /// Does what the setting `restore.from` does: the first replica gets the backup, and the others are repaired from it.
    pub(super) fn restore_cell(
        &mut self,
        replicas: Range<usize>,
        backup: Option<Backup>,
        lock_delay_ms: Option<u64>,
    ) {
        let Some(backup) = backup else { return self.watch.report("no replica made a backup".to_owned()) };
        self.replicas[replicas.clone()].iter_mut().for_each(Replica::install_again);
        self.replicas[replicas.clone()].iter_mut().for_each(|replica| replica.is_listed = true);
        let first = &self.replicas[replicas.start];
        let host = first.host;
        let restoring = restore::restore(backup, lock_delay_ms, first.disk.begin(), first.member());
        let (done, is_done) = tokio::sync::oneshot::channel();
        self.engine.start(host, async move {
            drop(done.send(restoring.await.map_err(|error| format!("{error:#}"))));
        });
        if let Err(why) = self.wait_for_verdict(is_done) {
            self.watch.report(format!("the backup was not restored: {why}"));
        }
        self.kill(replicas.start);
        self.start(replicas.start, StartMode::Again);
        replicas.skip(1).for_each(|replica| self.start(replica, StartMode::Replace));
    }

    fn change_files(&mut self, when: &str) {
        self.write_until(self.revision() + 1);
        self.expect_true_copies(when);
    }

    /// Has a new client change all files, again and again until the cell has this revision.
    fn write_until(&mut self, revision: u64) {
        let done = Arc::new(AtomicBool::new(false));
        let host = self.start_client(None, |application| write(application, revision, Arc::clone(&done)));
        if !self.wait_until(2 * CONVERGENCE_LIMIT_MS, |_| done.load(Ordering::Relaxed)) {
            self.watch.report(format!("the cell did not accept writes up to revision {revision}"));
        }
        self.engine.kill(host);
    }

    /// Demands that all subscribers soon agree with the state of the cell.
    fn expect_true_copies(&mut self, when: &str) {
        let differences = |storm: &Storm| -> Vec<String> {
            let state = storm.newest_cell().map_or_else(State::new, |cell| cell.view());
            let describe =
                |it: &Subscriber| Some(format!("({:?}) {when}: {}", it.way, it.difference(&state)?));
            storm.subscribers.iter().filter_map(describe).collect()
        };
        self.wait_until(CATCH_UP_MS, |storm| differences(storm).is_empty());
        for difference in differences(self) {
            self.watch.report(format!("a client is wrong {difference}"));
        }
    }

    fn newest_cell(&self) -> Option<Cell> {
        self.replicas.iter().filter_map(Replica::cell).max_by_key(|cell| cell.read(State::revision))
    }

    fn revision(&self) -> u64 {
        self.newest_cell().map_or(0, |cell| cell.read(State::revision))
    }

    /// Checks and forgets the digests so far, because the next history has other entries at the same indexes.
    fn check_digests(&mut self) {
        let report = digests::check(&std::mem::take(&mut self.digests));
        report.anomalies.into_iter().for_each(|anomaly| self.watch.report(anomaly));
    }
}

/// Each round deletes one file, and gives the others contents that they never had.
async fn write(application: Application, revision: u64, done: Arc<AtomicBool>) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let client = loop {
        // Its first address may be that of a foreign cell.
        let settings = application.settings(OWNER, Route::Leader, &mut random).expect_cell(ONLY_CELL);
        if let Ok(client) = settings.connect().await {
            break client;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    for round in 0.. {
        let mut paths: Vec<String> = subscriber::paths().collect();
        let _ = client.delete(paths.swap_remove(random.random_range(0..paths.len()))).await;
        let contents = format!("{}.{round}", application.incarnation);
        let writes = paths.into_iter().map(|path| client.set(path, contents.clone()).parents().into_future());
        let written = join_all(writes).await;
        if written.into_iter().all(|written| written.is_ok_and(|written| written.revision >= revision)) {
            break;
        }
    }
    client.close().await;
    done.store(true, Ordering::Relaxed);
}
