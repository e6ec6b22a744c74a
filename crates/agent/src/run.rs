//! Runs the parts of the agent.

use std::sync::Arc;
use std::time::Duration;

use bramah_client::Client;
use bramah_consul::problem::Problem;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response};
use tokio::time::{sleep, timeout};

use crate::entries::Owner;
use crate::host::{Host, Options};
use crate::ports::Ports;
use crate::{forward, membership, presence, watches};

/// An agent that starts during an outage serves from its ledger after this time.
const START_PATIENCE: Duration = Duration::from_secs(2);
/// A shutdown waits no longer for the cell.
const LEAVE_LIMIT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct Agent {
    host: Arc<Host>,
}

impl Agent {
    pub fn new(options: Options) -> Agent {
        Agent { host: Arc::new(Host::new(options)) }
    }

    /// Lets it join the cell with this address. The session of the client shows that the node is alive.
    pub fn attach(&self, client: Client, address: String) {
        let _ = self.host.address.set(address);
        let _ = self.host.upstream.client.set(client);
    }

    /// The address of the node, or else the one with which it last joined.
    pub fn address(&self) -> String {
        let last = || Some(self.host.ledger.as_ref()?.lock().address.clone());
        self.host.address.get().cloned().or_else(last).unwrap_or_default()
    }

    /// Completes when the agent serves.
    pub async fn ready(&self) {
        tokio::select! {
            biased;
            () = self.host.until(|link| !link.is_cut_off()) => {}
            () = sleep(START_PATIENCE), if self.host.cell().is_some() => {}
        }
    }

    /// Answers a request of Consul's API, as each of its ports does.
    pub fn answer(&self, request: Request<Bytes>) -> BoxFuture<'_, Response<Bytes>> {
        Box::pin(async { forward::answer(&self.host, request).await.unwrap_or_else(Problem::response) })
    }

    pub fn reload(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { membership::reload(&self.host).await.map_err(|problem| problem.text) })
    }

    pub fn leaves_on_terminate(&self) -> bool {
        self.host.config().leaves_on_terminate
    }

    /// Removes the node from the catalog, with the agent's own rights.
    pub fn leave(&self) -> BoxFuture<'_, Result<(), String>> {
        let leaving = async {
            let request = self.host.request(&Owner::Agent, Method::PUT, "/v1/agent/leave", Bytes::new())?;
            membership::leave(&self.host, request).await
        };
        Box::pin(async {
            if self.host.remembered.lock().is_none() {
                return Err("the agent has not joined it".to_owned());
            }
            match timeout(LEAVE_LIMIT, leaving)
                .await
                .map_err(|_| "it does not answer")?
                .map_err(|problem| problem.text)?
            {
                response if response.status().is_success() => Ok(()),
                refusal => Err(String::from_utf8_lossy(refusal.body()).into_owned()),
            }
        })
    }

    pub fn stop(&self) {
        self.host.stop.send_replace(true);
    }

    /// Runs until it is stopped, or has left the cell. Unless it has left, its session stays, so that a restart changes nothing.
    pub fn run(&self, ports: Ports) -> BoxFuture<'_, Result<(), String>> {
        let host = &self.host;
        Box::pin(async move {
            host.read_token().await.map_err(|problem| problem.text)?;
            host.keep_checks();
            let serving = async {
                tokio::select! {
                    () = self.ready() => ports.serve(host).await,
                    () = host.stopped() => {}
                }
            };
            let mut present = Box::pin(presence::stay_present(host));
            let result = tokio::select! {
                result = &mut present => result.map_err(|problem| problem.text),
                () = serving => Ok(()),
                () = presence::report_checks(host) => Ok(()),
                () = watches::run_all(host) => Ok(()),
            };
            let Some(client) = host.upstream.client.get() else { return result };
            if result.is_err() || *host.is_leaving.borrow() {
                let _ = timeout(LEAVE_LIMIT, client.clone().close()).await;
            }
            // Dropping these would close the agent's file, and its session.
            std::mem::forget((present, client.clone()));
            result
        })
    }
}
