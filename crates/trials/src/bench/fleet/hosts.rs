//! A process with many real agents, each with its own connections. It has no ports, and keeps their ledgers nowhere.
//!
//! It prints a line when all serve. A line on its input then starts the changes, after which it prints their latencies.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bramah_agent::config::File;
use bramah_agent::{Agent, Config, Ledger, Local, Options, Ports};
use bramah_client::Client;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Request;
use lexopt::ValueExt;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, interval, sleep, timeout};

use super::INSTANCES_OF_SERVICE;

/// As in the largest fleet of which HashiCorp reports.
const SERVICES_OF_100_HOSTS: usize = 172;
/// The default of `bramah agent`.
const LEASE: Duration = Duration::from_secs(12);
const STARTS_AT_ONCE: usize = 16;
/// A change of which no watcher hears counts with this latency.
const LATENCY_LIMIT: Duration = Duration::from_secs(30);

struct NoFiles;

impl Local for NoFiles {
    fn config(self: Arc<Self>) -> BoxFuture<'static, Result<Config, String>> {
        Box::pin(async { Err("there are no files".to_owned()) })
    }

    fn token(self: Arc<Self>) -> BoxFuture<'static, Result<Option<String>, String>> {
        Box::pin(async { Ok(None) })
    }

    fn save(self: Arc<Self>, _: Vec<u8>) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }
}

/// The hosts of this process, and their services.
struct Group {
    number: usize,
    hosts: usize,
    replicas: Vec<String>,
}

pub(super) fn instances_of(hosts: usize) -> usize {
    hosts * SERVICES_OF_100_HOSTS / 100 * INSTANCES_OF_SERVICE
}

/// The arguments are the addresses of the cell, the number of the group, and that of its hosts.
pub(crate) fn run(mut arguments: lexopt::Parser) -> Result<ExitCode> {
    let replicas = arguments.value()?.string()?.split(',').map(str::to_owned).collect();
    let group = Group { replicas, number: arguments.value()?.parse()?, hosts: arguments.value()?.parse()? };
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(group.run())
}

impl Group {
    async fn run(&self) -> Result<ExitCode> {
        let starts = stream::iter(0..self.hosts).map(|host| self.start(host));
        let agents: Vec<Agent> = starts.buffered(STARTS_AT_ONCE).try_collect().await?;
        let mut heard = Vec::new();
        for service in 0..instances_of(self.hosts) / INSTANCES_OF_SERVICE {
            let path = format!("health/service/{}", self.service(service));
            heard.push(watcher(agents[service % self.hosts].clone(), path).await?);
        }
        let _list = watcher(agents[0].clone(), "catalog/services".to_owned()).await?;
        println!("{}", json!([]));
        loop {
            let order = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await?;
            let Some(order) = order else { return Ok(ExitCode::SUCCESS) };
            let (first, changes, pause_ms): (usize, usize, u64) = serde_json::from_str(&order?)?;
            let mut pace = interval(Duration::from_millis(pause_ms));
            let mut latencies = Vec::new();
            for change in first..first + changes {
                pace.tick().await;
                let instances = instances_of(self.hosts);
                // This step is a prime, so each instance has its turn.
                let instance = change * 7_919 % instances;
                let verb = ["warn", "pass"][change / instances % 2];
                let path = format!("/v1/agent/check/{verb}/service:instance-{instance}");
                let agent = agents[instance % self.hosts].clone();
                latencies.push(tokio::spawn(latency_ms(
                    agent,
                    path,
                    heard[instance / INSTANCES_OF_SERVICE].subscribe(),
                )));
            }
            let latencies =
                join_all(latencies).await.into_iter().map(|it| it?).collect::<Result<Vec<f64>>>()?;
            println!("{}", json!(latencies));
        }
    }

    fn service(&self, service: usize) -> String {
        format!("service-{}-{service}", self.number)
    }

    async fn start(&self, host: usize) -> Result<Agent> {
        let services = (host..instances_of(self.hosts)).step_by(self.hosts).map(|instance| {
            json!({
                "id": format!("instance-{instance}"), "name": self.service(instance / INSTANCES_OF_SERVICE), "port": 8080, "tags": ["v1"],
                "check": { "ttl": "24h", "status": "passing" },
            })
        });
        let text = json!({ "services": Vec::from_iter(services) }).to_string();
        let file = File { name: "services.json".to_owned(), text, has_settings: false };
        let agent = Agent::new(Options {
            node: format!("host-{}-{host}", self.number),
            replicas: self.replicas.clone(),
            transport: bramah_agent::transport(None).map_err(|why| anyhow!(why))?,
            config: Config::read(&[file], &Default::default()).map_err(|why| anyhow!(why))?,
            ledger: Some(Ledger::open(None, None).map_err(|why| anyhow!(why))?),
            local: Arc::new(NoFiles),
        });
        let client = Client::builder().addresses(&self.replicas[..]).lease(LEASE).connect().await?;
        agent.attach(client, format!("127.{}.{}.{}", self.number + 1, host / 250, host % 250 + 1));
        let running = agent.clone();
        tokio::spawn(
            async move { eprintln!("an agent has ended: {:?}", running.run(Ports::default()).await) },
        );
        timeout(Duration::from_secs(120), agent.ready()).await.context("an agent does not serve")?;
        Ok(agent)
    }
}

/// Starts a blocking query through an agent. The result has the last index that it has seen.
async fn watcher(agent: Agent, path: String) -> Result<watch::Sender<u64>> {
    let ask = async move |index: u64| {
        let response = agent
            .answer(Request::get(format!("/v1/{path}?stale&wait=2m&index={index}")).body(Bytes::new())?)
            .await;
        let index = response
            .headers()
            .get("x-consul-index")
            .with_context(|| format!("{path}: {:?}", response.body()))?;
        anyhow::Ok(index.to_str()?.parse::<u64>()?)
    };
    let heard = watch::Sender::new(ask(0).await?);
    let sender = heard.clone();
    tokio::spawn(async move {
        loop {
            let index = *sender.borrow();
            match ask(index).await {
                Ok(next) => drop(sender.send_if_modified(|known| std::mem::replace(known, next) != next)),
                Err(_) => sleep(Duration::from_secs(1)).await,
            }
        }
    });
    Ok(heard)
}

async fn latency_ms(agent: Agent, path: String, mut heard: watch::Receiver<u64>) -> Result<f64> {
    let began = Instant::now();
    let request = Request::put(&path).body(Bytes::new())?;
    let hearing = async {
        let _ = timeout(LATENCY_LIMIT, heard.changed()).await;
        began.elapsed()
    };
    let (response, latency) = tokio::join!(agent.answer(request), hearing);
    ensure!(response.status().is_success(), "{path}: {:?}", response.body());
    Ok(latency.as_secs_f64() * 1e3)
}
