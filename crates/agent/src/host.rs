//! What the parts of the agent share, and its calls to the cell.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bramah_consul::agent_calls::{CellFacts, FORWARDED, HOLDINGS, Holdings, Joined, NODE, VOUCHER};
use bramah_consul::keeper::Keeper;
use bramah_consul::probe::Reach;
use bramah_consul::problem::{Kind, Result, invalid};
use bramah_consul::records::{Health, Probe};
use bramah_consul::request::{INDEX, TOKEN, WAIT};
use bramah_wire::transport::Transport;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::{SetOnce, watch};
use tokio::time::Instant;

use crate::config::Config;
use crate::entries::Owner;
use crate::ledger::Ledger;
use crate::upstream::{Repeat, Upstream};

pub struct Options {
    pub node: String,
    /// The client addresses of some replicas.
    pub replicas: Vec<String>,
    pub transport: Arc<dyn Transport>,
    pub config: Config,
    /// Without one, the cell owns the registrations of the host.
    pub ledger: Option<Ledger>,
    pub local: Arc<dyn Local>,
}

/// The files of the host, which may change while the agent runs.
pub trait Local: Send + Sync {
    fn config(self: Arc<Self>) -> BoxFuture<'static, std::result::Result<Config, String>>;
    /// The agent's own token.
    fn token(self: Arc<Self>) -> BoxFuture<'static, std::result::Result<Option<String>, String>>;
    /// Completes when the ledger is on disk.
    fn save(self: Arc<Self>, ledger: Vec<u8>) -> BoxFuture<'static, std::result::Result<(), String>>;
}

/// The last heartbeat of a check that the cell has accepted.
pub(crate) struct Beat {
    pub(crate) token: Option<String>,
    /// `None` if the check may have changed since.
    pub(crate) status: Option<Health>,
    pub(crate) at: Instant,
}

#[derive(Clone, Copy)]
pub(crate) struct Link {
    /// Whether the session that holds the agent's file is certainly alive.
    pub(crate) is_present: bool,
    /// Whether the cell has yet to be told what is in the ledger.
    pub(crate) is_behind: bool,
}

impl Link {
    pub(crate) fn is_cut_off(&self) -> bool {
        !self.is_present || self.is_behind
    }
}

pub(crate) struct Host {
    pub(crate) node: String,
    /// The address of the node. It may be known only once the cell answers.
    pub(crate) address: SetOnce<String>,
    pub(crate) upstream: Upstream,
    pub(crate) keeper: Keeper,
    pub(crate) link: watch::Sender<Link>,
    pub(crate) is_leaving: watch::Sender<bool>,
    /// Turns true when the agent stops.
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) beats: Mutex<BTreeMap<String, Beat>>,
    /// What the cell last said of the node.
    pub(crate) remembered: Mutex<Option<Holdings>>,
    /// What the cell has refused of the files at the last join.
    pub(crate) refusals: Mutex<Joined>,
    /// How many changes the cell has refused after the agent had accepted them.
    pub(crate) dropped: AtomicU64,
    pub(crate) config: watch::Sender<Arc<Config>>,
    pub(crate) ledger: Option<Mutex<Ledger>>,
    /// Held from the change of a registration in the cell until the ledger has it too, so both see changes in one order.
    pub(crate) turn: tokio::sync::Mutex<()>,
    pub(crate) local: Arc<dyn Local>,
    /// The ledger as it is on disk.
    saved: Arc<tokio::sync::Mutex<Vec<u8>>>,
    token: Mutex<Option<String>>,
}

impl Host {
    pub(crate) fn new(Options { node, replicas, transport, config, mut ledger, local }: Options) -> Host {
        ledger.iter_mut().for_each(|ledger| ledger.accepted.configure(&config.definitions.join));
        Host {
            node,
            address: SetOnce::new(),
            upstream: Upstream::new(transport, replicas),
            keeper: Keeper::new(Reach::Anywhere).with_tls(config.check_tls.clone()),
            link: watch::Sender::new(Link { is_present: false, is_behind: ledger.is_some() }),
            is_leaving: watch::Sender::new(false),
            stop: watch::Sender::new(false),
            beats: Mutex::default(),
            remembered: Mutex::default(),
            refusals: Mutex::default(),
            dropped: AtomicU64::new(0),
            config: watch::Sender::new(Arc::new(config)),
            ledger: ledger.map(Mutex::new),
            turn: Default::default(),
            local,
            saved: Arc::default(),
            token: Mutex::default(),
        }
    }

    pub(crate) async fn stopped(&self) {
        let _ = self.stop.subscribe().wait_for(|stop| *stop).await;
    }

    pub(crate) async fn until(&self, holds: fn(&Link) -> bool) {
        let _ = self.link.subscribe().wait_for(holds).await;
    }

    pub(crate) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config.borrow())
    }

    /// What the ledger knows of the cell. Without it, the agent cannot answer during an outage.
    pub(crate) fn cell(&self) -> Option<CellFacts> {
        self.ledger.as_ref()?.lock().cell.clone()
    }

    pub(crate) async fn read_token(&self) -> Result<()> {
        let token = Arc::clone(&self.local).token().await.map_err(|why| Kind::Refused.because(why))?;
        *self.token.lock() = token;
        Ok(())
    }

    pub(crate) fn token_of(&self, owner: &Owner) -> Option<String> {
        match owner {
            Owner::Agent => self.token.lock().clone(),
            Owner::Program { token } => token.clone().or_else(|| self.config.borrow().default_token.clone()),
        }
    }

    /// A request with the rights of an owner. Only the agent itself has those of its certificate.
    pub(crate) fn request(
        &self,
        owner: &Owner,
        method: Method,
        uri: &str,
        body: Bytes,
    ) -> Result<Request<Bytes>> {
        let mut request = Request::builder().method(method).uri(uri).header(NODE, self.node.as_bytes());
        if *owner != Owner::Agent {
            let voucher = self.token_of(&Owner::Agent).unwrap_or_default();
            request = request.header(FORWARDED, "true").header(VOUCHER, voucher);
        }
        request.header(TOKEN, self.token_of(owner).unwrap_or_default()).body(body).map_err(invalid)
    }

    /// A call with the agent's own rights.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repeat: Repeat,
    ) -> Result<Response<Bytes>> {
        let request = self.request(&Owner::Agent, method, &format!("/v1/{path}"), body)?;
        match self.upstream.send(request, repeat).await? {
            response if response.status().is_success() => Ok(response),
            response => Err(Kind::Refused.because(String::from_utf8_lossy(response.body()))),
        }
    }

    pub(crate) async fn put(&self, path: &str, body: impl Serialize) -> Result<()> {
        let body = serde_json::to_vec(&body).map_err(invalid)?;
        self.call(Method::PUT, path, body.into(), Repeat::Always).await.map(drop)
    }

    /// What the cell has on the node, and the index of that. With an `index`, it waits for a change.
    pub(crate) async fn holdings(&self, index: &str) -> Result<(Option<Holdings>, String)> {
        let repeat = if index.is_empty() { Repeat::Always } else { Repeat::Waiting(WAIT.0) };
        let response =
            self.call(Method::GET, &format!("{HOLDINGS}?index={index}"), Bytes::new(), repeat).await?;
        let index = response.headers().get(INDEX).and_then(|index| index.to_str().ok());
        let holdings = serde_json::from_slice(response.body()).map_err(invalid)?;
        Ok((holdings, index.ok_or_else(|| invalid("no index"))?.to_owned()))
    }

    /// Completes when the disk has the ledger as it is now.
    pub(crate) async fn save(&self) -> Result<()> {
        let Some(ledger) = &self.ledger else { return Ok(()) };
        let mut saved = Arc::clone(&self.saved).lock_owned().await;
        let encoded = ledger.lock().encode();
        if encoded == *saved {
            return Ok(());
        }
        let writing = Arc::clone(&self.local).save(encoded.clone());
        // A task, so that the next write waits for this one even if its caller goes away.
        let written = tokio::spawn(async move {
            saved.clear();
            writing.await.map(|()| *saved = encoded)
        });
        written
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
            .map_err(|why| Kind::Unavailable { may_have_been_done: true }.because(why))
    }

    /// Gives the keeper the checks that the cell has accepted, with the commands from the files.
    pub(crate) fn keep_checks(&self) {
        let mut checks = BTreeMap::new();
        if let Some(Holdings { node, services, .. }) = &*self.remembered.lock() {
            let all = node.checks.iter().chain(services.iter().flat_map(|service| service.checks.iter()));
            checks.extend(all.map(|(id, check)| (id.clone(), check.clone())));
        }
        if let Some(ledger) = &self.ledger {
            for (id, own) in ledger.lock().accepted.kept_checks() {
                if let Some(stored) = checks.remove(id) {
                    own.status = stored.status;
                    own.output = stored.output;
                }
                checks.insert(id.clone(), own.clone());
            }
        }
        for (id, script) in &self.config().definitions.scripts {
            if let Some(definition) = checks.get_mut(id).and_then(|check| check.definition.as_mut())
                && let Probe::Script { command } = &mut definition.probe
            {
                command.clone_from(script);
            }
        }
        self.keeper.keep(&checks);
        self.beats.lock().retain(|id, _| checks.contains_key(id));
    }
}
