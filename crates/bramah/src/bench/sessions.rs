//! Keeps many sessions of a cell alive, or as many leases of etcd, and counts those that are lost. A session counts as
//! lost unless it has a connection and a lease at the end.
//!
//! It prints one line of JSON when all are open and one at the end, so that another program can measure the servers and
//! kill one in between.

use std::collections::HashSet;
use std::iter::repeat;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bramah_client::{Client, SessionEvent};
use bramah_etcd::{methods, pb};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::unavailable;
use crate::cli::{BenchArgs, Protocol, Shared};
use crate::command::helpers::connect::cell_builder;
use crate::output::{Failure, Printer};

/// The file that each session watches, so that it is not ended because it is idle.
const WATCHED: &str = "/bench/idle";

/// The default lease of a session. Clients of both systems renew it after a third.
const LEASE: Duration = Duration::from_secs(12);

/// How many sessions or leases are opened at the same time.
const OPENING: usize = 512;

/// How many leases of etcd share a connection and its stream of keep-alives: about as many as sessions do.
const LEASES_OF_STREAM: usize = 2_000;

/// A stream renews one part of its leases in each tenth of a second.
const PARTS: u32 = 40;

pub(super) async fn run(shared: &Shared, args: &BenchArgs) -> Result<(), Failure> {
    let began = Instant::now();
    let print = |line: Value| Printer { json: true }.answer(String::new(), line);
    let hold = async || {
        print(json!({ "opened": args.clients, "seconds": began.elapsed().as_secs_f64() }))?;
        sleep(Duration::from_secs_f64(args.seconds)).await;
        Ok::<_, Failure>(())
    };
    match args.protocol {
        Protocol::Bramah => {
            let jeopardies = Arc::default();
            let clients = open_sessions(shared, args, &jeopardies).await?;
            let numbers: Vec<_> = clients.iter().map(|client| Some(client.session()?.session)).collect();
            hold().await?;
            let is_kept = |(client, number): &(&Client, Option<u64>)| {
                number.is_some() && number_if_served(client) == *number
            };
            let kept = clients.iter().zip(numbers).filter(is_kept).count();
            print(json!({ "lost": args.clients - kept, "jeopardies": jeopardies.load(Relaxed) }))
        }
        Protocol::Etcd => {
            let leases = grant_leases(&shared.addresses, args.clients).await.map_err(unavailable)?;
            hold().await?;
            let left = list_leases(&shared.addresses).await.map_err(unavailable)?;
            print(json!({ "lost": leases.iter().filter(|id| !left.contains(id)).count() }))
        }
    }
}

/// The number of a session that has a connection and a lease.
fn number_if_served(client: &Client) -> Option<u64> {
    let session = client.session()?;
    (session.connected && !session.lease_left.is_zero()).then_some(session.session)
}

/// Opens them as `--connections` applications would, each of which has many sessions.
async fn open_sessions(
    shared: &Shared,
    args: &BenchArgs,
    jeopardies: &Arc<AtomicU64>,
) -> Result<Vec<Client>, Failure> {
    let builder =
        cell_builder(shared).addresses(&shared.addresses[..]).name("bramah bench").deadline(shared.timeout);
    let applications = args.connections.unwrap_or(1).min(args.clients);
    let first =
        stream::iter(0..applications).map(async |_| keep(builder.clone().connect().await?, jeopardies).await);
    let mut clients: Vec<Client> = first.buffer_unordered(OPENING).try_collect().await?;
    let further = stream::iter(applications..args.clients)
        .map(async |number| keep(clients[number % applications].another_session().await?, jeopardies).await);
    let further: Vec<Client> = further.buffer_unordered(OPENING).try_collect().await?;
    clients.extend(further);
    Ok(clients)
}

async fn keep(client: Client, jeopardies: &Arc<AtomicU64>) -> Result<Client, Failure> {
    let mut events = client.session_events();
    let jeopardies = Arc::clone(jeopardies);
    let watch = client.watch(WATCHED).await?;
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            jeopardies.fetch_add(matches!(event, SessionEvent::Jeopardy { .. }).into(), Relaxed);
        }
        drop(watch);
    });
    Ok(client)
}

async fn grant_leases(addresses: &[String], count: usize) -> Result<Vec<i64>, String> {
    let mut all = Vec::new();
    for (index, first) in (0..count).step_by(LEASES_OF_STREAM).enumerate() {
        let connected = bramah_etcd::Client::connect_in_plain_text(&addresses[index % addresses.len()]).await;
        let client = connected.map_err(|status| status.to_string())?;
        let grant = async |_| grant_lease(&client).await;
        let granted =
            stream::iter(first..count.min(first + LEASES_OF_STREAM)).map(grant).buffer_unordered(OPENING);
        let leases: Vec<i64> = granted.try_collect().await.map_err(|status| status.to_string())?;
        all.extend(&leases);
        tokio::spawn(keep_leases(addresses.to_vec(), index, leases));
    }
    Ok(all)
}

/// A busy etcd refuses some grants, so this tries for about a minute.
async fn grant_lease(client: &bramah_etcd::Client) -> Result<i64, bramah_etcd::Status> {
    let request = pb::LeaseGrantRequest { ttl: LEASE.as_secs() as i64, id: 0 };
    let end = Instant::now() + LEASE * 5;
    loop {
        match client.call(methods::LEASE_GRANT, &request).await {
            Err(_) if Instant::now() < end => sleep(Duration::from_millis(200)).await,
            granted => return granted.map(|granted| granted.id),
        }
    }
}

/// Asks the first member that answers.
async fn list_leases(addresses: &[String]) -> Result<HashSet<i64>, String> {
    for address in addresses {
        let list = async {
            let client = bramah_etcd::Client::connect_in_plain_text(address).await?;
            client.call(methods::LEASE_LEASES, &pb::Empty {}).await
        };
        if let Ok(Ok(listed)) = timeout(LEASE, list).await {
            return Ok(listed.leases.into_iter().map(|lease| lease.id).collect());
        }
    }
    Err("no member lists its leases".into())
}

/// Goes on at the next member whenever the stream fails.
async fn keep_leases(addresses: Vec<String>, first: usize, leases: Vec<i64>) {
    for address in addresses.iter().cycle().skip(first) {
        if let Err(status) = renew_at(address, &leases).await {
            tracing::debug!(address, %status, "the keep-alive stream failed");
        }
        sleep(LEASE / 3 / PARTS).await;
    }
}

/// Renews a lease again only when its last keep-alive was answered, so that a slow member gets no backlog.
async fn renew_at(address: &str, leases: &[i64]) -> Result<(), bramah_etcd::Status> {
    let client = bramah_etcd::Client::connect_in_plain_text(address).await?;
    let (mut requests, mut responses) = client.open(methods::LEASE_KEEP_ALIVE).await?;
    let mut ticks = interval(LEASE / 3 / PARTS);
    let mut unanswered = HashSet::new();
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut parts = leases
        .chunks(leases.len().div_ceil(PARTS as usize))
        .chain(repeat(&[][..]))
        .take(PARTS as usize)
        .cycle();
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let mut due = parts.next().into_iter().flatten().filter(|id| unanswered.insert(**id));
                due.try_for_each(|id| requests.send(&pb::LeaseId { id: *id }))?;
            }
            response = responses.next() => match response? {
                Some(renewed) => _ = unanswered.remove(&renewed.id),
                None => return Ok(()),
            },
        }
    }
}
