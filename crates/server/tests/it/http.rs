//! Plain HTTP requests on the port for clients: health, wrong requests, and clients that misbehave.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::disk::RealDisk;
use bramah_cell::{WallClock, World};
use bramah_server::InPlace;
use bramah_wire::transport::Tcp;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use bramah_wire::v1::outcome::Outcome;
use http_body_util::BodyExt;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;
use tower::ServiceExt;

use crate::principals::key_file;
use crate::raw::{
    LIMIT, alone, alone_with, config_in, eventually, failure, get_counter, increment, member, operation,
};
use crate::recipes::in_time;

/// An HTTP/1.1 response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

/// Sends a request, and reads until the server closes the connection.
pub(crate) async fn request(address: SocketAddr, method: &str, path: &str, headers: &str) -> Response {
    request_with(address, method, path, headers, &[]).await
}

async fn request_with(address: SocketAddr, method: &str, path: &str, headers: &str, body: &[u8]) -> Response {
    in_time(async {
        let mut stream = TcpStream::connect(address).await.expect("the port is open");
        let head = format!("{method} {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n{headers}\r\n");
        stream.write_all(&[head.as_bytes(), body].concat()).await.expect("it is sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).await.expect("a response");
        let (head, body) = text.split_once("\r\n\r\n").expect("a head and a body");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        Response { status, head: head.to_ascii_lowercase(), body: body.to_owned() }
    })
    .await
}

pub(crate) async fn get(address: SocketAddr, path: &str) -> Response {
    request(address, "GET", path, "").await
}

/// A replica has to find a leader, or to elect itself, first.
async fn until_ready(address: SocketAddr) {
    let ready = async {
        while get(address, "/readyz").await.status != 200 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    in_time(ready).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_serves_is_live_and_ready() {
    let alone = alone().await;
    let address = alone.server.client_address();
    until_ready(address).await;
    let live = get(address, "/livez").await;
    assert_eq!((live.status, live.body.as_str()), (200, "ok"));
    let all = get(address, "/livez?verbose").await;
    assert_eq!(all.body, "[+]replica ok\n[+]consensus ok\nlivez check passed\n");
}

/// Two of three members were never started, so there is no leader. Starting this one again would not help.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_a_majority_is_live_and_not_ready() {
    let alone = alone_with(|config| config.members.extend([(2, member()), (3, member())])).await;
    let address = alone.server.client_address();
    let ready = get(address, "/readyz").await;
    assert_eq!(ready.status, 503, "{ready:?}");
    for line in
        ["[+]replica ok\n", "[-]membership failed: ", "[-]linearizable-read failed: ", "check failed\n"]
    {
        assert!(ready.body.contains(line), "{line:?} is not in {ready:?}");
    }
    assert_eq!(get(address, "/livez").await.status, 200);
}

/// Whoever distributes clients learns that a replica will stop before it does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_hands_over_is_not_ready() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut config = config_in(folder.path());
    config.clients_listen = member().client_address;
    let address = config.clients_listen.parse().expect("an address");
    let world = World { disk: Arc::new(RealDisk), transport: Arc::new(Tcp), clock: WallClock::system() };
    let replica = InPlace::start(config, world).await.expect("a new cell starts");
    until_ready(address).await;
    replica.cell().hand_over().await;
    // The check of reads fails if the machine stalls for most of a second.
    eventually("it still reads", async || {
        let ready = get(address, "/readyz").await;
        assert_eq!(ready.status, 503, "{ready:?}");
        assert!(ready.body.contains("[-]shutdown failed: the replica is stopping\n"), "{ready:?}");
        ready.body.contains("[+]linearizable-read ok\n").then_some(())
    })
    .await;
    replica.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_requests_are_told_what_there_is() {
    let alone = alone().await;
    let address = alone.server.client_address();
    let missing = get(address, "/metric").await;
    assert!(missing.status == 404 && missing.body.contains("/metrics, /livez, /readyz"), "{missing:?}");
    let wrong = request(address, "POST", "/metrics", "content-length: 0\r\n").await;
    assert!(wrong.status == 405 && wrong.head.contains("\r\nallow: get"), "{wrong:?}");
    let head = request(address, "HEAD", "/metrics", "").await;
    assert!(head.status == 200 && head.body.is_empty(), "{head:?}");

    // The same port over HTTP/2, where a gRPC client must get an answer in its own protocol.
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
    let channel = in_time(endpoint.connect()).await.expect("the port is open");
    let send = |path: &str, media_type: &str| {
        let request = http::Request::post(path).header("content-type", media_type);
        let request = request.body(tonic::body::Body::empty()).expect("a good request");
        in_time(channel.clone().oneshot(request))
    };
    let unknown = send("/bramah.v9.Bramah/Call", "application/grpc").await.expect("a response");
    assert_eq!((unknown.status().as_u16(), unknown.headers()["grpc-status"].as_bytes()), (200, &b"12"[..]));
    let wrong = send("/livez", "text/plain").await.expect("a response");
    assert_eq!(wrong.status(), http::StatusCode::METHOD_NOT_ALLOWED);
    let live = http::Request::get("/livez").body(tonic::body::Body::empty()).expect("a good request");
    let live = in_time(channel.clone().oneshot(live)).await.expect("a response");
    let body = in_time(live.into_body().collect()).await.expect("a body").to_bytes();
    assert_eq!(&body[..], b"ok");
}

/// A browser sends this on behalf of any page, without asking the replica whether the page may do that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_web_page_cannot_change_anything() {
    let alone = alone().await;
    let address = alone.server.client_address();
    until_ready(address).await;
    let call = v1::CallRequest { operation: operation(increment("/n", 1)), ..v1::CallRequest::default() };
    let call = call.encode_to_vec();
    // gRPC puts a byte for the compression and the length before a message.
    let body = [&[0][..], &(call.len() as u32).to_be_bytes(), &call].concat();
    for media_type in ["text/plain", "application/grpc"] {
        let headers = format!("content-type: {media_type}\r\ncontent-length: {}\r\n", body.len());
        let refused = request_with(address, "POST", "/bramah.v1.Bramah/Call", &headers, &body).await;
        assert_eq!(refused.status, 404, "{refused:?}");
    }
    let outcome = alone.single("", get_counter("/n")).await;
    assert_eq!(failure(&outcome).0, Code::NotFound);
}

/// Scrapers that keep their connections leave those of the others alone: a new one is told why it is refused, and
/// gRPC works on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http1_clients_leave_places_for_grpc() {
    let alone = alone_with(|config| config.max_connections = 8).await;
    let address = alone.server.client_address();
    let mut scrapers = Vec::new();
    for _ in 0..2 {
        let mut stream = TcpStream::connect(address).await.expect("the port is open");
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: test\r\n\r\n").await.expect("it is sent");
        // It reads no more than the first line.
        let mut line = [0; 15];
        in_time(stream.read_exact(&mut line)).await.expect("a response");
        assert_eq!(&line, b"HTTP/1.1 200 OK");
        scrapers.push(stream);
    }
    let refused = get(address, "/metrics").await;
    assert!(refused.status == 503 && refused.body.contains("too many HTTP/1.1 connections"), "{refused:?}");
    let outcome = tokio::time::timeout(LIMIT, alone.single("", increment("/n", 1))).await.expect("in time");
    assert!(matches!(outcome, Outcome::Counter(_)), "{outcome:?}");
}

/// Kubernetes starts a replica again that does not answer this. Having many clients must be no reason.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_with_all_its_clients_is_live() {
    let alone = alone_with(|config| config.max_connections = 1).await;
    let mut client = alone.client().await;
    in_time(client.status(v1::StatusRequest::default())).await.expect("it has the only place");
    assert_eq!(get(alone.server.client_address(), "/livez").await.status, 200);
    in_time(client.status(v1::StatusRequest::default())).await.expect("it still has it");
}

/// Guarantee A-2: metrics and health need no token, and none is looked at.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everybody_may_monitor() {
    let alone = alone_with(|config| key_file(config, &[42; 32], 0o600)).await;
    let address = alone.server.client_address();
    for headers in ["", "authorization: Bearer x\r\n"] {
        for path in ["/metrics", "/livez"] {
            assert_eq!(request(address, "GET", path, headers).await.status, 200, "{path} with {headers:?}");
        }
    }
}
