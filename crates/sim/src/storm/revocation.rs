//! An operator ends the sessions of other clients. No lock may have two holders then, and no cache may be stale
//! (guarantee S-12).

use std::sync::Arc;
use std::time::Duration;

use bramah_client::{Client, Error, Route};
use bramah_machine::{Path, State};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::application::{Application, OWNER};
use super::holders::{DEFAULT_LEASE_MS, Holder, Way};
use super::leases::MOST_LEASES;
use super::observations::{LOCKS, lock};
use super::{CONVERGENCE_LIMIT_MS, LONGEST_LEASE_MS, Storm};
use crate::engine::{HostId, now_ms};

/// How long an operator keeps trying during the faults.
const PATIENCE_MS: u64 = 20_000;
/// Within this time a connected holder is told and replaced, between replicas that are near each other.
const PROMPT_MS: u64 = 1_500;
/// What distant replicas add to that.
const FAR_APART_MS: u64 = 2_000;
/// How many syncs it may wait for.
const SYNCS: u64 = 10;
/// The time in which the successors join the queues, and the caches are filled.
const PREPARATION_MS: u64 = 1_500;
const RETRY: Duration = Duration::from_millis(200);
/// How often a holder reads its cache.
const READ_PAUSE: Duration = Duration::from_millis(50);

/// What has become of a holder when its session is ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Connected,
    CutOff,
    Dead,
}

/// The holders of the trial, and whether each has a cache.
const HOLDERS: [(Fate, Way, bool); 6] = [
    (Fate::Connected, Way::ANY, false),
    (Fate::Connected, Way::Proxy, false),
    (Fate::Connected, Way::LEADER, true),
    (Fate::CutOff, Way::ANY, false),
    (Fate::CutOff, Way::ANY, true),
    (Fate::Dead, Way::LEADER, false),
];

/// When the steps of one case happened, in simulated milliseconds.
#[derive(Clone, Copy, Debug, Default)]
struct Times {
    /// The successor's write to the file that the holder caches was acknowledged.
    written_ms: Option<u64>,
    /// The last read began that did not find this file.
    missed_ms: Option<u64>,
    /// The operator's call returned.
    returned_ms: Option<u64>,
}

type SharedTimes = Arc<Mutex<Times>>;

struct Case {
    fate: Fate,
    way: Way,
    caches: bool,
    holder: Holder,
    successor: Holder,
    times: SharedTimes,
}

impl Storm {
    /// Ends the session of an application that holds a lock or has a cache, if there is one, and returns its number.
    pub fn end_any_session(&mut self, fault: &'static str) -> Option<u64> {
        // Under older rules, a session ends at once.
        let leader = self.leader().filter(|_| self.is_upgraded())?;
        let sessions = self.replicas[leader].cell()?.read(holders_and_caches);
        let session = *sessions.get(self.random.random_range(0..sessions.len().max(1)))?;
        let times = SharedTimes::default();
        let operator = self.start_operator(vec![(session, Arc::clone(&times))]);
        self.later(PATIENCE_MS, move |storm| {
            storm.engine.kill(operator);
            storm.fired_if(fault, times.lock().returned_ms.is_some());
        });
        Some(session)
    }

    fn start_operator(&mut self, sessions: Vec<(u64, SharedTimes)>) -> HostId {
        // A replica that waits to be added answers only at the deadline.
        let addresses = self.members().map(|replica| replica.member().1.client_address).collect();
        self.start_client(None, |application| async move {
            let application = Application { addresses, ..application };
            for (session, times) in sessions {
                tokio::spawn(end_session(application.clone(), session, times));
            }
        })
    }

    /// Ends the sessions of holders of each kind in a healthy cell, while successors wait for their locks. In half of the
    /// trials, the leader hands over meanwhile.
    pub fn end_sessions_of_holders(&mut self, fault: &'static str) {
        if !self.is_upgraded() {
            return;
        }
        let cases = self.start_cases();
        self.run_for(PREPARATION_MS + self.prompt_ms());
        for case in &cases {
            match case.fate {
                Fate::Connected => {}
                Fate::CutOff => self.cut_off(case.holder.host, true),
                Fate::Dead => self.engine.kill(case.holder.host),
            }
        }
        let began_ms = self.now_ms();
        let reigns = self.watch.reigns();
        let had_longer_leases = self.has_longer_leases();
        let sessions = cases.iter().map(|case| (case.holder.tenure().session, Arc::clone(&case.times)));
        let operator = self.start_operator(sessions.collect());
        self.run_for(self.prompt_ms());
        let was_calm = self.watch.reigns() == reigns;
        if let Some(leader) = self.leader().filter(|_| self.random.random_bool(0.5)) {
            self.hand_over(leader);
        }
        self.wait_until(MOST_LEASES * LONGEST_LEASE_MS, |_| cases.iter().all(Case::is_over));
        // A holder or a cache that lasts too long shows only after its successor has begun.
        self.run_for(PROMPT_MS);
        let lease_ms =
            if had_longer_leases || self.has_longer_leases() { LONGEST_LEASE_MS } else { DEFAULT_LEASE_MS };
        let lease_ms = if self.watch.reigns() == reigns { lease_ms } else { MOST_LEASES * lease_ms };
        for case in &cases {
            let waits_ms = if case.fate == Fate::Connected && was_calm { 0 } else { lease_ms };
            match case.check(began_ms + waits_ms + self.prompt_ms()) {
                Ok(()) => self.fired(fault),
                Err(why) => self.watch.report(format!(
                    "an operator ended the session of a holder ({:?}, {:?}, cache: {}) at {began_ms} ms, and {why}",
                    case.fate, case.way, case.caches
                )),
            }
            self.engine.kill(case.holder.host);
            self.engine.kill(case.successor.host);
        }
        self.engine.kill(operator);
        self.heal();
    }

    fn start_cases(&mut self) -> Vec<Case> {
        let start = |(number, (fate, way, caches))| {
            let lock = format!("/revoked-lock-{number}");
            let times = SharedTimes::default();
            let reads = Arc::clone(&times);
            let writes = Arc::clone(&times);
            let holder = self.start_holder_with(&lock, way, 0, move |client, lock| async move {
                if caches {
                    read_cached_file(client, lock, reads).await;
                }
            });
            self.wait_until(CONVERGENCE_LIMIT_MS, |_| holder.has_acquired());
            let successor =
                self.start_holder_with(&lock, Way::ANY, 0, |client, lock| write_file(client, lock, writes));
            Case { fate, way, caches, holder, successor, times }
        };
        HOLDERS.into_iter().enumerate().map(start).collect()
    }

    pub(super) fn prompt_ms(&self) -> u64 {
        PROMPT_MS + SYNCS * self.sync_ms + if self.plan.far_apart { FAR_APART_MS } else { 0 }
    }
}

impl Case {
    fn is_over(&self) -> bool {
        let times = self.times.lock();
        times.returned_ms.is_some() && times.written_ms.is_some()
    }

    fn check(&self, due_ms: u64) -> Result<(), String> {
        let old = self.holder.tenure();
        let new = self.successor.tenure();
        let times = *self.times.lock();
        if new.acquired_ms.is_some_and(|acquired_ms| acquired_ms < old.trusted_ms) {
            return Err(format!("two clients trusted its lock at once: {old:?} and {new:?}"));
        }
        if times.returned_ms.is_some_and(|returned_ms| returned_ms < old.trusted_ms) {
            return Err(format!("it still trusted its lock after the call had returned: {old:?}, {times:?}"));
        }
        if self.caches
            && (times.missed_ms.is_none() || times.written_ms.is_some_and(|at| Some(at) < times.missed_ms))
        {
            return Err(format!("its cache was stale, or never answered: {times:?}"));
        }
        let told_ms = if self.fate == Fate::Connected { old.lost_ms } else { Some(0) };
        let steps = [
            ("it was told", told_ms),
            ("its successor got the lock", new.acquired_ms),
            ("the call returned", times.returned_ms),
        ];
        match steps.into_iter().find(|(_, at_ms)| at_ms.is_none_or(|at_ms| at_ms > due_ms)) {
            Some((step, at_ms)) => Err(format!("{step} at {at_ms:?}, which was due by {due_ms} ms")),
            None => Ok(()),
        }
    }
}

fn holders_and_caches(state: &State) -> Vec<u64> {
    let locks = (0..LOCKS).filter_map(|key| state.lock(&Path::parse(&lock(key)).ok()?));
    let holders = locks.flat_map(|lock| lock.holders().map(|(session, _, _)| session));
    holders.chain(state.cached_subtrees().map(|(session, _)| session)).map(|session| session.0).collect()
}

/// Asks random replicas until one has ended the session, which must be gone then.
async fn end_session(application: Application, session: u64, times: SharedTimes) {
    let mut random = StdRng::seed_from_u64(application.seed ^ session);
    let settings =
        application.settings(OWNER, Route::Any, &mut random).deadline(Duration::from_millis(PATIENCE_MS));
    application.watch.revokes(session);
    let address = loop {
        let address = &application.addresses[random.random_range(0..application.addresses.len())];
        match settings.end_session(address, session).await {
            Ok(_) | Err(Error::NotFound { .. }) => break address,
            Err(_) => sleep(RETRY).await,
        }
    };
    times.lock().returned_ms = Some(now_ms());
    if settings.show_session(address, session).await.is_ok() {
        application
            .watch
            .report(format!("session {session} exists after the call that ended it has returned"));
    }
}

/// The directory that the holder of a lock caches, and the file that its successor creates there.
fn guarded_by(lock: &str) -> (String, String) {
    (format!("{lock}-data"), format!("{lock}-data/file"))
}

async fn read_cached_file(client: Client, lock: String, times: SharedTimes) {
    let (directory, file) = guarded_by(&lock);
    let cache = loop {
        match client.cache(&directory).await {
            Ok(cache) => break cache,
            Err(_) => sleep(RETRY).await,
        }
    };
    loop {
        let began_ms = now_ms();
        if let Ok(false) = cache.exists(&file).await {
            times.lock().missed_ms = Some(began_ms);
        }
        sleep(READ_PAUSE).await;
    }
}

async fn write_file(client: Client, lock: String, times: SharedTimes) {
    while client.set(guarded_by(&lock).1, "new").parents().await.is_err() {
        sleep(RETRY).await;
    }
    times.lock().written_ms = Some(now_ms());
}
