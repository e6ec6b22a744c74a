//! What the parts of the agent share, and the calls that it makes for itself.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bramah_consul::agent_calls::{Holdings, JOIN, Join, NODE};
use bramah_consul::keeper::Keeper;
use bramah_consul::probe::Reach;
use bramah_consul::problem::{Kind, Result, invalid};
use bramah_consul::records::{Health, Probe};
use bramah_consul::request::TOKEN;
use bramah_wire::tls::ConnectSettings;
use bytes::Bytes;
use http::{Method, Request, Response};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::Config;
use crate::upstream::{Repeat, Upstream};

pub struct Options {
    pub node: String,
    /// The address of the node.
    pub advertise: String,
    pub listen: SocketAddr,
    pub dns_listen: SocketAddr,
    /// The client addresses of some replicas.
    pub replicas: Vec<String>,
    pub tls: Option<ConnectSettings>,
    pub config: Config,
    pub local: Arc<dyn Local>,
}

/// The files of the host, which may change while the agent runs. Reading them blocks.
pub trait Local: Send + Sync {
    fn config(&self) -> std::result::Result<Config, String>;
    /// The agent's own token.
    fn token(&self) -> std::result::Result<Option<String>, String>;
}

/// The last heartbeat of a check that the cell has accepted.
pub(crate) struct Accepted {
    pub(crate) token: Option<String>,
    /// `None` if the check may have changed since.
    pub(crate) status: Option<Health>,
    pub(crate) at: Instant,
}

pub(crate) struct Host {
    pub(crate) node: String,
    pub(crate) address: String,
    pub(crate) upstream: Upstream,
    pub(crate) keeper: Keeper,
    /// Whether the session that holds the agent's file is certainly alive.
    pub(crate) is_present: watch::Sender<bool>,
    pub(crate) is_leaving: watch::Sender<bool>,
    /// Turns true when the agent stops.
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) accepted: Mutex<BTreeMap<String, Accepted>>,
    /// What the cell last said of the node.
    pub(crate) remembered: Mutex<Option<Holdings>>,
    local: Arc<dyn Local>,
    config: Mutex<Config>,
    token: Mutex<Option<String>>,
}

impl Host {
    pub(crate) fn new(Options { node, advertise, config, local, .. }: Options, upstream: Upstream) -> Host {
        Host {
            node,
            address: advertise,
            upstream,
            keeper: Keeper::new(Reach::Anywhere),
            is_present: watch::Sender::new(false),
            is_leaving: watch::Sender::new(false),
            stop: watch::Sender::new(false),
            accepted: Mutex::default(),
            remembered: Mutex::default(),
            local,
            config: Mutex::new(config),
            token: Mutex::default(),
        }
    }

    pub(crate) async fn stopped(&self) {
        let _ = self.stop.subscribe().wait_for(|stop| *stop).await;
    }

    /// The agent's own token, which is empty if it has none.
    pub(crate) fn token(&self) -> String {
        self.token.lock().clone().unwrap_or_default()
    }

    /// A call with the agent's own rights.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repeat: Repeat,
    ) -> Result<Response<Bytes>> {
        let request =
            Request::builder().method(method).uri(format!("/v1/{path}")).header(NODE, self.node.as_bytes());
        let request = request.header(TOKEN, self.token()).body(body).map_err(invalid)?;
        match self.upstream.send(request, repeat).await? {
            response if response.status().is_success() => Ok(response),
            response => Err(Kind::Refused.because(String::from_utf8_lossy(response.body()))),
        }
    }

    pub(crate) async fn put(&self, path: &str, body: impl Serialize) -> Result<()> {
        let body = serde_json::to_vec(&body).map_err(invalid)?;
        self.call(Method::PUT, path, body.into(), Repeat::Always).await.map(drop)
    }

    async fn read<T: Send + 'static>(
        &self,
        read: fn(&dyn Local) -> std::result::Result<T, String>,
    ) -> Result<T> {
        let local = Arc::clone(&self.local);
        tokio::task::spawn_blocking(move || read(&*local))
            .await
            .map_err(invalid)?
            .map_err(|why| Kind::Refused.because(why))
    }

    /// Registers the node with the present configuration.
    pub(crate) async fn join(&self) -> Result<()> {
        let join = self.config.lock().join.clone();
        self.join_with(join).await
    }

    async fn join_with(&self, join: Join) -> Result<()> {
        *self.token.lock() = self.read(|local| local.token()).await?;
        let remembered = self.remembered.lock().clone();
        self.put(JOIN, Join { address: self.address.clone(), remembered, ..join }).await
    }

    /// Reads the configuration files again. If they have a mistake, nothing changes.
    pub(crate) async fn reload(&self) -> Result<()> {
        let config = self.read(|local| local.config()).await?;
        self.join_with(config.join.clone()).await?;
        *self.config.lock() = config;
        self.keep_checks();
        Ok(())
    }

    /// Gives the keeper the checks that the cell has, with the commands from the files.
    pub(crate) fn keep_checks(&self) {
        let Some(Holdings { node, services, .. }) = self.remembered.lock().clone() else { return };
        let mut checks = node.checks;
        checks.extend(services.into_iter().flat_map(|service| service.checks));
        for (id, script) in &self.config.lock().scripts {
            if let Some(definition) = checks.get_mut(id).and_then(|check| check.definition.as_mut())
                && let Probe::Script { command } = &mut definition.probe
            {
                command.clone_from(script);
            }
        }
        self.keeper.keep(checks.iter());
        self.accepted.lock().retain(|id, _| checks.contains_key(id));
    }
}
