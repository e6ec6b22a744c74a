//! Tenants that put and delete more keys than the quota of their prefix allows (guarantee N-10).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bramah_checkers::check::keyspace::{Request, Step};
use bramah_machine::keyspace::KeyRange;
use bramah_server::internal::AGENT_HEADER;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::Storm;
use super::application::{Application, OWNER};
use super::http::Http;
use super::keyspace::Connection;
use super::locks::pause;

const MAX_KEYS: u64 = 3;
const NAMES: u64 = 8;

impl Storm {
    /// Runs the tenants for some time.
    pub fn run_tenants(&mut self, fault: &'static str, lasts_ms: u64) {
        let was_full = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&was_full);
        let host = self.start_client(None, |application| async move {
            tokio::join!(
                fill(&application, "etcd", application.uses_keyspace, &shared),
                fill(&application, "consul", application.uses_consul, &shared)
            );
        });
        self.later(lasts_ms, move |storm| {
            storm.engine.kill(host);
            storm.fired_if(fault, was_full.load(Relaxed));
        });
    }
}

async fn fill(application: &Application, store: &str, is_served: bool, was_full: &AtomicBool) {
    let mut random = StdRng::seed_from_u64(application.seed);
    let http = Http::with_token(application, &application.key.token(OWNER));
    let consul = http.with(AGENT_HEADER, "tenant");
    let mut etcd = Connection::new(application, application.incarnation as usize);
    let prefix = format!("tenant-{}/", application.incarnation);
    let quota = json!({ "store": store, "prefix": prefix, "max_entries": MAX_KEYS }).to_string();
    let mut has_quota = false;
    for round in (0_u64..).take_while(|_| is_served && !application.stopping.load(Relaxed)) {
        pause(application, &mut random).await;
        let place = random.random_range(0..application.addresses.len());
        if !has_quota {
            has_quota = http.must(place, "PUT /v1/stores/quotas", &quota).await.is_ok();
            continue;
        }
        let key = format!("{prefix}{}", random.random_range(0..NAMES));
        let value = format!("{prefix}{round}");
        match (store, random.random_ratio(3, 4)) {
            ("etcd", true) => drop(
                etcd.call(Request::of(Step::Put { key: key.into(), value: Some(value.into()), lease: 0 }))
                    .await,
            ),
            ("etcd", false) => drop(etcd.call(Request::of(Step::Delete(KeyRange::key(key.into())))).await),
            (_, true) => drop(consul.ask(place, &format!("PUT /v1/kv/{key}"), &value).await),
            (_, false) => drop(consul.ask(place, &format!("DELETE /v1/kv/{key}"), "").await),
        }
        if let Ok(usage) =
            http.must(place, &format!("GET /v1/stores/usage?store={store}&prefix={prefix}"), "").await
        {
            let total = &usage["total"];
            was_full.fetch_or(total["entries"] == MAX_KEYS, Relaxed);
            if total["max_entries"] != MAX_KEYS || total["entries"].as_u64() > Some(MAX_KEYS) {
                application
                    .watch
                    .report(format!("the quota of {MAX_KEYS} keys in {store} did not hold: {total}"));
            }
        }
    }
}
