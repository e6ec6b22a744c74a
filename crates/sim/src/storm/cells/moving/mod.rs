//! A storm with a live move from etcd, for which a second cell stands in (guarantee V-6).
//!
//! An operator switches back and forth while the clients of the keyspace use the cell, and one keeps writing to etcd. All their calls
//! must fit one history.

mod endings;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_etcd::keyspace::{ImportStep, Keyspace, Totals};
use bramah_etcd::methods::IMPORT;
use bramah_etcd::moving::{Order, Phase};
use bramah_etcd::snapshot::import_request;
use bramah_etcd::{Status, pb};
use bramah_machine::State;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{sleep, timeout};

use super::{NORTH, WEST, pause};
use crate::storm::application::Application;
use crate::storm::disk::HostDisk;
use crate::storm::keyspace::{self, ALL_KEYS, Connection};
use crate::storm::timeline::Kind;
use crate::storm::{CONVERGENCE_LIMIT_MS, Fault, Plan, Replica, Report, START_UP_MS, Storm, report};

/// The fault that gives a storm a move.
pub(crate) const LIVE_MOVE: &str = "live move";

/// The journal records the keyspace of this one.
const CELL: &str = NORTH;
const ETCD: &str = WEST;

/// An order is repeated after this time, because its replica may be cut off.
const ORDER_LIMIT: Duration = Duration::from_secs(10);

impl Storm {
    /// Runs such a storm from its beginning to its checks.
    pub(crate) fn run_move(plan: Plan, faults: &[Box<dyn Fault>]) -> Report {
        let mut storm = Storm::begin(Plan { replicas: 3, applications: 0, ..plan }, &[CELL, ETCD]);
        storm.run_for(START_UP_MS);
        let has_rules = |it: &Replica| it.cell().is_some_and(|cell| cell.read(State::version) >= 6);
        storm.demand(CONVERGENCE_LIMIT_MS, "the cells did not start", |it| it.replicas.iter().all(has_rules));
        let addresses = storm.addresses_of(ETCD);
        let totals = Keyspace::default().totals();
        let (_, follows) = storm.start_in(CELL, |application| follow(application, addresses, totals));
        storm.wait_for_clients(&[follows], "the cell did not follow");
        let early_disks = storm.replicas_of(ETCD).map(|it| it.disk.copy()).collect();

        // Short leases may end the standby, and then nothing is switched any more.
        let is_rough = storm.random.random_ratio(1, 3);
        // Distant replicas refuse to switch with the shortest leases.
        let ttl = is_rough.then_some(keyspace::SHORTEST_TTL * if storm.plan.far_apart { 4 } else { 1 });
        let mut clients = vec![storm.start_in(ETCD, straggle).1];
        clients.extend([(); 2].map(|()| storm.start_in(CELL, |it| use_keyspace(it, ttl)).1));
        let pause_ms = if storm.plan.far_apart { 10_000 } else { 3_000 };
        let operator = Arc::new(Operator { pause_ms, ..Operator::default() });
        clients.push(storm.start_in(CELL, |it| switch_back_and_forth(it, Arc::clone(&operator))).1);
        storm.run_faults(faults, &[]);
        storm.heal();
        operator.is_patient.store(true, Relaxed);
        storm.timeline.note(None, Kind::Healed, "all brief faults are over");
        for phase in [Phase::Following, Phase::Leading] {
            let has_ended = |it: Phase| is_rough && it == Phase::Alone;
            storm.demand(2 * CONVERGENCE_LIMIT_MS, &format!("the move did not reach {phase:?}"), |storm| {
                storm.phase_of_move().is_some_and(|it| it == phase || has_ended(it))
            });
        }
        storm.stopping.store(true, Relaxed);
        storm.wait_for_clients(&clients, "not all clients ended");
        storm.wait_until(CONVERGENCE_LIMIT_MS, |it| it.difference_of_sides().is_none());
        storm.fired.insert("switches", operator.switches.load(Relaxed));
        storm.check_move(early_disks)
    }

    /// Stops all replicas of the cell that moves, so that it has to look at the fence again.
    pub(crate) fn fail_moving_cell(&mut self, lasts_ms: u64) -> String {
        self.fired(LIVE_MOVE);
        self.fail_cell(CELL, lasts_ms)
    }

    fn phase_of_move(&self) -> Option<Phase> {
        self.newest_of(CELL)?.read(State::move_phase)
    }

    /// What the standby or the copy lacks, or the cell has found to differ.
    fn difference_of_sides(&self) -> Option<String> {
        let link = self
            .newest_of(CELL)?
            .read(|state| state.etcd_link().cloned())
            .filter(|it| it.phase != Phase::Alone)?;
        let [ours, theirs] = [CELL, ETCD].map(|name| {
            let store = self.newest_of(name)?.read(|state| state.keyspace().store().clone());
            Some((
                store.revision(),
                Vec::from_iter(
                    store.scan(&ALL_KEYS, store.revision()).flatten().map(|it| pb::KeyValue::from(&**it)),
                ),
            ))
        });
        (ours != theirs || link.difference.is_some())
            .then(|| format!("the cell has {ours:?}, and etcd {theirs:?}: {link:?}"))
    }

    fn check_move(mut self, early_disks: Vec<HostDisk>) -> Report {
        self.sample_states();
        let difference = self.difference_of_sides();
        let mut checks = Vec::from(self.journal.check(report::lease_rules(&self)));
        checks.extend([CELL, ETCD].map(|cell| self.take_digests(cell)));
        let found = checks.into_iter().flat_map(|check| check.anomalies).chain(difference);
        self.end_move(early_disks);
        let anomalies = self.watch.anomalies().into_iter().chain(found).collect();
        report::of_history(&self, self.recorder.history(), anomalies)
    }
}

async fn send(connection: &mut Connection, request: &pb::ImportRequest) -> Result<(), Status> {
    let client = connection.client().await;
    let result = timeout(ORDER_LIMIT, client.call(IMPORT, request)).await.unwrap_or(Err(Status::TIMED_OUT));
    result.map(drop).inspect_err(|status| {
        tracing::info!(%status, "an order has failed");
        connection.move_on();
    })
}

/// What `bramah etcd follow` does with an etcd that is empty.
async fn follow(application: Application, addresses: Vec<String>, totals: Totals) {
    let mut connection = Connection::new(&application, 0);
    let steps = [ImportStep::Begin, ImportStep::Finish(totals)].map(|step| import_request(1, &step));
    for request in [Order::Follow { addresses }.request()].into_iter().chain(steps) {
        if let Err(status) = send(&mut connection, &request).await {
            return application.watch.report(format!("the cell cannot follow: {status}"));
        }
    }
}

#[derive(Default)]
struct Operator {
    /// How many orders were accepted.
    switches: AtomicU64,
    /// The longest pause between two orders, so that one may come while the switch before it is under way.
    pause_ms: u64,
    /// Whether each switch gets the time to complete.
    is_patient: AtomicBool,
}

async fn switch_back_and_forth(application: Application, operator: Arc<Operator>) {
    let Operator { switches, pause_ms, is_patient } = &*operator;
    let mut connection = Connection::new(&application, 0);
    let mut random = StdRng::seed_from_u64(application.seed);
    while !application.stopping.load(Relaxed) {
        // With this cost, short leases make the cell refuse the switch, and their grants wait.
        let bcrypt_cost = (!is_patient.load(Relaxed) && random.random_ratio(1, 4)).then_some(12);
        let order = match switches.load(Relaxed) % 2 {
            0 => Order::Switch { force: true, no_root_certificate: false, bcrypt_cost },
            _ => Order::SwitchBack { bcrypt_cost },
        };
        if send(&mut connection, &order.request()).await.is_ok() {
            switches.fetch_add(1, Relaxed);
        }
        let pause_ms =
            if is_patient.load(Relaxed) { 2 * pause_ms } else { random.random_range(0..*pause_ms) };
        sleep(Duration::from_millis(pause_ms)).await;
    }
}

/// With a time to live, it also holds such leases.
async fn use_keyspace(application: Application, ttl: Option<Duration>) {
    let random = |part: u64| StdRng::seed_from_u64(application.seed ^ part);
    let mut others = tokio::task::JoinSet::new();
    others.spawn(keyspace::watch(application.clone(), random(1)));
    if let Some(ttl) = ttl {
        others.spawn(keyspace::hold_leases(application.clone(), random(2), ttl));
    }
    keyspace::work(application.clone(), random(3), true).await;
    others.shutdown().await;
}

/// A client that nobody has moved to the cell.
async fn straggle(application: Application) {
    let mut connection = Connection::new(&application, 0);
    let mut random = StdRng::seed_from_u64(application.seed);
    connection.may_meet_fence = true;
    let mut written = 0;
    while pause(&application, &mut random).await {
        written += 1;
        let put = Step::Put { key: "straggler".into(), value: Some(written.to_string().into()), lease: 0 };
        // The journal has the outcome.
        let _ = connection.call(Request::of(put)).await;
    }
}
