//! The application that runs in each region. It keeps trying to write and to lock, whether or not its cell has the mirror.

use std::time::Duration;

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_client::{Client, LockStatus, Route};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::super::pause;
use super::record::{Activity, Begun, Number, Record};
use crate::storm::application::Application;
use crate::storm::keyspace::Connection;

/// The mirrored directory and prefix, and the directory that is spread over both cells.
pub(super) const APP: &str = "/app";
pub(super) const SHARED: &str = "/shared";
pub(super) const COUNTER: &str = "/app/counter";
const FILE: &str = "/app/file";
pub(super) const APP_LOCK: &str = "/app/lock";
/// The second and the third are in different cells.
pub(super) const LOCKS: [&str; 3] = [APP_LOCK, "/shared/a", "/shared/b"];

/// How often a holder checks whether it still holds the lock, and how many times at most.
const LOOK: Duration = Duration::from_millis(50);
const LOOKS: u32 = 30;

struct Region {
    application: Application,
    client: Client,
    record: Record,
}

pub(super) async fn run(application: Application, cell: &'static str, record: Record) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let client = application.connect(Route::Any, &mut random).await;
    let region = Region { application, client, record };
    let [first, second, third] = LOCKS.map(|lock| region.contend(lock, random.random()));
    let tree = region.write_tree(random.random());
    let keys = region.write_keys(random.random());
    tokio::join!(first, second, third, tree, keys, region.watch(cell));
}

impl Region {
    fn check(&self, begun: Begun, value: Option<u64>) {
        if let Some(anomaly) = value.and_then(|value| self.record.end(begun, value)) {
            self.application.watch.report(anomaly);
        }
    }

    async fn write_tree(&self, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        while pause(&self.application, &mut random).await {
            let begun = self.record.begin(Number::Counter);
            self.check(begun, self.client.counter(COUNTER).increment(1).await.ok().map(i64::unsigned_abs));
            let begun = self.record.begin(Number::TreeRevision);
            self.check(begun, self.client.set(FILE, "").await.ok().map(|written| written.revision));
        }
    }

    async fn write_keys(&self, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut connection = Connection::new(&self.application, 0);
        while pause(&self.application, &mut random).await {
            let then = vec![Step::Put { key: FILE.into(), value: Some("1".into()), lease: 0 }];
            let begun = self.record.begin(Number::KeyRevision);
            let reply = connection.call(Request { then, ..Request::default() }).await;
            self.check(begun, reply.ok().map(|reply| reply.revision.unsigned_abs()));
        }
    }

    async fn contend(&self, lock: &'static str, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        while pause(&self.application, &mut random).await {
            let begun = self.record.begin(Number::LockGeneration);
            let Ok(held) = self.client.lock(lock).within(Duration::from_secs(2)).await else { continue };
            if held.status() != LockStatus::Held {
                continue;
            }
            self.check(begun, (lock == APP_LOCK).then_some(held.sequencer().generation));
            if let Some(anomaly) = (lock == APP_LOCK).then(|| self.record.fence(held.sequencer())).flatten() {
                return self.application.watch.report(anomaly);
            }
            let tenure = self.record.acquire(lock);
            let mut looks = random.random_range(0..LOOKS);
            // During a disaster, the holder keeps the lock for as long as it trusts it.
            while held.status() == LockStatus::Held && looks > 0 {
                if !self.record.is_latest(lock, tenure) {
                    return self.application.watch.report(format!("{lock} has two holders"));
                }
                sleep(LOOK).await;
                looks -= u32::from(!self.record.is_in_disaster());
            }
            let _ = held.release().await;
        }
    }

    async fn watch(&self, cell: &'static str) {
        let mut watch = loop {
            match self.client.watch(COUNTER).await {
                Ok(watch) => break watch,
                Err(_) => sleep(LOOK).await,
            }
        };
        loop {
            match watch.next().await {
                Ok(_) => self.record.note(Activity::WatchingIn(cell)),
                Err(error) => {
                    return self.application.watch.report(format!("a watch in {cell} has ended: {error}"));
                }
            }
        }
    }
}
