//! Leases of the keyspace (guarantee V-4).

use futures_util::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::*;

async fn time_to_live(etcd: &Etcd, id: i64) -> pb::LeaseTimeToLiveResponse {
    etcd.must(methods::LEASE_TIME_TO_LIVE, pb::LeaseTimeToLiveRequest { id, keys: true }).await
}

#[tokio::test]
async fn a_lease_ends_with_its_keys_and_not_before_its_time_after_the_last_keep_alive() {
    let (_cell, replicas, leader) = three().await;
    let etcd = &replicas[(leader + 1) % 3];
    let lease = etcd.grant(4).await;
    etcd.must(methods::PUT, pb::PutRequest { lease, ..put("a", "") }).await;
    let mut watch = replicas[leader].watch(watch_of("a", 3)).await;
    let (mut requests, mut responses) = etcd.0.open(methods::LEASE_KEEP_ALIVE).await.unwrap();
    sleep(Duration::from_millis(700)).await;
    let renewed = Instant::now();
    for (id, ttl) in [(lease, 4), (lease ^ 1, 0)] {
        requests.send(&pb::LeaseId { id }).unwrap();
        assert_eq!(in_time(responses.next()).await.unwrap().unwrap().ttl, ttl);
    }
    let left = time_to_live(etcd, lease).await;
    assert!((0..4).contains(&left.ttl) && left.granted_ttl == 4 && left.keys == [bytes("a")], "{left:?}");
    assert_eq!(watch.revisions_until(3).await, [3]);
    assert!(renewed.elapsed() >= Duration::from_secs(4));
    assert_eq!(time_to_live(etcd, lease).await.ttl, -1);
}

/// Whether the old leader gets its majority back or another one is elected.
#[tokio::test]
async fn the_time_without_a_majority_does_not_count() {
    let (mut cell, replicas, leader) = three().await;
    let lease = replicas[leader].grant(600).await;
    let followers = [1, 2].map(|step| ((leader + step) % 3) as u64 + 1);
    let granted = Instant::now();
    for follower in followers {
        cell.kill(follower).await;
    }
    sleep(Duration::from_secs(7)).await;
    cell.restart(followers[0]).await.unwrap();
    until(async || replicas[leader].call(methods::PUT, put("a", "")).await.is_ok()).await;
    let counted = 599 - time_to_live(&replicas[leader], lease).await.ttl;
    assert!(counted + 3 <= granted.elapsed().as_secs() as i64, "{counted} s");
}

#[tokio::test]
async fn thousands_of_leases_end_each_with_a_revision_while_writes_go_on() {
    const LEASES: i64 = 2_000;
    let (_replica, etcd) = alone().await;
    let leased = stream::iter(0..LEASES).map(async |number| {
        let lease = etcd.grant(3).await;
        etcd.call(methods::PUT, pb::PutRequest { lease, ..put(&format!("k{number}"), "") }).await.is_ok()
    });
    let written =
        leased.buffer_unordered(100).filter(|is_ok| std::future::ready(*is_ok)).count().await as i64;
    let mut writes = 0;
    until(async || {
        etcd.put("other", "").await;
        writes += 1;
        etcd.must(methods::LEASE_LEASES, pb::Empty {}).await.leases.is_empty()
    })
    .await;
    assert_eq!((etcd.count("k").await, etcd.put("other", "").await), (0, 2 + 2 * written + writes));
}

/// etcd's Go client sends the keep-alives of all its leases at once, each in a frame of its own.
#[tokio::test]
async fn a_flood_of_keep_alives_is_answered_completely_while_writes_go_on() {
    const FLOOD: usize = 30_000;
    let (replica, etcd) = alone().await;
    let (id, other) = (etcd.grant(600).await, Etcd::at(&replica.server.client_address().to_string()).await);
    let (mut requests, mut responses) = etcd.0.open(methods::LEASE_KEEP_ALIVE).await.unwrap();
    (0..FLOOD).for_each(|_| requests.send(&pb::LeaseId { id }).unwrap());
    for answered in 0..FLOOD {
        assert_eq!(in_time(responses.next()).await.unwrap().unwrap().ttl, 600);
        if answered == 0 {
            other.put("other", "").await;
        }
    }
    requests.send(&pb::LeaseId { id }).unwrap();
    assert_eq!(in_time(responses.next()).await.unwrap().unwrap().header.unwrap().revision, 2);
}

/// A frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Sends frames at once, and waits until the server has read them all.
async fn exchange(connection: &mut TcpStream, frames: &[u8]) {
    const PING: u8 = 6;
    const GO_AWAY: u8 = 7;
    connection.write_all(&[frames, &frame(PING, 0, 0, b"the last")].concat()).await.expect("it is open");
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).await.expect("it is open");
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        connection.read_exact(&mut payload).await.expect("it is open");
        assert_ne!(head[3], GO_AWAY, "{}", payload.escape_ascii());
        if head[3] == PING && payload == b"the last" {
            return;
        }
    }
}

/// The connection has to pause while it accepts the streams. Otherwise their unread messages end it with
/// `too_many_data_frames`. The frames are written by hand, because they must arrive together.
#[tokio::test]
async fn many_streams_may_begin_with_a_flood_of_keep_alives() {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const END_HEADERS: u8 = 4;
    const SETTINGS: u8 = 4;
    let (replica, _etcd) = alone().await;
    let mut connection = TcpStream::connect(replica.server.client_address()).await.unwrap();
    let preface = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat();
    in_time(exchange(&mut connection, &preface)).await;
    // POST, http, the path and the content type in HPACK.
    let headers = b"\x83\x86\x04\x22/etcdserverpb.Lease/LeaseKeepAlive\x0f\x10\x10application/grpc";
    let keep_alive = bramah_etcd::framing::frame(&pb::LeaseId { id: 1 });
    let streams = (1..200).step_by(2);
    let opening = streams.clone().flat_map(|stream| frame(HEADERS, END_HEADERS, stream, headers));
    let flood = streams.cycle().take(30_000).flat_map(|stream| frame(DATA, 0, stream, &keep_alive));
    in_time(exchange(&mut connection, &Vec::from_iter(opening.chain(flood)))).await;
}

#[tokio::test]
async fn grants_keep_to_their_rate_while_a_client_of_either_protocol_uses_the_replica() {
    for is_http in [false, true] {
        let (replica, etcd) = alone_with(|options| options.lease_rate = 1).await;
        let (address, began) = (replica.server.client_address().to_string(), Instant::now());
        if is_http {
            let mut other = TcpStream::connect(&address).await.unwrap();
            other.write_all(b"GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
            in_time(other.read_u8()).await.unwrap();
        } else {
            Etcd::at(&address).await.count("a").await;
        }
        for _ in 0..2 {
            etcd.grant(600).await;
        }
        assert!(began.elapsed() >= Duration::from_millis(900), "with HTTP: {is_http}");
    }
}
