//! Clients of etcd's Lock and Election. Each asks at two replicas with one lease, and cancels the slower call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bramah_checkers::check::keyspace::RECIPES;
use bramah_etcd::{Client, Status, methods, pb};
use bytes::Bytes;
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use super::Storm;
use super::application::{Application, OWNER};

const CONTENDERS: u64 = 3;
const TTL_S: i64 = 8;
/// For this long after it asked for its lease, a client is sure to have it, whatever the clocks do.
const SAFE: Duration = Duration::from_secs(6);

impl Storm {
    /// Runs the contenders for some time.
    pub fn contend_in_keyspace(&mut self, fault: &'static str, lasts_ms: u64) {
        let has_won = Arc::<AtomicBool>::default();
        let won = Arc::clone(&has_won);
        let host = self.start_client(None, |application| async move {
            join_all((0..CONTENDERS).map(|number| contend(&application, number, &won))).await;
        });
        self.later(lasts_ms, move |storm| {
            storm.engine.kill(host);
            storm.fired_if(fault, has_won.load(Relaxed));
        });
    }
}

async fn contend(application: &Application, number: u64, has_won: &AtomicBool) {
    let mut random = StdRng::seed_from_u64(application.seed ^ number);
    while !application.stopping.load(Relaxed) {
        if let Ok(Ok(())) = timeout(SAFE, round(application, &mut random)).await {
            has_won.store(true, Relaxed);
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn round(application: &Application, random: &mut StdRng) -> Result<(), Status> {
    let mut connect = async || {
        let address = &application.addresses[random.random_range(0..application.addresses.len())];
        Client::connect(&*application.transport, address).await?.with_token(&application.key.token(OWNER))
    };
    let one = connect().await?;
    let other = connect().await?;
    let asked = Instant::now();
    let name = Bytes::from_static(RECIPES);
    let lease = one.call(methods::LEASE_GRANT, &pb::LeaseGrantRequest { ttl: TTL_S, id: 0 }).await?.id;
    let lock = pb::LockRequest { name: name.clone(), lease };
    let campaign = pb::CampaignRequest { name: name.clone(), lease, value: "candidate".into() };
    let holding = async {
        let key = tokio::select! {
            biased;
            locked = one.call(methods::LOCK, &lock) => locked?.key,
            elected = other.call(methods::CAMPAIGN, &campaign) => elected?.leader.unwrap_or_default().key,
        };
        sleep(Duration::from_millis(random.random_range(50..400))).await;
        let holder = match one.call(methods::LEADER, &pb::LeaderRequest { name }).await {
            Err(status) if status.message == "election: no leader" => None,
            leader => leader?.kv.map(|holder| holder.key),
        };
        if holder.as_ref() != Some(&key) && asked.elapsed() < SAFE {
            application
                .watch
                .report(format!("{key:?} was granted a lock of etcd, but then {holder:?} had it"));
        }
        Ok(())
    };
    let held = holding.await;
    one.call(methods::LEASE_REVOKE, &pb::LeaseId { id: lease }).await?;
    held
}
