//! The clients of mounted directories, and the operator who makes their maps stale.
//!
//! One directory is spread over all cells from the start. In addition, the operator creates one directory per *round*,
//! and mounts it in other cells several times while clients only read it. Then the clients write there, often before
//! the operator has finished.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_checkers::history::{Call, Outcome};
use bramah_client::{Client, Error, Route};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::{CELLS, pause, persist};
use crate::storm::application::Application;
use crate::storm::locks;

/// The names of all mounted directories begin with this.
pub(super) const MOUNTED: &str = "/mounted-";
/// The number of counters in each.
pub(super) const COUNTERS: u64 = 12;

/// The directory of a round. That of round 0 never moves.
pub(super) fn directory(round: u64) -> String {
    format!("{MOUNTED}{round}")
}

pub(super) fn counter(round: u64, number: u64) -> String {
    format!("{}/{number}", directory(round))
}

#[derive(Default)]
pub(super) struct Rounds {
    /// The latest round whose directory exists.
    begun: AtomicU64,
    /// The latest round in which clients may write.
    writable: AtomicU64,
    /// How often a mount was added or removed.
    pub(super) changes: AtomicU64,
}

pub(super) async fn move_mounts(application: Application, rounds: Arc<Rounds>) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let client = application.connect(Route::Any, &mut random).await;
    let mut round = 0;
    while pause(&application, &mut random).await {
        round += 1;
        let path = directory(round);
        let created = persist(|| client.mkdir_all(&*path)).await;
        rounds.begun.store(round, Relaxed);
        let head_start = Duration::from_millis(random.random_range(0..4_000));
        let (moved, ()) = tokio::join!(move_mount(&client, &path, &rounds, &mut random), async {
            sleep(head_start).await;
            rounds.writable.store(round, Relaxed);
        });
        match created.and(moved) {
            Ok(()) => {}
            Err(Error::InvalidArgument { message }) if message.contains("it is not empty") => {}
            Err(error) => {
                application.watch.report(format!("{path} cannot be mounted or unmounted: {error:?}"))
            }
        }
        sleep(Duration::from_secs(1)).await;
    }
}

async fn move_mount(client: &Client, path: &str, rounds: &Rounds, random: &mut StdRng) -> Result<(), Error> {
    let mut cells = Vec::new();
    for change in 0..random.random_range(2..6) {
        let adds = change % 2 == 0;
        if adds {
            cells = CELLS.to_vec();
            cells.shuffle(random);
            // A mount in the home alone would be none.
            cells.truncate(random.random_range(1 + usize::from(cells[0] == CELLS[0])..=CELLS.len()));
        }
        let run = async |adds| match adds {
            true => persist(|| client.mount(path, cells.clone())).await,
            false => persist(|| client.unmount(path)).await,
        };
        let result = run(adds).await;
        // Clients may have written between an interrupted attempt and its repetition.
        if result.as_ref().is_err_and(|error| error.to_string().contains("stays closed")) {
            run(!adds).await?;
        }
        result?;
        rounds.changes.fetch_add(1, Relaxed);
        sleep(Duration::from_millis(random.random_range(0..600))).await;
    }
    Ok(())
}

/// An application with two callers.
pub(super) async fn work(application: Application, rounds: Arc<Rounds>) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let client = application.connect(Route::Any, &mut random).await;
    let [one, other] =
        [0, 1].map(|number| Caller::new(&application, &client, number).work(&rounds, random.random()));
    tokio::join!(one, other);
    client.close().await;
}

/// Makes one call at a time, and records it.
pub(super) struct Caller<'a> {
    application: &'a Application,
    client: &'a Client,
    number: u32,
}

impl<'a> Caller<'a> {
    /// `number` is below 10, and unique within the application.
    pub(super) fn new(application: &'a Application, client: &'a Client, number: u32) -> Self {
        Self { application, client, number: application.incarnation * 10 + number }
    }

    async fn work(self, rounds: &Rounds, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        while pause(self.application, &mut random).await {
            let number = random.random_range(0..COUNTERS);
            let round = if random.random_ratio(1, 3) { 0 } else { rounds.writable.load(Relaxed) };
            match random.random_range(0..10) {
                0..6 => drop(self.add(&counter(round, number)).await),
                6..9 => drop(self.read(&counter(rounds.begun.load(Relaxed), number)).await),
                _ => self.lock(round, &mut random).await,
            }
        }
    }

    async fn lock(&self, round: u64, random: &mut StdRng) {
        let request = self.client.lock(format!("{}/lock", directory(round))).within(Duration::from_secs(1));
        if let Ok(held) = request.await {
            locks::hold(self.application, self.client, &format!("caller {}", self.number), held, 10, random)
                .await;
        }
    }

    pub(super) async fn add(&self, path: &str) -> Outcome {
        self.record(path, Call::Add { delta: 1 }, async { self.client.counter(path).increment(1).await })
            .await
    }

    pub(super) async fn read(&self, path: &str) -> Outcome {
        self.record(path, Call::Read, async { self.client.counter(path).get().await }).await
    }

    async fn record(
        &self,
        path: &str,
        call: Call,
        result: impl Future<Output = Result<i64, Error>>,
    ) -> Outcome {
        let begun = self.application.recorder.begin(self.number, path, call);
        let outcome = Outcome::from(result.await);
        self.application.recorder.end(begun, outcome.clone());
        outcome
    }
}
