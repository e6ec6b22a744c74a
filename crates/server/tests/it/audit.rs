//! The audit log of running replicas.

use std::collections::BTreeSet;
use std::path::Path;

use bramah_client::{Client, Route};
use bramah_server::{AuditOptions, Server, ServerConfig, ServerOptions};
use serde_json::Value;

use crate::raw::{LIMIT, config_in, leader_among, reached, three_in};

fn audited(file: &Path) -> ServerOptions {
    let mut options = ServerOptions::default();
    options.audit = Some(AuditOptions::File { path: file.to_owned(), max_bytes: 1 << 20, keep: 1 });
    options
}

async fn start(config: ServerConfig, file: &Path) -> Server {
    Server::start_with(config, audited(file)).await.expect("a new cell starts")
}

fn records(file: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(file).expect("the file exists");
    text.lines().map(|line| serde_json::from_str(line).expect("an object on each line")).collect()
}

#[tokio::test]
async fn each_acknowledged_change_has_a_record_without_its_contents() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("audit.log");
    let server = start(config_in(folder.path()), &file).await;
    let address = server.client_address().to_string();
    leader_among(&[&server]).await;
    let began = std::time::Instant::now();
    let client = Client::builder().addresses([&address]).deadline(LIMIT).connect().await.expect("a session");
    client.set("/a", "the contents").await.expect("it is written");
    client.set("/a", "the contents").if_generation(99).await.expect_err("it has another generation");
    client.get("/a").await.expect("it is read");
    client.counter("/visits").increment(1).await.expect("it is counted");
    client.close().await;
    let has_stalled = began.elapsed().as_millis() >= 100;
    server.stop().await;

    let text = std::fs::read_to_string(&file).expect("the file exists");
    assert!(!text.contains("the contents"), "{text}");
    let mut records = records(&file);
    // After a stall the client may send a call again, and each answer has its record.
    if has_stalled {
        records.dedup_by_key(|record| (record["operation"].clone(), record["call"].clone()));
    }
    let told: Vec<_> = records.iter().map(|record| record["operation"].as_str().expect("a name")).collect();
    assert_eq!(told, ["open_session", "set_contents", "increment", "end_session"]);
    let set = &records[1];
    assert_eq!((&set["path"], &set["replica"]), (&Value::from("/a"), &Value::from(1)));
    assert!(set["revision"].as_u64() < records[2]["revision"].as_u64(), "{records:?}");
    assert!(set["address"].as_str().is_some_and(|address| address.starts_with("127.0.0.1:")), "{set}");
    assert!(records.iter().all(|record| record["session"] == set["session"]), "{records:?}");
}

/// The replica that answers a client writes the record. Together, the files of all replicas have every
/// acknowledged change, also those around a change of leader.
#[tokio::test]
async fn the_files_of_all_replicas_have_every_change_across_a_change_of_leader() {
    let folder = tempfile::tempdir().expect("a folder");
    let files = [0, 1, 2].map(|number| folder.path().join(format!("audit-{number}")));
    let options: Vec<ServerOptions> = files.iter().map(|file| audited(file)).collect();
    let mut servers: Vec<Option<Server>> =
        three_in(folder.path(), options).await.into_iter().map(Some).collect();
    let addresses: Vec<String> =
        servers.iter().flatten().map(|server| server.client_address().to_string()).collect();
    let client = Client::builder().addresses(addresses).route(Route::Leader).deadline(LIMIT);
    let client = client.connect().await.expect("a session");
    let counter = client.counter("/visits");
    for _ in 0..20 {
        counter.increment(1).await.expect("it is counted");
    }
    let (leader, _) = leader_among(&servers.iter().flatten().collect::<Vec<_>>()).await;
    servers[leader].take().expect("it runs").stop().await;
    for _ in 0..20 {
        counter.increment(1).await.expect("another replica leads");
    }
    client.close().await;
    for server in servers.into_iter().flatten() {
        server.stop().await;
    }
    let all: Vec<Value> = files.iter().flat_map(|file| records(file)).collect();
    let increments = all.iter().filter(|record| record["operation"] == "increment");
    let revisions: BTreeSet<u64> = increments.filter_map(|record| record["revision"].as_u64()).collect();
    assert_eq!(revisions.len(), 40);
}

/// It changes nothing, but it gives away everything.
#[tokio::test]
async fn a_backup_that_a_client_fetches_has_a_record() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("audit.log");
    let server = start(config_in(folder.path()), &file).await;
    leader_among(&[&server]).await;
    let address = server.client_address().to_string();
    let builder = Client::builder().deadline(LIMIT);
    drop(reached(async || builder.backup_from(&address).await).await.expect("everybody may"));
    server.stop().await;
    let record = &records(&file)[0];
    assert!(record["operation"] == "backup" && record["address"].is_string(), "{record}");
}
