//! What decides where a proxy sends traffic: leaders that strict proxies follow (guarantee F-7), and drains.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_client::discovery::{Instance, Snapshot};
use bramah_client::{Error, Route, Sequencer};
use bramah_proxy::internal::StrictLeader;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::Storm;
use super::application::Application;
use crate::engine::system_clocks;

const PROXIES: usize = 2;
/// How often a proxy forwards something.
const TRAFFIC_EVERY: Duration = Duration::from_millis(20);

impl Storm {
    /// Runs candidates, proxies and an operator for some time. They use names of their own, because an earlier strike may still run.
    pub fn route_traffic(&mut self, fault: &'static str, lasts_ms: u64) {
        let service = format!("s{}", self.now_ms());
        let newest = Arc::<AtomicU64>::default();
        let election = format!("/{service}");
        let mut hosts = vec![
            self.start_client(None, |application| lead(application, election.clone())),
            self.start_client(None, |application| drain(application, service)),
        ];
        for _ in 0..PROXIES {
            hosts.push(self.start_client(None, |application| {
                forward(application, election.clone(), Arc::clone(&newest))
            }));
        }
        self.later(lasts_ms, move |storm| {
            hosts.into_iter().for_each(|host| storm.engine.kill(host));
            storm.fired_if(fault, newest.load(Relaxed) > 0);
        });
    }
}

/// Begins one term after the other. Most are long enough for a proxy to use them.
async fn lead(application: Application, election: String) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let election = application.connect(Route::Any, &mut random).await.election(election);
    loop {
        let leadership = election.campaign("primary:1").await;
        sleep(Duration::from_millis(random.random_range(500..5_000))).await;
        drop(leadership);
    }
}

/// `newest` is the latest generation to which any proxy has forwarded.
async fn forward(application: Application, election: String, newest: Arc<AtomicU64>) {
    let client = application.connect(Route::Any, &mut StdRng::seed_from_u64(application.seed)).await;
    let leader =
        StrictLeader::follow(client, &election, || Duration::from_nanos(system_clocks().monotonic_ns)).await;
    loop {
        if let Some(Ok(Sequencer { generation, .. })) = leader.sequencer().map(|text| text.parse())
            && let later = newest.fetch_max(generation, Relaxed)
            && later > generation
        {
            return application
                .watch
                .report(format!("a strict proxy fed term {generation} after another fed {later}"));
        }
        sleep(TRAFFIC_EVERY).await;
    }
}

async fn drain(application: Application, service: String) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let registry = application.connect(Route::Any, &mut random).await.registry();
    let weight = |snapshot: &Snapshot| snapshot.get(&service, "a").map(|it| it.instance.weight);
    let mut round = async || {
        let _registration = registry.register(&service, "a", Instance::new("instance", 1)).await?;
        let mut follower = registry.follow(&service).await?;
        for wanted in [0, 1].into_iter().cycle() {
            match wanted {
                0 => registry.drain(&service, "a").await?,
                _ => drop(registry.undrain(&service, "a").await?),
            }
            // The instance is missing while its session is replaced.
            if let Some(found) = weight(&*registry.lookup(&service).await?).filter(|found| *found != wanted) {
                application.watch.report(format!("an instance has the weight {found} instead of {wanted}"));
            }
            while weight(&follower.snapshot()) != Some(wanted) && follower.changed().await.is_some() {}
            sleep(Duration::from_millis(random.random_range(0..300))).await;
        }
        Ok::<_, Error>(())
    };
    // After a call with an unknown outcome, the weight is unknown for good.
    while round().await.is_err_and(|error| !error.may_have_been_done()) {
        sleep(TRAFFIC_EVERY).await;
    }
}
