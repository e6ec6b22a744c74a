//! Sessions race on several front-end threads, which the storm cannot simulate.

use bramah_client::{Client, WatchEvent};
use bramah_server::Server;
use tokio::task::JoinSet;

use crate::raw::{LIMIT, alone_with_options, config_in, with_threads};
use crate::recipes::in_long_time;

const CLIENTS: u64 = 12;
const ROUNDS: u64 = 40;

async fn connect(server: &Server) -> Client {
    let builder = Client::builder().addresses([server.client_address().to_string()]).deadline(LIMIT);
    builder.connect().await.expect("it leads")
}

/// Increments a counter, and rewrites a file under a lock. Returns the values that the increments gave.
async fn count(client: Client) -> Vec<i64> {
    let mut values = Vec::new();
    for round in 0..ROUNDS {
        values.push(client.counter("/n").increment(1).await.unwrap());
        if round % 4 == 0 {
            let guard = client.lock("/lock").await.unwrap();
            let before = client.get("/guarded").await.unwrap().contents;
            client.set("/guarded", [&before[..], b"."].concat()).await.unwrap();
            guard.release().await.unwrap();
        }
    }
    values
}

/// Guarantees E-1 and L-1.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn increments_count_once_and_no_event_or_grant_is_missed() {
    let replica = alone_with_options(with_threads()).await;
    let observer = connect(&replica.server).await;
    observer.set("/guarded", "").await.unwrap();
    observer.counter("/n").increment(1).await.unwrap();
    let (mut counting, mut watching, mut clients) = (JoinSet::new(), JoinSet::new(), Vec::new());
    for _ in 0..CLIENTS {
        let client = connect(&replica.server).await;
        let mut watch = client.watch("/n").await.unwrap();
        watching.spawn(async move {
            let mut revisions = Vec::new();
            for _ in 0..CLIENTS * ROUNDS {
                let WatchEvent::Happened(event) = watch.next().await.unwrap() else { panic!("a gap") };
                revisions.push(event.revision);
            }
            revisions
        });
        clients.push(client);
    }
    for client in &clients {
        counting.spawn(count(client.clone()));
    }

    let mut values = in_long_time(counting.join_all()).await.concat();
    values.sort_unstable();
    assert_eq!(values, Vec::from_iter(2..2 + (CLIENTS * ROUNDS) as i64));
    assert_eq!(observer.get("/guarded").await.unwrap().contents.len() as u64, CLIENTS * ROUNDS / 4);
    let seen = in_long_time(watching.join_all()).await;
    assert!(seen[0].is_sorted_by(|earlier, later| earlier < later));
    assert!(seen.iter().all(|revisions| *revisions == seen[0]));
}

#[tokio::test]
async fn a_killed_replica_can_start_again_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let config = config_in(folder.path());
    for value in 1..=3 {
        let server = Server::start_with(config.clone(), with_threads()).await.expect("nothing is still held");
        let client = connect(&server).await;
        assert_eq!(client.counter("/n").increment(1).await.unwrap(), value);
        server.kill().await;
    }
}
