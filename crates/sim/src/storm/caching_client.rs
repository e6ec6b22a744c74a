//! An application that caches a few files, which it also writes and reads without the cache (guarantee C-2).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bramah_checkers::history::{Answer, Call, Contents, Outcome, Refusal};
use bramah_client::{Cache, Client, Error, Route, Stat};
use bramah_machine::planted::{self, Bug};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

use super::application::{Application, OWNER};

pub(super) const DIRECTORY: &str = "/cached";
pub(super) const FILES: u64 = 4;
/// The longest pauses between two reads of a reader, and between two writes, in milliseconds.
const READ_PAUSE_MS: u64 = 160;
const WRITE_PAUSE_MS: u64 = 1_200;
/// While one reader waits for the cell, the others may still find what they want in the cache.
const READERS: u32 = 2;
/// A reader gives up soon, so that it also reads what is left in the cache while the cell is out of reach.
const READ_LIMIT: Duration = Duration::from_millis(600);
/// The numbers of these clients in the history begin here.
const FIRST_CLIENT: u32 = 1_000_000;

/// What the storm shares with the process of such an application.
#[derive(Default)]
pub(super) struct Shared {
    /// How long its machine has been suspended in all.
    pub(super) asleep_ms: AtomicU64,
    pub(super) hits: AtomicU64,
}

/// The process: connects, and works until the end.
pub(super) async fn main(application: Application, shared: Arc<Shared>) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let client = connect(&application, &shared, &mut random).await;
    // The cell may be too old, or have no leader.
    while !application.stopping.load(Ordering::Relaxed) {
        let Ok(cache) = client.cache(DIRECTORY).await else {
            sleep(Duration::from_millis(500)).await;
            continue;
        };
        let mut working = tokio::task::JoinSet::new();
        for part in 0..=READERS {
            let worker = Worker {
                number: FIRST_CLIENT + application.incarnation * (READERS + 1) + part,
                application: application.clone(),
                client: client.clone(),
                cache: cache.clone(),
                shared: Arc::clone(&shared),
                random: StdRng::seed_from_u64(random.random()),
            };
            working.spawn(worker.work(part == READERS));
        }
        working.join_all().await;
    }
    client.close().await;
}

async fn connect(application: &Application, shared: &Arc<Shared>, random: &mut StdRng) -> Client {
    let route = if random.random_ratio(1, 3) { Route::Leader } else { Route::Any };
    // In a quarter of the caches, only some of the files fit.
    let bytes = if random.random_ratio(1, 4) { 2_500 } else { 1 << 20 };
    let started = Instant::now();
    loop {
        let shared = Arc::clone(shared);
        let clock = move || match planted::is(Bug::SleepNotCounted) {
            true => started.elapsed(),
            false => started.elapsed() + Duration::from_millis(shared.asleep_ms.load(Ordering::Relaxed)),
        };
        match application.settings(OWNER, route, random).cache_bytes(bytes).cache_clock(clock).connect().await
        {
            Ok(client) => return client,
            Err(_) => sleep(Duration::from_millis(200)).await,
        }
    }
}

struct Worker {
    number: u32,
    application: Application,
    client: Client,
    cache: Cache,
    shared: Arc<Shared>,
    random: StdRng,
}

impl Worker {
    async fn work(mut self, writes: bool) {
        for round in 0.. {
            let pause = self.random.random_range(1..=if writes { WRITE_PAUSE_MS } else { READ_PAUSE_MS });
            sleep(Duration::from_millis(pause)).await;
            if self.application.stopping.load(Ordering::Relaxed) {
                return;
            }
            let name = format!("file-{}", self.random.random_range(0..FILES));
            match writes {
                true => self.write(&format!("{DIRECTORY}/{name}"), round).await,
                false => self.read(&name).await,
            }
        }
    }

    async fn write(&mut self, path: &str, round: u64) {
        let recorder = &self.application.recorder;
        if self.random.random_ratio(1, 5) {
            let begun = recorder.begin(self.number, path, Call::Delete { if_generation: None });
            return recorder.end(begun, self.client.delete(path).await);
        }
        // The history names contents of this length by their length and checksum, which the metadata has, too.
        let contents = format!("{:>32}.{round:>32}", self.number);
        let begun = recorder.begin(self.number, path, Call::set(contents.as_str()));
        recorder.end(begun, self.client.set(path, contents).parents().await);
    }

    async fn read(&mut self, name: &str) {
        let path = format!("{DIRECTORY}/{name}");
        let way = self.random.random_range(0..10);
        let begun = self.application.recorder.begin(self.number, path.as_str(), Call::Get);
        let reading = async {
            match way {
                0 => Outcome::from(self.client.get(path.as_str()).await),
                1 | 2 => outcome_of(self.cache.list(DIRECTORY).await.map(|entries| {
                    entries.iter().find(|entry| entry.name == name).map(|entry| entry.stat.clone())
                })),
                3 => outcome_of(self.cache.stat(&path).await.map(|stat| Some(Stat::clone(&stat)))),
                4 => Outcome::from(match self.cache.open(&path).await {
                    Ok(handle) => handle.contents().await.map(Arc::unwrap_or_clone),
                    Err(error) => Err(error),
                }),
                _ => Outcome::from(self.cache.get(&path).await.map(Arc::unwrap_or_clone)),
            }
        };
        let began = Instant::now();
        let Ok(outcome) = tokio::time::timeout(READ_LIMIT, reading).await else { return };
        // A message takes at least a millisecond.
        let is_hit = began.elapsed().is_zero() && matches!(outcome, Outcome::Answered(_));
        self.shared.hits.fetch_add(is_hit.into(), Ordering::Relaxed);
        self.application.recorder.end(begun, outcome);
    }
}

/// What a read of the file would have answered, by its metadata.
fn outcome_of(found: Result<Option<Stat>, Error>) -> Outcome {
    match found {
        Ok(Some(stat)) => Outcome::Answered(Answer::Contents {
            contents: Contents::from(format!("{}B:{:016x}", stat.length, stat.checksum).as_str()),
            generation: stat.content_generation,
            revision: stat.modified_revision,
        }),
        Ok(None) => Outcome::Answered(Answer::Refused(Refusal::NotFound)),
        Err(error) => error.into(),
    }
}
