//! What a change of health costs the servers, while a watcher waits on the list of services and on each service, as Prometheus does.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use serde_json::json;
use tokio::time::{interval, sleep};
use xtask::suite::consul::Datacenter;

use super::{CHANGES_A_SECOND, Figures, INSTANCES_OF_SERVICE, usage};
use crate::bench::consul::connection::Connection;

const INSTANCES_OF_NODE: usize = 17;
const WRITERS: usize = 64;
/// For the work that the registrations leave behind, such as snapshots.
const PAUSE: Duration = Duration::from_secs(5);

pub(super) fn measure(datacenter: &Datacenter, instances: usize, duration: Duration) -> Result<Figures> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let limit = Duration::from_secs(900) + duration;
    runtime.block_on(async { tokio::time::timeout(limit, run(datacenter, instances, duration)).await? })
}

async fn run(datacenter: &Datacenter, instances: usize, duration: Duration) -> Result<Figures> {
    let leader = datacenter.leader()?;
    let follower = datacenter.http((leader + 1) % datacenter.servers.len());
    let leader = datacenter.http(leader);
    let nodes = instances.div_ceil(INSTANCES_OF_NODE);
    let (_, [empty_bytes, _]) = usage(datacenter)?;
    let writers = (0..WRITERS).map(|writer| async move {
        let mut connection = Connection::open(leader).await?;
        for instance in (0..instances).filter(|instance| instance % nodes % WRITERS == writer) {
            connection.call("PUT", "catalog/register", &registration(instance, nodes, "passing")).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(writers).await?;
    sleep(PAUSE).await;
    let (_, [filled_bytes, _]) = usage(datacenter)?;

    let services = instances / INSTANCES_OF_SERVICE;
    let answers = Arc::new(AtomicUsize::new(0));
    let paths = (0..services).map(|service| format!("health/service/service-{service}"));
    for path in paths.chain(["catalog/services".to_owned()]) {
        let mut connection = Connection::open(follower).await?;
        let index = connection.call("GET", &path, "").await?.index()?;
        tokio::spawn(watch(connection, path, index, Arc::clone(&answers)));
    }
    sleep(PAUSE).await;

    let changes = (duration.as_secs_f64() * CHANGES_A_SECOND) as usize;
    let mut connection = Connection::open(leader).await?;
    let mut pace = interval(Duration::from_secs_f64(1.0 / CHANGES_A_SECOND));
    let (before, _) = usage(datacenter)?;
    for change in 0..changes {
        pace.tick().await;
        // This step is a prime, so each instance has its turn.
        let instance = change * 7_919 % instances;
        let status = ["warning", "passing"][change / instances % 2];
        connection.call("PUT", "catalog/register", &registration(instance, nodes, status)).await?;
    }
    pace.tick().await;
    let (after, _) = usage(datacenter)?;
    let answers = answers.load(Ordering::Relaxed);
    ensure!(answers >= changes * 9 / 10, "the watcher has heard of only {answers} of {changes} changes");
    Ok(vec![
        ("cpu_ms_per_change".to_owned(), (after - before) * 1e3 / changes as f64),
        ("kib_per_instance".to_owned(), (filled_bytes - empty_bytes) / 1_024.0 / instances as f64),
    ])
}

fn registration(instance: usize, nodes: usize, status: &str) -> String {
    let node = instance % nodes;
    let id = format!("instance-{instance}");
    let name = format!("service-{}", instance / INSTANCES_OF_SERVICE);
    let registration = json!({
        "Node": format!("host-{node}"),
        "Address": format!("127.1.{}.{}", node / 250, node % 250 + 1),
        "Service": { "ID": id, "Service": name, "Port": 8080, "Tags": ["v1"] },
        "Check": { "CheckID": format!("service:{id}"), "Name": "alive", "ServiceID": id, "Status": status },
    });
    registration.to_string()
}

async fn watch(
    mut connection: Connection,
    path: String,
    mut index: u64,
    answers: Arc<AtomicUsize>,
) -> Result<()> {
    loop {
        let next =
            connection.call("GET", &format!("{path}?stale&wait=2m&index={index}"), "").await?.index()?;
        answers.fetch_add((std::mem::replace(&mut index, next) != next).into(), Ordering::Relaxed);
    }
}
