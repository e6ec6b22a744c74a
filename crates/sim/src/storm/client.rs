//! Applications: machines whose processes use the cell through the client library, and record all answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bramah_checkers::history::{Answer, Begun, Call, Outcome};
use bramah_client::{Client, Route, SessionEvent};
use bramah_server::{CellProxy, CellProxyConfig};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::application::Application;
use super::{caller, keyspace, locks};

/// Number of calls under way in one process.
const WORKERS: u64 = 3;
/// Number of tasks in one process that compete for locks.
const CONTENDERS: u64 = 2;
/// Number of counters, and of files.
pub(super) const KEYS: u64 = 12;
/// The path of a counter.
pub(super) fn counter(key: u64) -> String {
    format!("/counter-{key}")
}

/// The path of a file.
pub(super) fn file(key: u64) -> String {
    format!("/file-{key}")
}

impl Application {
    /// The process: connects, and works until the end.
    pub(super) async fn main(self) {
        let mut random = StdRng::seed_from_u64(self.seed);
        let route = match random.random_range(0..3) {
            0 => Route::Leader,
            1 => Route::Any,
            _ => Route::Fixed(self.number as usize),
        };
        let client = match random.random_ratio(1, 4) {
            true => self.connect_by_proxy(&mut random).await,
            false => self.connect(route, &mut random).await,
        };
        let mut working = tokio::task::JoinSet::new();
        for worker in 0..WORKERS {
            let random = StdRng::seed_from_u64(self.seed.wrapping_mul(31).wrapping_add(worker));
            working.spawn(Worker::new(self.clone(), client.clone(), worker, random).work());
        }
        let mut others = tokio::task::JoinSet::new();
        others.spawn(self.clone().note_promises(client.clone()));
        let name = format!("application {} ({})", self.number, self.incarnation);
        others.spawn(self.watch.clone().follow_client(name.clone(), client.clone()));
        let seed = |part: u64| StdRng::seed_from_u64(self.seed.wrapping_mul(37).wrapping_add(part));
        for contender in 0..CONTENDERS {
            let who = format!("{name}, contender {contender}");
            working.spawn(locks::contend(self.clone(), client.clone(), who, seed(contender)));
        }
        working.spawn(locks::stay(self.clone(), client.clone(), seed(CONTENDERS)));
        working.spawn(locks::transfer(self.clone(), client.clone(), seed(CONTENDERS + 1)));
        working.spawn(caller::count(self.clone(), seed(CONTENDERS + 2)));
        if self.uses_keyspace {
            others.spawn(keyspace::work(self.clone(), seed(CONTENDERS + 3), true));
            others.spawn(keyspace::watch(self.clone(), seed(CONTENDERS + 4)));
            others.spawn(keyspace::hold_leases(self.clone(), seed(CONTENDERS + 5), keyspace::SHORTEST_TTL));
        }
        working.join_all().await;
        others.shutdown().await;
        if let Some(session) = client.session() {
            self.watch.closes(session.session);
        }
        client.close().await;
    }

    /// Starts a proxy on this machine, so that the faults of its network hit the proxy. The session shares its connection
    /// with another one for a while.
    pub(super) async fn connect_by_proxy(&self, random: &mut StdRng) -> Client {
        // A simulated machine listens on its own address, whichever it names.
        let config = CellProxyConfig::new("10.0.0.1:0", self.addresses.clone());
        let proxy = CellProxy::listen_on(config, &*self.transport, Arc::clone(&self.transport)).await;
        let proxy = proxy.expect("a simulated machine has a free port");
        let behind = Application { addresses: vec![proxy.address().to_string()], ..self.clone() };
        tokio::spawn(proxy.serve(std::future::pending()));
        let first = behind.connect(Route::Any, random).await;
        loop {
            if let Ok(client) = first.another_session().await {
                return client;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Records until when the client relies on its session.
    pub(super) async fn note_promises(self, client: Client) {
        let mut events = client.session_events();
        let promises = async {
            loop {
                tokio::time::sleep(Duration::from_millis(300)).await;
                if let Some(session) = client.session().filter(|session| !session.lease_left.is_zero()) {
                    self.watch.promised(session.session, session.lease_left);
                }
            }
        };
        let expiries = async {
            while let Some(event) = events.next().await {
                if let SessionEvent::Expired { session, .. } = event {
                    self.watch.knows_of_end(session);
                }
            }
        };
        tokio::join!(promises, expiries);
    }
}

struct Worker {
    application: Application,
    client: Client,
    number: u32,
    random: StdRng,
    /// The last known generations of files.
    generations: BTreeMap<u64, u64>,
    written: u64,
}

impl Worker {
    fn new(application: Application, client: Client, worker: u64, random: StdRng) -> Self {
        let number = application.incarnation * WORKERS as u32 + worker as u32;
        Self { application, client, number, random, generations: BTreeMap::new(), written: 0 }
    }

    /// The only worker of a process.
    async fn alone(application: Application, route: Route) -> Self {
        let mut random = StdRng::seed_from_u64(application.seed);
        let client = application.connect(route, &mut random).await;
        Self::new(application, client, 0, random)
    }

    async fn work(mut self) {
        while !self.application.stopping.load(Ordering::Relaxed) {
            let think = self.application.think.as_micros() as u64;
            let pause = self.random.random_range(0..=think);
            tokio::time::sleep(Duration::from_micros(pause)).await;
            self.call().await;
        }
    }

    async fn call(&mut self) {
        let key = self.random.random_range(0..KEYS);
        let outcome = match self.random.random_range(0..100) {
            0..40 => self.add(key).await,
            40..55 => self.read(key).await,
            55..70 => self.get(key).await,
            70..85 => self.set(key, None).await,
            85..95 => {
                let generation = self.generations.get(&key).copied().unwrap_or(0);
                self.set(key, Some(generation)).await
            }
            _ => self.delete(key).await,
        };
        tracing::trace!(worker = self.number, key, ?outcome, "an application was told");
    }

    fn told(&self, begun: Begun, result: impl Into<Outcome>) -> Outcome {
        let outcome = result.into();
        self.application.recorder.end(begun, outcome.clone());
        outcome
    }

    async fn add(&mut self, key: u64) -> Outcome {
        let path = counter(key);
        let delta = 1;
        let begun = self.application.recorder.begin(self.number, path.as_str(), Call::Add { delta });
        let added = self.client.counter(path).increment(delta).await;
        self.told(begun, added)
    }

    async fn read(&mut self, key: u64) -> Outcome {
        let path = counter(key);
        let begun = self.application.recorder.begin(self.number, path.as_str(), Call::Read);
        let value = self.client.counter(path).get().await;
        self.told(begun, value)
    }

    async fn get(&mut self, key: u64) -> Outcome {
        let path = file(key);
        let begun = self.application.recorder.begin(self.number, path.as_str(), Call::Get);
        let got = self.client.get(path).await;
        if let Ok(got) = &got {
            self.generations.insert(key, got.stat.content_generation);
        }
        self.told(begun, got)
    }

    async fn set(&mut self, key: u64, if_generation: Option<u64>) -> Outcome {
        let path = file(key);
        self.written += 1;
        let contents = format!("{}.{}", self.number, self.written);
        let call = Call::Set { contents: contents.as_str().into(), if_generation };
        let begun = self.application.recorder.begin(self.number, path.as_str(), call);
        let written = self.client.set(path, contents).if_generation(if_generation).await;
        match &written {
            Ok(written) => drop(self.generations.insert(key, written.generation)),
            Err(bramah_client::Error::GenerationMismatch { current: Some(current), .. }) => {
                self.generations.insert(key, *current);
            }
            Err(_) => {}
        }
        self.told(begun, written)
    }

    async fn delete(&mut self, key: u64) -> Outcome {
        let path = file(key);
        let begun =
            self.application.recorder.begin(self.number, path.as_str(), Call::Delete { if_generation: None });
        let deleted = self.client.delete(path).await;
        if deleted.is_ok() {
            self.generations.insert(key, 0);
        }
        self.told(begun, deleted)
    }
}

/// Writes to a counter and a file, which a healthy cell must allow.
pub(super) async fn check_writes(application: Application, done: Arc<AtomicBool>) {
    let mut worker = Worker::alone(application, Route::Any).await;
    for outcome in [worker.add(0).await, worker.set(0, None).await] {
        if !matches!(outcome, Outcome::Answered(Answer::Value { .. } | Answer::Written { .. })) {
            worker
                .application
                .watch
                .report(format!("the cell recovered, but it does not write: {outcome:?}"));
        }
    }
    worker.client.close().await;
    done.store(true, Ordering::Relaxed);
}

/// Reads every key at the end, through the one replica whose address the application has.
pub(super) async fn read_all(application: Application, done: Arc<AtomicBool>) {
    let mut worker = Worker::alone(application, Route::Fixed(0)).await;
    for key in 0..KEYS {
        for (path, outcome) in [(counter(key), worker.read(key).await), (file(key), worker.get(key).await)] {
            if !matches!(outcome, Outcome::Answered(_)) {
                let addresses = &worker.application.addresses;
                worker
                    .application
                    .watch
                    .report(format!("{addresses:?} cannot read {path} at the end: {outcome:?}"));
            }
        }
    }
    worker.client.close().await;
    done.store(true, Ordering::Relaxed);
}
