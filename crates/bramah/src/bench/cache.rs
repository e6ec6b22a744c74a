//! What a cached read costs, and what a write costs while many clients cache its file.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bramah_client::{Cache, Client, Error};
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};

use super::generator::{self, Measured, Plan};
use super::target::{KEY_FOLDER, Names, Target};
use super::{Access, unavailable};
use crate::cli::{BenchArgs, Shared};
use crate::numbers::with_separators;
use crate::output::{Failure, Printer};

/// The file that all clients cache.
const CACHED: &str = "/bench/cached";
/// How long it may take until everything is cached.
const FILL_LIMIT: Duration = Duration::from_secs(60);
/// How many reads fill a cache at the same time.
const FILLED_AT_ONCE: usize = 256;
/// One read in this many is timed, because reading the clock twice takes a third as long as the read.
const TIMED_EVERY: u64 = 101;
/// After this many reads, the task of the session gets its turn to renew the lease.
const YIELD_EVERY: u64 = 10_000;
/// Writes a second to the cached file, unless `--rate` says otherwise.
const WRITES_PER_SECOND: u32 = 10;

/// One thread reads `--keys` files from the cache of one client, in a random order.
pub(super) async fn read(shared: &Shared, args: &BenchArgs, names: Arc<Names>) -> Result<(), Failure> {
    let target = Access::new(shared, args, Arc::clone(&names)).bramah(0).await.map_err(unavailable)?;
    target.make_folder().await.map_err(unavailable)?;
    generator::prepare(std::slice::from_ref(&target), args).await.map_err(unavailable)?;
    let cache = target.client().cache(KEY_FOLDER).await?;
    let mut paths = names.keys.clone();
    paths.shuffle(&mut SmallRng::seed_from_u64(0));
    fill(&cache, &paths).await?;

    read_for(&cache, &paths, args.warmup).await?;
    let misses = cache.usage().misses;
    let began = Instant::now();
    let (reads, latency) = read_for(&cache, &paths, args.seconds).await?;
    let rate = reads as f64 / began.elapsed().as_secs_f64();
    let misses = cache.usage().misses - misses;
    target.close().await;
    let text = format!(
        "{} cached reads per second on one thread\n  {} files, {misses} misses\n  latency ns: p50 {}  p99 {}",
        with_separators(rate as u64),
        with_separators(paths.len() as u64),
        latency.value_at_quantile(0.5),
        latency.value_at_quantile(0.99),
    );
    let answer = json!({
        "workload": "cached-read",
        "keys": paths.len(),
        "seconds": args.seconds,
        "operations": reads,
        "operations_per_second": rate,
        "misses": misses,
        "latency_ns": quantiles(&latency),
    });
    Printer { json: shared.is_json() }.answer(text, answer)
}

/// The median time between two readings of the clock with nothing in between.
fn timer_cost() -> Duration {
    let mut costs: Vec<_> = (0..1_001).map(|_| Instant::now().elapsed()).collect();
    *costs.select_nth_unstable(500).1
}

/// Returns the number of reads, and the nanoseconds that some of them took, without the cost of timing them.
async fn read_for(cache: &Cache, paths: &[String], seconds: f64) -> Result<(u64, Histogram<u64>), Failure> {
    let timer = timer_cost();
    let end = Instant::now() + Duration::from_secs_f64(seconds);
    let mut latency = histogram()?;
    let mut reads = 0;
    for path in paths.iter().cycle() {
        reads += 1;
        let began = (reads % TIMED_EVERY == 0).then(Instant::now);
        std::hint::black_box(cache.get(path).await?);
        if let Some(began) = began {
            let now = Instant::now();
            latency.saturating_record((now - began).saturating_sub(timer).as_nanos() as u64);
            if now >= end {
                break;
            }
        }
        if reads % YIELD_EVERY == 0 {
            tokio::task::yield_now().await;
        }
    }
    Ok((reads, latency))
}

/// Reads the files until the cache answers all of them.
async fn fill(cache: &Cache, paths: &[String]) -> Result<(), Failure> {
    let limit = Instant::now() + FILL_LIMIT;
    while Instant::now() < limit {
        let misses = cache.usage().misses;
        for some in paths.chunks(FILLED_AT_ONCE) {
            try_join_all(some.iter().map(|path| cache.get(path))).await?;
        }
        if cache.usage().misses == misses {
            return Ok(());
        }
    }
    Err(Failure::refused("the files do not fit in the 64 MiB cache; reduce --keys or --value-bytes"))
}

/// `--clients` sessions, each with its own connection, cache one file. A caller writes it, and then all read it, which must
/// show the write and fills their caches again. Another caller writes other files all the while, from its own thread.
pub(super) async fn write(shared: &Shared, args: &BenchArgs, names: Arc<Names>) -> Result<(), Failure> {
    let access = Access::new(shared, args, names);
    let writer = access.clone().bramah(0).await.map_err(unavailable)?;
    writer.make_folder().await.map_err(unavailable)?;
    writer.client().set(CACHED, "").await?;
    let mut targets = Vec::new();
    let mut caches = Vec::new();
    for index in 0..args.clients {
        let target = access.clone().bramah(index).await.map_err(unavailable)?;
        caches.push(target.client().cache(CACHED).await?);
        targets.push(target);
    }

    let plan = Plan::new(args).unpaced();
    let (cached, others) =
        tokio::join!(write_cached(writer.client(), &caches, args, &plan), write_others(access, plan.clone()));
    let (latency, stale_reads) = cached?;
    let others = others?;
    futures_util::future::join_all(targets.into_iter().chain([writer]).map(Target::close)).await;
    let milliseconds = |of: &Histogram<u64>| {
        let [p50, p99] = [0.5, 0.99].map(|quantile| of.value_at_quantile(quantile) as f64 / 1_000.0);
        format!("{} writes, latency ms: p50 {p50:.2}  p99 {p99:.2}", with_separators(of.len()))
    };
    let text = format!(
        "{} clients cache a file; {stale_reads} of their reads were stale\n  that file: {}\n  other files: {}",
        args.clients,
        milliseconds(&latency),
        milliseconds(&others.latency),
    );
    let answer = json!({
        "workload": "cached-write",
        "clients": args.clients,
        "seconds": args.seconds,
        "operations": latency.len(),
        "latency_us": quantiles(&latency),
        "checked_reads": latency.len() * args.clients as u64,
        "stale_reads": stale_reads,
        "other_writes": others.latency.len(),
        "other_latency_us": quantiles(&others.latency),
        "errors": others.errors,
    });
    Printer { json: shared.is_json() }.answer(text, answer)
}

/// Returns the microseconds that the writes took, and how many reads were stale.
async fn write_cached(
    writer: &Client,
    caches: &[Cache],
    args: &BenchArgs,
    plan: &Plan,
) -> Result<(Histogram<u64>, u64), Failure> {
    let mut latency = histogram()?;
    let mut stale_reads = 0;
    let paths = [CACHED.to_owned()];
    let interval = Duration::from_secs(1) / args.rate.unwrap_or(WRITES_PER_SECOND);
    while latency.is_empty() || Instant::now() < plan.end {
        let next = Instant::now() + interval;
        try_join_all(caches.iter().map(|cache| fill(cache, &paths))).await?;
        let began = Instant::now();
        let written = writer.set(CACHED, vec![b'x'; args.value_bytes as usize]).await?;
        if began >= plan.begin {
            latency.saturating_record(began.elapsed().as_micros() as u64);
        }
        let is_stale = async |cache: &Cache| {
            Ok::<_, Error>(cache.get(CACHED).await?.stat.modified_revision < written.revision)
        };
        stale_reads +=
            try_join_all(caches.iter().map(is_stale)).await?.into_iter().map(u64::from).sum::<u64>();
        tokio::time::sleep_until(next.into()).await;
    }
    Ok((latency, stale_reads))
}

async fn write_others(access: Access, plan: Plan) -> Result<Measured, Failure> {
    let writing = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(|error| format!("cannot start the writer: {error}"))?.block_on(async {
            let target = access.bramah(0).await?;
            let measured = generator::run(std::slice::from_ref(&target), 1, &plan).await;
            target.close().await;
            measured
        })
    };
    let ended = tokio::task::spawn_blocking(writing).await;
    ended.map_err(|error| format!("the writer failed: {error}")).flatten().map_err(Failure::refused)
}

pub(super) fn histogram() -> Result<Histogram<u64>, Failure> {
    Histogram::new_with_max(120_000_000, 3).map_err(|error| Failure::refused(error.to_string()))
}

pub(super) fn quantiles(latency: &Histogram<u64>) -> Value {
    json!({
        "p50": latency.value_at_quantile(0.50),
        "p90": latency.value_at_quantile(0.90),
        "p99": latency.value_at_quantile(0.99),
        "max": latency.max(),
    })
}
