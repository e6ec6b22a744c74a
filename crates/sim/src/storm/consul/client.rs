//! A client of Consul's API, which sends each call to a random replica, as a load balancer would.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bramah_checkers::check::consul::Records;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::time::timeout;

use crate::storm::application::{Application, OWNER};
use crate::storm::http::exchange;
use crate::storm::locks::pause;
use crate::storm::replica::{CLIENTS_PORT, CONSUL_PORT};

const CONNECT_LIMIT: Duration = Duration::from_secs(1);
/// Longer than a blocking query waits.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// What the clients of a storm share.
#[derive(Default)]
pub(in crate::storm) struct Ledger {
    pub(super) records: Records,
    /// When the replica at each address was last started.
    pub(super) starts: BTreeMap<String, u64>,
    /// The hosts with an agent, by the numbers of their applications.
    pub(super) machines: BTreeMap<u32, Arc<Mutex<Machine>>>,
    /// How often the clients have made each of their own checks.
    pub(super) checked: BTreeMap<&'static str, u64>,
}

/// What outlives the processes of a host.
#[derive(Default)]
pub(super) struct Machine {
    pub(super) disk: Option<Vec<u8>>,
    /// The ports that each service may have, or `None` if it may be absent. It has several after a call without an answer.
    pub(super) expected: BTreeMap<&'static str, Vec<Option<u16>>>,
}

pub(super) struct Answer {
    pub(super) is_found: bool,
    pub(super) index: u64,
    pub(super) body: Value,
}

pub(super) struct Client {
    pub(super) application: Application,
    pub(super) ledger: Arc<Mutex<Ledger>>,
    pub(super) random: StdRng,
}

impl Client {
    pub(super) fn new(application: Application, ledger: Arc<Mutex<Ledger>>) -> Self {
        Self { random: StdRng::seed_from_u64(application.seed), application, ledger }
    }

    /// Another client in the same process.
    pub(super) fn fork(&mut self) -> Self {
        let application = Application { seed: self.random.random(), ..self.application.clone() };
        Self::new(application, Arc::clone(&self.ledger))
    }

    /// Pauses, and returns whether further calls should begin.
    pub(super) async fn goes_on(&mut self) -> bool {
        pause(&self.application, &mut self.random).await;
        !self.application.stopping.load(Ordering::Relaxed)
    }

    pub(super) fn any_replica(&mut self) -> String {
        self.application.addresses[self.random.random_range(0..self.application.addresses.len())].clone()
    }

    /// Counts a check of this kind, and reports its failure.
    pub(super) fn demand(&self, kind: &'static str, holds: bool, anomaly: impl FnOnce() -> String) {
        *self.ledger.lock().checked.entry(kind).or_default() += 1;
        if !holds {
            self.application.watch.report(anomaly());
        }
    }

    /// `None` means that the call may have been done.
    pub(super) async fn call(&mut self, request: &str, body: &str) -> Option<Answer> {
        let replica = self.any_replica();
        self.call_at(&replica, request, body).await
    }

    /// Writes an ACL that no node names. That raises the index of every list, and must disturb no query.
    pub(super) async fn touch_acls(&mut self) -> Option<()> {
        let replica = self.any_replica();
        let stream = timeout(CONNECT_LIMIT, self.application.transport.connect(&replica)).await.ok()?.ok()?;
        let token = format!("authorization: Bearer {}\r\n", self.application.key.token(OWNER));
        let (status, ..) =
            timeout(ANSWER_LIMIT, exchange(stream, "PUT /v1/files/acl/unused", &token, "")).await.ok()??;
        self.demand("ACL changes", !matches!(status, 400..=404), || {
            format!("a change of an ACL got {status}")
        });
        Some(())
    }

    /// Calls the replica that has this address for Bramah's own clients.
    pub(super) async fn call_at(&self, replica: &str, request: &str, body: &str) -> Option<Answer> {
        let Application { transport, key, watch, .. } = &self.application;
        let address = replica.replace(&format!(":{CLIENTS_PORT}"), &format!(":{CONSUL_PORT}"));
        let stream = timeout(CONNECT_LIMIT, transport.connect(&address)).await.ok()?.ok()?;
        let token = format!("x-consul-token: {}\r\n", key.token(OWNER));
        let (status, head, body) =
            timeout(ANSWER_LIMIT, exchange(stream, request, &token, body)).await.ok()??;
        if !matches!(status, 200 | 404 | 429 | 500) {
            watch.report(format!("{address} answered {request} with {status} {body}"));
        }
        tracing::debug!(address, request, status, body, "Consul's API answered");
        let index =
            head.to_lowercase().lines().find_map(|it| it.strip_prefix("x-consul-index: ")?.parse().ok());
        matches!(status, 200 | 404).then(|| Answer {
            is_found: status == 200,
            index: index.unwrap_or(0),
            body: serde_json::from_str(&body).unwrap_or_default(),
        })
    }
}
