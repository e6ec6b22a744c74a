//! A client that keeps a TTL check passing, and sometimes lets it lapse (guarantee U-4).

use std::time::Duration;

use rand::RngExt;
use serde_json::json;
use tokio::time::sleep;

use super::client::Client;
use crate::engine::now_ns;

const TTL: Duration = Duration::from_secs(5);
/// How long a heartbeat must last. The leader's clock may run fast, and its successor may already have begun to count.
const TRUSTED_NS: u64 = TTL.as_nanos() as u64 / 2;

impl Client {
    pub(super) async fn beat(mut self) {
        let id = format!("beating-{}", self.application.incarnation);
        let service =
            json!({ "Name": "beating", "ID": id, "Port": 80, "Check": { "TTL": format!("{TTL:?}") } });
        let service = service.to_string();
        while self.call("PUT /v1/agent/service/register", &service).await.is_none() && self.goes_on().await {}
        while self.goes_on().await {
            let asked = now_ns();
            if self.call(&format!("PUT /v1/agent/check/pass/service:{id}"), "").await.is_some()
                && self.goes_on().await
                && let Some(passing) = self.call("GET /v1/health/service/beating?passing", "").await
                && now_ns() < asked + TRUSTED_NS
            {
                let passes =
                    passing.body.as_array().into_iter().flatten().any(|it| it["Service"]["ID"] == id);
                self.demand("Consul heartbeats", passes, || {
                    format!("{id} does not pass at {} ns, despite its heartbeat at {asked} ns", now_ns())
                });
            }
            if self.random.random_ratio(1, 8) {
                self.touch_acls().await;
                // The next heartbeat races with the expiry.
                sleep(TTL.mul_f64(self.random.random_range(0.7..1.1))).await;
            }
        }
    }

    /// Returns when all checks have lapsed, and all sessions have expired.
    pub(super) async fn wait_for_expiries(mut self) {
        for request in ["GET /v1/health/service/beating?passing", "GET /v1/session/list"] {
            while self.call(request, "").await.is_none_or(|answer| answer.body != json!([])) {
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}
