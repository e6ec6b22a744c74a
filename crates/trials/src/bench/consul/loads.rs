//! The loads. Their clients are spread evenly over the servers, and any failed call ends the run.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use serde_json::json;
use tokio::time::sleep;
use xtask::suite::consul::Datacenter;

use super::connection::Connection;
use crate::bench::bramah::Bramah;
use crate::bench::cell::System;
use crate::bench::load::median;
use crate::bench::usage::Usage;

const CLIENTS: usize = 256;
const KEYS: usize = 1_000;
const VALUE_BYTES: usize = 256;
const WARM_UP: Duration = Duration::from_secs(1);
const REGISTRATIONS: u16 = 5;
/// Among which the idle queries and the checks are divided.
const SERVICES: usize = 100;

pub(super) type Figures = Vec<(String, f64)>;

pub(super) struct Loads {
    pub(super) datacenter: Datacenter,
    pub(super) duration: Duration,
}

impl Loads {
    /// Each put has a new value, because an equal one changes nothing.
    pub(super) async fn puts_and_reads(&self) -> Result<Figures> {
        let padding = "x".repeat(VALUE_BYTES - 16);
        let put = async |client: &mut Connection, number: usize| {
            let path = format!("kv/bench/{}", number % KEYS);
            let value = format!("{number:016}{padding}");
            ensure!(client.call("PUT", &path, &value).await?.body.contains("true"), "a put was refused");
            Ok(())
        };
        let read = async |client: &mut Connection, number: usize| {
            client.call("GET", &format!("kv/bench/{}?consistent", number % KEYS), "").await.map(drop)
        };
        self.once_each(KEYS, &put).await?;
        Ok([self.rate("put", put).await?, self.rate("read", read).await?].concat())
    }

    /// From sending a registration until the last waiting client has it.
    pub(super) async fn fan_out(&self, clients: usize) -> Result<Figures> {
        let mut writer = self.leader().await?;
        let mut waiters = self.connect(clients).await?;
        register(&mut writer, 0, 1).await?;
        let mut times = Vec::new();
        for port in 2..2 + REGISTRATIONS {
            begin_waiting(&mut writer, 0, &mut waiters).await?;
            self.until_quiet().await?;
            times.push(wake(&mut writer, 0, port, &mut waiters).await?.as_secs_f64() * 1e3);
        }
        Ok(vec![("fan_out_ms".into(), median(times))])
    }

    /// What all servers use while queries wait.
    pub(super) async fn idle(&self, queries: usize) -> Result<Figures> {
        let mut writer = self.leader().await?;
        let mut groups = Vec::new();
        for service in 0..SERVICES {
            register(&mut writer, service, 1).await?;
        }
        for service in 0..SERVICES {
            groups.push(self.connect(queries / SERVICES).await?);
            begin_waiting(&mut writer, service, &mut groups[service]).await?;
        }
        self.until_quiet().await?;
        let cores = self.cores_during(self.duration).await?;
        let mebibytes = self.total(|usage| usage.resident_bytes)? / f64::from(1 << 20);
        // This proves that all were still waiting.
        let mut writer = self.leader().await?;
        for (service, waiters) in groups.iter_mut().enumerate() {
            wake(&mut writer, service, 2, waiters).await?;
        }
        Ok(vec![("waiting_mib".into(), mebibytes), ("waiting_cpu_percent".into(), cores * 100.0)])
    }

    /// How much a cell's log grows while each passing check gets three heartbeats.
    pub(super) async fn heartbeats(&self, bramah: &Bramah, checks: usize) -> Result<Figures> {
        self.once_each(checks, async |client, number| {
            let check = json!({ "TTL": "10m", "Status": "passing" });
            let name = format!("job-{}", number % SERVICES);
            let id = number.to_string();
            let service = json!({ "Name": name, "ID": id, "Port": 80, "Check": check });
            client.call("PUT", "agent/service/register", &service.to_string()).await.map(drop)
        })
        .await?;
        let entries = async || {
            self.until_quiet().await?;
            anyhow::Ok(bramah.status(self.datacenter.cluster.address(self.datacenter.leader()?))?.applied)
        };
        let before = entries().await?;
        self.once_each(3 * checks, async |client, number| {
            client.call("PUT", &format!("agent/check/pass/service:{}", number % checks), "").await.map(drop)
        })
        .await?;
        Ok(vec![("heartbeat_entries".into(), (entries().await? - before) as f64)])
    }

    async fn once_each(
        &self,
        count: usize,
        call: impl AsyncFn(&mut Connection, usize) -> Result<()>,
    ) -> Result<()> {
        let work = async |(first, mut client)| {
            for number in (first..count).step_by(CLIENTS) {
                call(&mut client, number).await?;
            }
            Ok(())
        };
        try_join_all((0..).zip(self.connect(CLIENTS).await?).map(work)).await.map(drop)
    }

    /// Each client makes one call after another. Those count that end within the measured time.
    async fn rate(
        &self,
        name: &str,
        call: impl AsyncFn(&mut Connection, usize) -> Result<()>,
    ) -> Result<Figures> {
        self.until_quiet().await?;
        let clients = self.connect(CLIENTS).await?;
        let start = Instant::now() + WARM_UP;
        let measured = start..start + self.duration;
        let work = async |(mut number, mut client)| {
            let mut latencies = Vec::new();
            let mut sent = Instant::now();
            while sent < measured.end {
                call(&mut client, number).await?;
                let now = Instant::now();
                latencies.extend(measured.contains(&now).then(|| now - sent));
                (number, sent) = (number + CLIENTS, now);
            }
            anyhow::Ok(latencies)
        };
        let cores = async {
            sleep(WARM_UP).await;
            self.cores_during(self.duration).await
        };
        let (latencies, cores) = tokio::try_join!(try_join_all((KEYS..).zip(clients).map(work)), cores)?;
        let mut latencies = latencies.concat();
        latencies.sort_unstable();
        let p99 = latencies.get(latencies.len() * 99 / 100).context("no call has ended in time")?;
        let rate = latencies.len() as f64 / self.duration.as_secs_f64();
        Ok(vec![
            (format!("{name}_per_second"), rate),
            (format!("{name}_p99_ms"), p99.as_secs_f64() * 1e3),
            (format!("{name}_server_cpu_us"), cores / rate * 1e6),
        ])
    }

    async fn connect(&self, count: usize) -> Result<Vec<Connection>> {
        let mut clients = Vec::new();
        for server in self.datacenter.servers.iter().cycle().take(count) {
            clients.push(Connection::open(&server.http).await?);
        }
        Ok(clients)
    }

    async fn leader(&self) -> Result<Connection> {
        Connection::open(self.datacenter.http(self.datacenter.leader()?)).await
    }

    fn total(&self, pick: fn(Usage) -> f64) -> Result<f64> {
        self.datacenter.cluster.running().map(|(_, process)| Usage::of(process.pid()).map(pick)).sum()
    }

    async fn cores_during(&self, time: Duration) -> Result<f64> {
        let before = self.total(|usage| usage.cpu_seconds)?;
        sleep(time).await;
        Ok((self.total(|usage| usage.cpu_seconds)? - before) / time.as_secs_f64())
    }

    /// Gives the servers up to 10 s to finish what they were sent.
    async fn until_quiet(&self) -> Result<()> {
        let end = Instant::now() + Duration::from_secs(10);
        while self.cores_during(Duration::from_millis(250)).await? > 0.15 && Instant::now() < end {}
        Ok(())
    }
}

/// Directly in the catalog, which spares Consul the sync of its agent.
async fn register(writer: &mut Connection, service: usize, port: u16) -> Result<()> {
    let name = format!("web-{service}");
    let body = json!({ "Node": name, "Address": "127.0.0.1", "Service": { "Service": name, "Port": port } });
    writer.call("PUT", "catalog/register", &body.to_string()).await.map(drop)
}

async fn begin_waiting(reader: &mut Connection, service: usize, waiters: &mut [Connection]) -> Result<()> {
    let path = format!("health/service/web-{service}?passing");
    let path = format!("{path}&index={}", reader.call("GET", &path, "").await?.index()?);
    try_join_all(waiters.iter_mut().map(|waiter| waiter.send("GET", &path, ""))).await.map(drop)
}

/// Gives the service another port, and returns how long it takes until all waiters have read it.
async fn wake(
    writer: &mut Connection,
    service: usize,
    port: u16,
    waiters: &mut [Connection],
) -> Result<Duration> {
    let news = format!("\"Port\":{port}");
    let began = Instant::now();
    let all = try_join_all(waiters.iter_mut().map(async |waiter| {
        let body = waiter.receive().await.context("a waiting query has failed")?.body;
        ensure!(body.contains(&news), "a query has ended without the change: {body}");
        Ok(began.elapsed())
    }));
    let ((), times) = tokio::try_join!(register(writer, service, port), all)?;
    times.into_iter().max().context("nobody waits")
}
