//! `bramah bench`: a load generator. A *client* is a caller that waits for its answer before its next call.
//! The clients share a few connections, which are spread evenly over the replicas.

pub(crate) mod cpu;
mod target;
mod bramah;
mod etcd;
mod generator;
mod report;
mod idle;
mod sessions;
mod cache;
mod mirror;
mod probe;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bramah_client::ClientBuilder;
use bramah_client::transport::Transport;
use bytes::Bytes;

use crate::cli::{BenchArgs, BenchRoute, Protocol, Shared, Workload};
use crate::command::helpers::connect::{cell_builder, status_of_all};
use crate::command::helpers::etcd_connection::transport;
use crate::output::{Failure, Printer};
use generator::{Measured, Plan};
use report::CpuTime;
use target::{Names, Target};

/// Runs the benchmark on its own runtime, which has one thread by default: that takes the least CPU time from
/// servers on the same machine.
pub fn run(shared: &Shared, args: &BenchArgs) -> Result<(), Failure> {
    check(args)?;
    let mut builder = match args.threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = builder.worker_threads(args.threads).enable_all().build();
    let runtime =
        runtime.map_err(|error| Failure::refused(format!("cannot start the load generator: {error}")))?;
    runtime.block_on(bench(shared, args))
}

fn check(args: &BenchArgs) -> Result<(), Failure> {
    let good = |seconds: f64| (0.0..=86_400.0).contains(&seconds);
    if !good(args.seconds) || args.seconds == 0.0 || !good(args.warmup) {
        return Err(Failure::usage(
            "--seconds must be more than 0 and --warmup at least 0, both at most 86,400",
        ));
    }
    Ok(())
}

async fn bench(shared: &Shared, args: &BenchArgs) -> Result<(), Failure> {
    let names = Arc::new(Names::new(args.keys, args.counters));
    match (args.workload, args.protocol) {
        (Workload::Idle, Protocol::Bramah) => idle::run(shared, args).await,
        (Workload::Idle, Protocol::Etcd) => {
            Err(Failure::usage("--workload idle works only with --protocol bramah"))
        }
        (Workload::Update | Workload::SerializableRead, Protocol::Bramah) => {
            Err(Failure::usage(target::ONLY_FOR_ETCD))
        }
        (Workload::CachedRead, Protocol::Bramah) => cache::read(shared, args, names).await,
        (Workload::CachedWrite, Protocol::Bramah) => cache::write(shared, args, names).await,
        (Workload::CachedRead | Workload::CachedWrite, Protocol::Etcd) => {
            Err(Failure::usage("--workload cached-read and cached-write work only with --protocol bramah"))
        }
        (Workload::Mirror, Protocol::Bramah) => mirror::run(shared, args).await,
        (Workload::Mirror, Protocol::Etcd) => {
            Err(Failure::usage("--workload mirror works only with --protocol bramah"))
        }
        (Workload::Sessions, _) => sessions::run(shared, args).await,
        (Workload::Probe, _) => probe_any(shared, args, names).await,
        (_, Protocol::Bramah) => {
            let access = Access::new(shared, args, names);
            let connections =
                connect_all(args, |index| access.clone().bramah(index)).await.map_err(unavailable)?;
            connections[0].make_folder().await.map_err(unavailable)?;
            measure(shared, args, connections, access.bramah(0)).await
        }
        (_, Protocol::Etcd) => {
            let transport: Arc<dyn Transport> = Arc::new(transport(&shared.tls)?);
            let access = Access::new(shared, args, names).of_etcd(&transport).await.map_err(unavailable)?;
            let connect = |index| access.clone().etcd(Arc::clone(&transport), index);
            let connections = connect_all(args, connect).await.map_err(unavailable)?;
            measure(shared, args, connections, connect(0)).await
        }
    }
}

/// Runs the probe for `--seconds`.
async fn probe_any(shared: &Shared, args: &BenchArgs, names: Arc<Names>) -> Result<(), Failure> {
    let length = Duration::from_secs_f64(args.seconds);
    let value = Bytes::from(vec![b'x'; args.value_bytes as usize]);
    match args.protocol {
        Protocol::Bramah => {
            let builder = cell_builder(shared).deadline(shared.timeout);
            let target = bramah::Bramah::connect(builder, &shared.addresses, 0, args.route, names).await;
            let target = target.map_err(unavailable)?;
            target.make_folder().await.map_err(unavailable)?;
            // The client has its own deadline. After a little more time, no answer can come any more.
            let try_timeout = shared.timeout + Duration::from_secs(1);
            let mut writer = probe::Writer::of_client(target.clone(), try_timeout, args.keys);
            probe::run(&mut writer, length, value).await;
            target.close().await;
        }
        Protocol::Etcd => {
            let transport: Arc<dyn Transport> = Arc::new(transport(&shared.tls)?);
            let targets = shared
                .addresses
                .iter()
                .map(|address| etcd::Etcd::at(&transport, address, names.clone()))
                .collect();
            let mut writer = probe::Writer::in_turn(targets, args.try_timeout, args.keys);
            probe::run(&mut writer, length, value).await;
        }
    }
    Ok(())
}

/// How to connect to a system.
#[derive(Clone)]
struct Access {
    builder: ClientBuilder,
    addresses: Vec<String>,
    route: BenchRoute,
    names: Arc<Names>,
}

impl Access {
    fn new(shared: &Shared, args: &BenchArgs, names: Arc<Names>) -> Self {
        let builder = cell_builder(shared).deadline(shared.timeout);
        Self { builder, addresses: shared.addresses.clone(), route: args.route, names }
    }

    async fn of_etcd(mut self, transport: &Arc<dyn Transport>) -> Result<Self, String> {
        if self.route == BenchRoute::Leader {
            self.addresses = vec![etcd::leader(transport, &self.addresses, &self.names).await?];
        }
        Ok(self)
    }

    /// Connection number `index`: to each replica in turn, or to the leader.
    async fn bramah(self, index: usize) -> Result<bramah::Bramah, String> {
        bramah::Bramah::connect(self.builder, &self.addresses, index, self.route, self.names).await
    }

    async fn etcd(self, transport: Arc<dyn Transport>, index: usize) -> Result<etcd::Etcd, String> {
        let etcd = etcd::Etcd::at(&transport, &self.addresses[index % self.addresses.len()], self.names);
        etcd.client().await.map(|_| etcd)
    }
}

async fn connect_all<T>(
    args: &BenchArgs,
    connect: impl AsyncFn(usize) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    let mut connections = Vec::new();
    for index in 0..args.connections.unwrap_or(16).min(args.clients) {
        connections.push(connect(index).await?);
    }
    Ok(connections)
}

/// `another` makes one more connection, on a separate runtime.
async fn measure<T: Target>(
    shared: &Shared,
    args: &BenchArgs,
    connections: Vec<T>,
    another: impl Future<Output = Result<T, String>> + Send + 'static,
) -> Result<(), Failure> {
    if matches!(
        args.workload,
        Workload::Write | Workload::Read | Workload::Update | Workload::SerializableRead
    ) {
        generator::prepare(&connections, args).await.map_err(unavailable)?;
    }
    if args.workload == Workload::Update {
        connections[0].learn_revisions().await.map_err(unavailable)?;
    }
    let plan = Plan::new(args);
    let running = async {
        match args.workload {
            Workload::Watch => generator::run_watchers(&connections, args.clients, another, &plan).await,
            _ => generator::run(&connections, args.clients, &plan).await,
        }
    };
    let (measured, cpu) = tokio::join!(running, cpu_between(shared, args, &plan));
    let measured = measured.map_err(Failure::refused)?;
    let count = connections.len();
    let text = report::text(args, count, &measured, cpu);
    Printer { json: shared.is_json() }.answer(text, report::json(args, count, &measured, cpu))?;
    for connection in connections {
        connection.close().await;
    }
    verdict(&measured)
}

/// CPU time between the beginning and the end of the plan.
async fn cpu_between(shared: &Shared, args: &BenchArgs, plan: &Plan) -> CpuTime {
    tokio::time::sleep_until(plan.begin.into()).await;
    let servers_before = server_cpu(shared, args).await;
    let generator_before = cpu::own();
    let threads_before = cpu::Threads::of(&args.server_pids);
    tokio::time::sleep_until(plan.end.into()).await;
    let generator = cpu::own().saturating_sub(generator_before);
    let servers_after = server_cpu(shared, args).await;
    let servers = servers_before.zip(servers_after).map(|(before, after)| after.saturating_sub(before));
    let threads = threads_before.and_then(|before| Some(cpu::Threads::of(&args.server_pids)?.since(&before)));
    CpuTime { generator, servers, threads }
}

async fn server_cpu(shared: &Shared, args: &BenchArgs) -> Option<Duration> {
    if !args.server_pids.is_empty() {
        return cpu::of_processes(&args.server_pids).ok();
    }
    if args.protocol == Protocol::Etcd {
        return None;
    }
    let asked_at = Instant::now();
    let connect = cell_builder(shared);
    let replies = status_of_all(&connect, &shared.addresses, false, shared.timeout).await;
    tracing::debug!(took = ?asked_at.elapsed(), "asked the replicas for their CPU time");
    replies.into_iter().map(|(_, reply)| Some(Duration::from_micros(reply.ok()?.cpu_us))).sum()
}

fn unavailable(error: String) -> Failure {
    Failure { exit: crate::output::Exit::Unavailable, code: "unavailable".into(), message: error, next: None }
}

/// A benchmark without a successful call has no result.
fn verdict(measured: &Measured) -> Result<(), Failure> {
    match (&measured.first_error, measured.latency.is_empty()) {
        (Some(error), true) => {
            Err(Failure::refused(format!("no request succeeded; the first error: {error}")))
        }
        (None, true) => Err(Failure::refused("no request completed in time; increase --seconds")),
        _ => Ok(()),
    }
}
