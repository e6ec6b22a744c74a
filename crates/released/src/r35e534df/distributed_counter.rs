//! One counter on three nodes. All of them increment it at the same time, and no increment is lost or counted
//! twice when the leader dies in the middle. Then three workers elect one of them, which dies, and another
//! one takes over. Run it with `cargo run --example distributed_counter`.

use std::collections::BTreeMap;
use std::time::Duration;

use bramah_client::{Client, Error, Route};
use bramah_server::{Member, Server, ServerConfig, Tuning};
use tokio::net::TcpSocket;

const INCREMENTS_A_NODE: i64 = 1_000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Each node gets the addresses of all, and a folder for its copy of the counter.
    let folder = tempfile::tempdir()?;
    let mut reserved = Vec::new();
    let mut address = || reserve_address(&mut reserved);
    let mut member = || std::io::Result::Ok(Member { peer_address: address()?, client_address: address()? });
    let members = [(1, member()?), (2, member()?), (3, member()?)];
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

    // A worker at each node. When its node dies, its client continues at another one. If the answer to an
    // increment was lost, the client sends it again with the same number, so that it counts once.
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

/// Three workers compete for one job. Each has its own runtime: shutting it down stops everything of the
/// worker, as if its machine were gone. Its session expires, and its leadership ends with it.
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
        // With a short lease, a dead worker is replaced soon.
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

/// An unused address. While its socket is in `reserved`, the system gives it to nobody else, but a node can listen there.
fn reserve_address(reserved: &mut Vec<TcpSocket>) -> std::io::Result<String> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let address = socket.local_addr()?;
    reserved.push(socket);
    Ok(address.to_string())
}
