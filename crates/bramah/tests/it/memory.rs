//! No mix of clients makes a replica hold much memory, or keeps it from serving others (guarantee A-8).

use std::time::Duration;

use bramah_etcd::pb::watch_request::RequestUnion;
use bramah_etcd::{Client, methods, pb};
use futures_util::future::join_all;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::support::{Layout, PATIENCE, ProcessCell, Replica};

const VALUE_BYTES: usize = 1 << 20;

/// Sends the bytes, as far as the replica takes them, and keeps the connection open.
async fn send(address: &str, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("the port is open");
    let _ = timeout(Duration::from_secs(5), stream.write_all(bytes)).await;
    stream
}

fn post(path: &str, body: &[u8], missing: usize) -> Vec<u8> {
    [
        format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len() + missing)
            .as_bytes(),
        body,
    ]
    .concat()
}

/// Without a budget, each kind of client here would make the replica hold more than a gigabyte.
#[tokio::test]
async fn no_mix_of_clients_takes_much_memory() {
    let cell = ProcessCell::start(1);
    let address = cell.layout.addresses();
    let connect = async || Client::connect_in_plain_text(&address).await.expect("the port is open");
    let good = connect().await;
    let put =
        pb::PutRequest { key: "large".into(), value: vec![7; VALUE_BYTES].into(), ..Default::default() };
    let serves = async || {
        let trying = async {
            while good.call(methods::PUT, &put).await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(PATIENCE, trying).await.expect("a client that behaves is served");
    };
    serves().await;
    let replica = &cell.replicas[0];
    let before = replica.peak_bytes();

    let read = pb::RangeRequest { key: "large".into(), ..Default::default() };
    let create = pb::WatchCreateRequest { key: "large".into(), prev_kv: true, ..Default::default() };
    let watch = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut unread = Vec::new();
    for _ in 0..8 {
        let client = connect().await;
        let reads = join_all((0..200).map(|_| client.download(methods::RANGE, &read))).await;
        let mut watches = join_all((0..100).map(|_| client.open(methods::WATCH))).await;
        watches.iter_mut().flatten().for_each(|(requests, _)| drop(requests.send(&watch)));
        unread.push((client, reads, watches));
    }
    let (incomplete, empty_objects) =
        (post("/v3/kv/put", &vec![b' '; 3_000_000], 1), post("/v3/watch", &b"{}".repeat(1_500_000), 1));
    let _incomplete = join_all((0..400).map(|_| send(&address, &incomplete))).await;
    let _streams = join_all((0..20).map(|_| send(&address, &empty_objects))).await;
    for _ in 0..3 {
        serves().await;
        good.call(methods::RANGE, &read).await.expect("it is served");
    }
    let grown = replica.peak_bytes() - before;
    assert!(grown < 1 << 30, "{} MiB", grown >> 20);
}

/// Each stalled list, and each snapshot, would keep another copy of the data.
#[tokio::test]
async fn overwrites_beside_stalled_lists_stay_within_the_memory_limit() {
    let cell = ProcessCell::spawn(tempfile::tempdir().unwrap(), 1, 1, &["--memory-limit", "512MiB"]);
    cell.wait_for_leader();
    let connect = async || Client::connect_in_plain_text(&cell.layout.addresses()).await.unwrap();
    let (writer, mut stalled) = (connect().await, Vec::new());
    let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    for _ in 0..6 {
        for key in 0..90 {
            let (key, value) = (format!("k{key}").into(), vec![7; 1_000_000].into());
            let put = pb::PutRequest { key, value, ..Default::default() };
            let trying = async { while writer.call(methods::PUT, &put).await.is_err() {} };
            timeout(PATIENCE, trying).await.expect("the data does not grow");
        }
        let reader = connect().await;
        stalled.push((reader.download(methods::RANGE, &all).await.unwrap(), reader));
    }
    let peak = cell.replicas[0].peak_bytes() >> 20;
    assert!(peak < 512, "{peak} MiB");
    let status = std::fs::read_to_string(format!("/proc/{}/status", cell.replicas[0].pid())).unwrap();
    assert!(!status.contains("THP_enabled:\t1"));
}

/// The log has the descriptors that it needs, however many clients come.
#[tokio::test]
async fn connections_leave_the_replica_its_own_descriptors() {
    let (layout, folder) = (Layout::new(1), tempfile::tempdir().unwrap());
    let server = layout.server(1, folder.path());
    let mut limited = std::process::Command::new("sh");
    limited
        .args(["-c", r#"ulimit -n 600 && exec "$0" "$@""#])
        .arg(server.get_program())
        .args(server.get_args());
    let replica = Replica::spawn(&mut limited);
    replica.wait_for_log("allows only 72 client connections");
    replica.wait_for_log("the replica is running");
    let mut crowd = Vec::new();
    for _ in 0..700 {
        crowd.push(send(&layout.addresses(), b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await);
    }
    let open = std::fs::read_dir(format!("/proc/{}/fd", replica.pid())).unwrap().count();
    assert!(open < 500, "{open}");
}

/// Guarantee N-8.
#[tokio::test]
async fn rm_deletes_a_tree_that_is_too_large_for_one_step() {
    if std::env::var_os("BRAMAH_FULL_TESTS").is_none() {
        return println!("LEFT OUT: creating 100,000 nodes is slow, and runs with --full");
    }
    let cell = ProcessCell::start(1);
    let client = bramah_client::Client::builder()
        .addresses(cell.layout.addresses())
        .deadline(PATIENCE)
        .connect()
        .await
        .unwrap();
    for thousand in 0..101 {
        let set = async |number| client.set(format!("/a/b/{thousand}-{number}"), "").parents().await.unwrap();
        join_all((0..1_000).map(set)).await;
    }
    cell.json(&["rm", "-r", "/a"]);
    assert_eq!(client.list("/").await.unwrap(), []);
}

#[tokio::test]
async fn a_replica_uses_huge_pages_only_once_it_has_data() {
    let allows = |process: &str| {
        std::fs::read_to_string(format!("/proc/{process}/status")).unwrap().contains("THP_enabled:\t1")
    };
    let cell = ProcessCell::start(1);
    let replica = cell.replicas[0].pid().to_string();
    assert!(!allows(&replica));
    let client = Client::connect_in_plain_text(&cell.layout.addresses()).await.unwrap();
    for key in 0..25 {
        let put = pb::PutRequest {
            key: vec![key].into(),
            value: vec![7; VALUE_BYTES].into(),
            ..Default::default()
        };
        client.call(methods::PUT, &put).await.unwrap();
    }
    crate::locks::soon(PATIENCE, "it has the setting of its parent again", || {
        allows(&replica) == allows("self")
    });
}

#[test]
fn a_proxy_does_without_huge_pages() {
    let cell = ProcessCell::start(1);
    let arguments = ["proxy", "--cell", "--listen", "127.0.0.1:0", "--addresses", &cell.layout.addresses()];
    let proxy = Replica::spawn(&mut crate::support::bramah(&arguments));
    crate::locks::soon(PATIENCE, "it has turned them off", || {
        std::fs::read_to_string(format!("/proc/{}/status", proxy.pid())).unwrap().contains("THP_enabled:\t0")
    });
}
