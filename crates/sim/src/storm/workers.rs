//! Services that take a permit and an item of a work queue, and are closed at any moment (guarantees L-12, L-13, L-15, L-16).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bramah_client::{Client, Code, Delivery, Error, LockStatus, QuotaLimits, Route};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use super::Storm;
use super::application::Application;

const SERVICES: u64 = 3;
const PERMITS: usize = 2;
/// Room for the counter of a queue and two items, but not for counting their attempts.
const QUOTA_BYTES: u64 = 16;
/// The work does not look at its locks for this long.
const WORK: Duration = Duration::from_millis(300);

#[derive(Default)]
struct Record {
    /// The items of the work under way, each with its end.
    working: Vec<(u64, Instant)>,
    attempts: BTreeMap<u64, u64>,
    acknowledged: BTreeSet<u64>,
}

impl Record {
    fn begin(&mut self, &Delivery { number, attempt, .. }: &Delivery) -> Result<(), String> {
        self.working.retain(|(_, end)| *end > Instant::now());
        if self.working.len() >= PERMITS || self.working.iter().any(|(other, _)| *other == number) {
            return Err(format!("the work on item {number} began beside {:?}", self.working));
        }
        // An attempt that ends with its client does not count, so its number can come again.
        if self.acknowledged.contains(&number) || self.attempts.insert(number, attempt) > Some(attempt) {
            return Err(format!("item {number} was delivered in attempt {attempt}, which was over"));
        }
        self.working.push((number, Instant::now() + WORK));
        Ok(())
    }
}

impl Storm {
    /// Runs the services for some time.
    pub fn run_workers(&mut self, fault: &'static str, lasts_ms: u64) {
        let record = Arc::<Mutex<Record>>::default();
        let shared = Arc::clone(&record);
        let host = self.start_client(None, |application| async move {
            join_all((0..SERVICES).map(|number| redeploy(&application, number, &shared))).await;
        });
        self.later(lasts_ms, move |storm| {
            storm.engine.kill(host);
            storm.fired_if(fault, !record.lock().attempts.is_empty());
        });
    }
}

async fn redeploy(application: &Application, number: u64, record: &Arc<Mutex<Record>>) {
    let mut random = StdRng::seed_from_u64(application.seed ^ number);
    while !application.stopping.load(Relaxed) {
        let client = application.connect(Route::default(), &mut random).await;
        let application = application.clone();
        let worker = client.clone();
        let record = Arc::clone(record);
        tokio::spawn(async move { while work(&application, &worker, &record).await.is_ok() {} });
        sleep(Duration::from_millis(random.random_range(500..4_000))).await;
        client.close().await;
    }
}

async fn work(application: &Application, client: &Client, record: &Mutex<Record>) -> Result<(), Error> {
    let directory = format!("/workers-{}", application.incarnation);
    let queue = client.work_queue(format!("{directory}/queue")).retry_delay(WORK);
    let has_quota = application.seed.is_multiple_of(2) && client.status().await?.cell_version >= 8;
    // Workers are idle at times, so that they also wait in line.
    if rand::random() {
        match queue.put("item").await {
            Err(error) if error.code() != Code::QuotaExceeded => return Err(error),
            _ => {}
        }
        if has_quota {
            let limits = QuotaLimits { nodes: None, bytes: Some(QUOTA_BYTES) };
            client.set_quota(format!("{directory}/queue"), limits).await?;
        }
    }
    let permit = client.semaphore(format!("{directory}/permits"), PERMITS)?.acquire().await?;
    let Ok(delivery) = timeout(3 * WORK, queue.take()).await else { return Ok(()) };
    let delivery = delivery.inspect_err(|error| {
        if error.code() == Code::QuotaExceeded {
            application.watch.report(format!("a full queue delivered nothing: {error}"));
        }
    })?;
    let has_time = client.session().is_some_and(|session| session.lease_left > 10 * WORK);
    if !(has_time && permit.status() == LockStatus::Held && delivery.claim().is_held()) {
        return Ok(());
    }
    record.lock().begin(&delivery).unwrap_or_else(|anomaly| application.watch.report(anomaly));
    sleep(WORK).await;
    let number = delivery.number;
    // The others are given back.
    if (number + delivery.attempt).is_multiple_of(2) {
        delivery.ack().await?;
        record.lock().acknowledged.insert(number);
    }
    Ok(())
}
