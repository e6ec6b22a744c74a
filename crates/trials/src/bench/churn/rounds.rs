//! The load: rounds that each create a session, a lock, keys, a lease, a service and a queue item under new names, and end them.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bramah_client::discovery::Instance;
use bramah_client::{Client, WorkQueue};
use bramah_etcd::methods::{LEASE_GRANT, LEASE_REVOKE, LOCK, PUT, WATCH};
use bramah_etcd::pb;
use bramah_etcd::pb::watch_request::RequestUnion;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::bench::consul::connection::Connection;

/// The service whose instances come and go behind the proxy.
pub(super) const PROXIED: &str = "web";
const COUNTER: &str = "counters/churn/rounds";
const WORKERS: usize = 128;
/// A round that an election has interrupted begins again, which also removes what it has left.
const TRIES: u32 = 30;
const TRY_LIMIT: Duration = Duration::from_secs(20);
const TRY_PAUSE: Duration = Duration::from_secs(1);
/// One round in so many leaves its lease and its session to expire. The number is a prime, so that each way has its turn.
const ABANDONS_EVERY: u64 = 17;

/// Where the load goes.
pub(super) struct Addresses {
    pub(super) replicas: Vec<String>,
    /// Consul's API at each replica.
    pub(super) consul: Vec<String>,
    pub(super) agent: String,
    pub(super) agent_dns: String,
    pub(super) cell_proxy: String,
    pub(super) proxy: String,
}

#[derive(Default)]
pub(super) struct Progress {
    next: AtomicU64,
    pub(super) done: AtomicU64,
    pub(super) repeated: AtomicU64,
}

/// Spreads the rounds evenly over the time, or runs as many as fit. It fails unless each round has counted exactly once.
pub(super) async fn run(
    addresses: &Addresses,
    rounds: u64,
    length: Duration,
    progress: &Progress,
) -> Result<()> {
    let client = Client::connect(&addresses.replicas[..]).await?;
    for directory in ["/churn", "/churn/locks", "/churn/files"] {
        client.mkdir(directory).await?;
    }
    let began = Instant::now();
    let work = async |number: usize| {
        let mut worker = None;
        while began.elapsed() < length {
            let round = progress.next.fetch_add(1, Relaxed);
            if round >= rounds {
                break;
            }
            sleep_until(began + length.mul_f64(round as f64 / rounds as f64)).await;
            for tried in 1.. {
                let attempt = async {
                    let mut own = match worker.take() {
                        Some(own) => own,
                        None => Worker::connect(addresses, number).await?,
                    };
                    own.round(round).await.map(|()| worker = Some(own))
                };
                let Err(error) = timeout(TRY_LIMIT, attempt).await.unwrap_or_else(|late| Err(late.into()))
                else {
                    break;
                };
                ensure!(tried < TRIES, "round {round} fails again and again: {error:#}");
                eprintln!("xtask: round {round} is repeated: {error:#}");
                progress.repeated.fetch_add(1, Relaxed);
                sleep(TRY_PAUSE).await;
            }
            progress.done.fetch_add(1, Relaxed);
        }
        anyhow::Ok(worker)
    };
    tokio::select! {
        done = try_join_all((0..WORKERS).map(work)) => drop(done?),
        failed = replace_instances(&client, &addresses.proxy) => failed.context("the proxy")?,
    }
    let mut connection = Connection::open(&addresses.replicas[0]).await?;
    let counted: Value = serde_json::from_str(connection.call("GET", COUNTER, "").await?.body)?;
    let expected = (0..progress.done.load(Relaxed)).filter(|round| Way::of(*round) == Way::Http).count();
    ensure!(
        counted["value"] == expected,
        "{expected} increments were acknowledged, but the counter is {counted}"
    );
    Ok(())
}

/// How a round gets its session, lock and service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Library,
    CellProxy,
    Http,
    Consul,
    Agent,
}

impl Way {
    fn of(round: u64) -> Way {
        // An agent takes one registration at a time, so a larger share would slow all rounds down.
        match round % 21 {
            0..5 => Way::Library,
            5..10 => Way::CellProxy,
            10..15 => Way::Http,
            15..20 => Way::Consul,
            _ => Way::Agent,
        }
    }
}

/// One client of each kind.
struct Worker {
    direct: Client,
    relayed: Client,
    queue: WorkQueue,
    etcd: bramah_etcd::Client,
    http: Connection,
    consul: Connection,
    agent: Connection,
    dns: UdpSocket,
}

impl Worker {
    async fn connect(addresses: &Addresses, number: usize) -> Result<Worker> {
        let replica = number % addresses.replicas.len();
        let direct = Client::connect(&addresses.replicas[..]).await?;
        let dns = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        dns.connect(&addresses.agent_dns).await?;
        Ok(Worker {
            queue: direct.work_queue(format!("/churn/queue-{number}")),
            direct,
            relayed: Client::connect(&*addresses.cell_proxy).await?,
            etcd: bramah_etcd::Client::connect_in_plain_text(&addresses.replicas[replica]).await?,
            http: Connection::open(&addresses.replicas[replica]).await?,
            consul: Connection::open(&addresses.consul[replica]).await?,
            agent: Connection::open(&addresses.agent).await?,
            dns,
        })
    }

    async fn round(&mut self, round: u64) -> Result<()> {
        let name = format!("job-{round}");
        let abandons = round.is_multiple_of(ABANDONS_EVERY);
        self.with_etcd(&name, abandons).await.context("etcd's API")?;
        self.queue.put(name.clone()).await.context("the queue")?;
        self.queue.take().await?.ack().await.context("the queue")?;
        match Way::of(round) {
            Way::Library => with_library(&self.direct, &name).await.context("the library"),
            Way::CellProxy => with_library(&self.relayed, &name).await.context("the cell proxy"),
            Way::Http => self.with_http(&name, abandons).await,
            Way::Consul => self.with_catalog(&name).await,
            Way::Agent => self.with_agent(&name, abandons).await.context("the agent"),
        }
    }

    async fn with_etcd(&self, name: &str, abandons: bool) -> Result<()> {
        let key = bytes::Bytes::from(format!("keys/{name}"));
        let (mut requests, mut responses) = self.etcd.open(WATCH).await?;
        let create = pb::WatchCreateRequest { key: key.clone(), ..Default::default() };
        requests.send(&pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })?;
        responses.next().await?;
        let lease = self.etcd.call(LEASE_GRANT, &pb::LeaseGrantRequest { ttl: 10, id: 0 }).await?.id;
        self.etcd.call(PUT, &pb::PutRequest { key, lease, ..Default::default() }).await?;
        ensure!(responses.next().await?.is_some_and(|it| !it.events.is_empty()), "the watch has no event");
        self.etcd.call(LOCK, &pb::LockRequest { name: format!("locks/{name}").into(), lease }).await?;
        if !abandons {
            self.etcd.call(LEASE_REVOKE, &pb::LeaseId { id: lease }).await?;
        }
        Ok(())
    }

    async fn with_http(&mut self, name: &str, abandons: bool) -> Result<()> {
        let http = &mut self.http;
        let opened: Value =
            serde_json::from_str(http.call("POST", "sessions?lease_ms=10000", "").await?.body)?;
        let session = format!("Bramah-Session: {}\r\n", opened["session"].as_str().context("no session")?);
        let instance = json!({ "address": "127.0.0.1", "port": 1 }).to_string();
        http.call_with("PUT", &format!("files/churn/locks/{name}?ephemeral=true"), &session, "").await?;
        http.call_with("POST", &format!("locks/churn/locks/{name}"), &session, "").await?;
        http.call_with("PUT", &format!("services/{name}/{name}"), &session, &instance).await?;
        http.call_with("POST", COUNTER, &format!("Idempotency-Key: {name}\r\n"), "").await?;
        if !abandons {
            http.call_with("DELETE", "session", &session, "").await?;
        }
        Ok(())
    }

    /// The removal of the node ends the session.
    async fn with_catalog(&mut self, name: &str) -> Result<()> {
        let consul = &mut self.consul;
        let registration = json!({
            "Node": name, "Address": "127.0.0.1", "Service": { "Service": name, "Port": 1 },
            "Check": { "CheckID": name, "Name": name, "Status": "passing" },
        });
        consul.call("PUT", "catalog/register", &registration.to_string()).await?;
        lock_in_consul(consul, name, json!({ "Node": name, "Checks": [name], "Behavior": "delete" })).await?;
        consul.call("GET", &format!("health/service/{name}?index=1"), "").await?;
        consul.call("PUT", "catalog/deregister", &json!({ "Node": name }).to_string()).await.map(drop)
    }

    async fn with_agent(&mut self, name: &str, abandons: bool) -> Result<()> {
        let agent = &mut self.agent;
        let service = json!({ "Name": name, "Port": 1, "Check": { "TTL": "1m" } });
        agent.call("PUT", "agent/service/register", &service.to_string()).await?;
        agent.call("PUT", &format!("agent/check/pass/service:{name}"), "").await?;
        let session = lock_in_consul(agent, name, json!({ "TTL": "10s", "Behavior": "delete" })).await?;
        let header = b"\0\0\x01\0\0\x01\0\0\0\0\0\0";
        let question =
            [&[name.len() as u8], name.as_bytes(), b"\x07service\x06consul\0\0\x01\0\x01"].concat();
        self.dns.send(&[header, &question[..]].concat()).await?;
        self.dns.recv(&mut [0; 512]).await?;
        if !abandons {
            agent.call("PUT", &format!("session/destroy/{session}"), "").await?;
        }
        agent.call("PUT", &format!("agent/service/deregister/{name}"), "").await.map(drop)
    }
}

/// Gives the proxy one instance after another, each at a new address and with a request. It never has more than two, because its
/// descriptors and series follow their number. Returns only if it fails.
async fn replace_instances(client: &Client, proxy: &str) -> Result<()> {
    let (instance, _server) = serve(Ipv4Addr::LOCALHOST).await?;
    let _lasting = client.registry().register(PROXIED, "lasting", instance).await?;
    sleep(TRY_PAUSE).await;
    let mut connection = Connection::open(proxy).await?;
    let mut _previous = None;
    for number in 0.. {
        let name = format!("instance-{number}");
        let (instance, server) = serve(Ipv4Addr::from_bits(0x7f01_0000 + number % (1 << 23))).await?;
        let registration = client.registry().register(PROXIED, &name, instance).await?;
        // The proxy may have closed the connection while an election held up the registration.
        if connection.call("GET", &name, "").await.is_err() {
            connection = Connection::open(proxy).await?;
            connection.call("GET", &name, "").await?;
        }
        registration.deregister().await;
        // The proxy may not know yet that this one is gone.
        _previous = Some(server);
    }
    Ok(())
}

async fn with_library(first: &Client, name: &str) -> Result<()> {
    let client = first.another_session().await?;
    let path = format!("/churn/files/{name}");
    let lock = client.lock(format!("/churn/locks/{name}")).ephemeral().await?;
    client.set(&path, "contents").await?;
    let mut watch = client.watch(&path).await?;
    client.delete(&path).await?;
    watch.next().await.context("the watch has no event")?;
    let registration = client.registry().register(name, name, Instance::new("127.0.0.1", 1)).await?;
    registration.deregister().await;
    lock.release().await?;
    client.close().await;
    Ok(())
}

/// Returns the id of the new session.
async fn lock_in_consul(consul: &mut Connection, name: &str, session: Value) -> Result<String> {
    let created: Value =
        serde_json::from_str(consul.call("PUT", "session/create", &session.to_string()).await?.body)?;
    let id = created["ID"].as_str().context("no session")?;
    consul.call("PUT", &format!("kv/locks/{name}?acquire={id}"), "holder").await?;
    Ok(id.to_owned())
}

/// An HTTP server, which runs until its handle is dropped.
async fn serve(address: Ipv4Addr) -> Result<(Instance, AbortOnDropHandle<()>)> {
    let listener = TcpListener::bind((address, 0)).await?;
    let instance = Instance::new(address.to_string(), listener.local_addr()?.port());
    let answer = async |stream: TcpStream| {
        let mut lines = BufReader::new(stream).lines();
        while let Some(line) = lines.next_line().await? {
            if line.is_empty() {
                lines.get_mut().write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await?;
            }
        }
        std::io::Result::Ok(())
    };
    let server = tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            while connections.try_join_next().is_some() {}
            connections.spawn(answer(stream));
        }
    });
    Ok((instance, AbortOnDropHandle::new(server)))
}
