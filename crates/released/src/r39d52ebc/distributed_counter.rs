//! One counter on three replicas. Workers at all three increment it concurrently, and no increment is lost or
//! counted twice when the leader dies halfway through. Then three workers elect a leader, which dies, and another
//! worker takes over. Run it with `cargo run --example distributed_counter`.

use std::collections::BTreeMap;
use std::time::Duration;

use bramah_client::transport::ReservedPorts;
use bramah_client::{Client, Error, Route};
use bramah_server::{Member, Server, ServerConfig, Tuning};

const INCREMENTS_A_NODE: i64 = 1_000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Each replica gets the addresses of all members, and a folder for its copy of the counter.
    let folder = tempfile::tempdir()?;
    let ports = ReservedPorts::new(6)?;
    let free = ports.addresses();
    let member = |n: usize| Member { peer_address: free[n].clone(), client_address: free[n + 3].clone() };
    let members = [(1, member(0)), (2, member(1)), (3, member(2))];
    let mut nodes = Vec::new();
    for (id, own) in members.clone() {
        let node = Server::start(ServerConfig {
            cell: "example".into(),
            replica: id,
            data: folder.path().join(format!("node-{id}")),
            clients_listen: own.client_address,
            peers_listen: own.peer_address,
            members: members.to_vec(),
            bootstrap: true,
            replace: false,
            join: Vec::new(),
            max_connections: 100,
            token_key_file: None,
            dns: None,
            tuning: Tuning::default(),
        });
        nodes.push(node.await?);
    }
    let addresses = members.map(|(_, member)| member.client_address);
    let client = Client::connect(&addresses[..]).await?;
    let visitors = client.counter("/visitors");
    visitors.set(0).await?;

    // One worker per replica. When a replica dies, its client fails over to another one. If the response to an
    // increment is lost, the client retries with the same request number, so the increment counts once.
    let mut workers = Vec::new();
    for node in 0..addresses.len() {
        let builder = Client::builder().addresses(&addresses[..]);
        let client = builder.route(Route::Fixed(node)).connect().await?;
        workers.push(tokio::spawn(async move {
            for _ in 0..INCREMENTS_A_NODE {
                client.counter("/visitors").increment(1).await?;
            }
            Ok::<(), Error>(())
        }));
    }

    // Half-way, the leader stops as if its machine had lost power. The other two elect a new leader and
    // continue.
    let total = 3 * INCREMENTS_A_NODE;
    while visitors.get().await? < total / 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let leader = loop {
        if let Some(leader) = client.status().await?.leader {
            break leader.replica;
        }
        // A read waits for the next leader, and fails if there is none by the client's deadline.
        visitors.get().await?;
    };
    nodes.remove(leader as usize - 1).kill().await;
    println!("node {leader} was the leader and died, after about {} of {total} increments", total / 2);

    for worker in workers {
        worker.await??;
    }
    let counted = visitors.get().await?;
    println!("{total} increments were made, and the counter has the value {counted}");
    assert_eq!(counted, total);
    elect(&addresses).await?;
    client.close().await;
    for node in nodes {
        node.stop().await;
    }
    Ok(())
}

/// Three workers compete for one job. Each has its own runtime: shutting it down stops all of the worker's tasks,
/// as if its machine were gone. Its session expires, and its leadership ends with it.
async fn elect(addresses: &[String]) -> Result<(), Box<dyn std::error::Error>> {
    let (elected, mut leaders) = tokio::sync::mpsc::channel(3);
    let mut workers = BTreeMap::new();
    for number in 1..=3 {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        runtime.spawn(campaign(addresses.to_vec(), number, elected.clone()));
        workers.insert(number, runtime);
    }
    let mut last_term = 0;
    for _ in 0..2 {
        let (number, term) = leaders.recv().await.ok_or("no worker was elected")?;
        println!("worker {number} leads in term {term}");
        assert!(term > last_term, "terms only increase");
        last_term = term;
        workers.remove(&number).ok_or("the leader died and was not replaced")?.shutdown_background();
    }
    workers.into_values().for_each(tokio::runtime::Runtime::shutdown_background);
    Ok(())
}

async fn campaign(addresses: Vec<String>, number: u64, elected: tokio::sync::mpsc::Sender<(u64, u64)>) {
    let leading = async {
        // With a short lease, a dead worker is replaced quickly.
        let client =
            Client::builder().addresses(&addresses[..]).lease(Duration::from_secs(2)).connect().await?;
        let leadership = client.election("/job").campaign(format!("worker {number}")).await?;
        let _ = elected.send((number, leadership.term())).await;
        // It leads until it dies.
        leadership.lost().await;
        Ok::<(), Error>(())
    };
    if let Err(error) = leading.await {
        println!("worker {number}: {error}");
    }
}
