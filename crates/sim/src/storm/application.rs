//! What all simulated clients share: how they connect, and where they record what they see.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bramah_checkers::history::Recorder;
use bramah_client::{Client, ClientBuilder, Route};
use bramah_wire::transport::Transport;
use rand::RngExt;
use rand::rngs::StdRng;

use super::journal::Journal;
use super::key::Key;
use super::observations::Observations;
use super::watch::Watch;

/// The principal of all applications, which may read what ACLs hide from others.
pub(super) const OWNER: &str = "owner";
/// Timeout of a call.
const CALL_LIMIT: Duration = Duration::from_secs(6);

/// What the process of an application needs.
#[derive(Clone)]
pub(super) struct Application {
    pub(super) number: u32,
    /// Unique among the processes of this storm, so that the values that it writes are unique, too.
    pub(super) incarnation: u32,
    pub(super) seed: u64,
    pub(super) addresses: Vec<String>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) recorder: Recorder,
    pub(super) watch: Watch,
    pub(super) observations: Observations,
    pub(super) journal: Journal,
    /// Whether it also has clients of etcd's protocol.
    pub(super) uses_keyspace: bool,
    /// Whether the storm has clients of Consul's API.
    pub(super) uses_consul: bool,
    /// Signs tokens.
    pub(super) key: Key,
    /// Maximum pause of a worker between two calls.
    pub(super) think: Duration,
    /// Set when no further calls should begin.
    pub(super) stopping: Arc<AtomicBool>,
}

impl Application {
    pub(super) async fn connect(&self, route: Route, random: &mut StdRng) -> Client {
        self.connect_as(OWNER, route, random).await
    }

    /// Opens a session of this principal.
    pub(super) async fn connect_as(&self, principal: &str, route: Route, random: &mut StdRng) -> Client {
        loop {
            match self.settings(principal, route, random).connect().await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
            }
        }
    }

    /// The settings of a client of this principal.
    pub(super) fn settings(&self, principal: &str, route: Route, random: &mut StdRng) -> ClientBuilder {
        let began = tokio::time::Instant::now();
        Client::builder()
            // The client's own clock asks the kernel directly, and so would measure real time.
            .cache_clock(move || began.elapsed())
            .token(self.key.token(principal))
            .addresses(&self.addresses[..])
            .transport(Arc::clone(&self.transport))
            .seed(random.random())
            .name(format!("application {}", self.number))
            .route(route)
            .deadline(CALL_LIMIT)
    }
}
