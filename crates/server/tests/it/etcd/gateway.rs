//! etcd's JSON gateway, `/version` and `/health`.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;

use super::*;
use crate::raw::eventually;

/// The body of a response in HTTP/1.0, which ends with its connection.
struct Body(Lines<BufReader<TcpStream>>);

impl Body {
    async fn next(&mut self) -> Value {
        serde_json::from_str(&in_time(self.0.next_line()).await.unwrap().expect("a line")).expect("JSON")
    }
}

/// Sends a request with further headers, and returns the status.
async fn send(address: &str, request: &str, headers: &str, body: &str) -> (u16, Body) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("{request} HTTP/1.0\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    let status = in_time(lines.next_line()).await.unwrap().expect("a status")[9..12].parse().unwrap();
    while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
    (status, Body(lines))
}

async fn ask(address: &str, request: &str, body: &str) -> (u16, Value) {
    let (status, mut body) = send(address, request, "", body).await;
    (status, body.next().await)
}

#[tokio::test]
async fn calls_and_streams_work_in_json() {
    let (replica, _) = alone().await;
    let address = &replica.server.client_address().to_string();
    let (_, mut watch) = send(address, "POST /v3/watch", "", r#"{"create_request":{"key":"YQ=="}}"#).await;
    assert_eq!(watch.next().await["result"]["created"], true);
    let (status, put) = ask(address, "POST /v3/kv/put", r#"{"key":"YQ==","value":"Yg=="}"#).await;
    assert_eq!((status, &put["header"]["revision"]), (200, &json!("2")));
    let kv = json!({ "key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "Yg==" });
    assert_eq!(watch.next().await["result"]["events"], json!([{ "kv": kv }]));
    for older in ["POST /v3beta/kv/range", "POST /v3alpha/kv/range"] {
        assert_eq!(ask(address, older, r#"{"key":"YQ=="}"#).await.1["kvs"], json!([kv]));
    }
    let message = "etcdserver: requested lease not found";
    let refused = json!({ "error": message, "code": 5, "message": message });
    assert_eq!(ask(address, "POST /v3/lease/revoke", r#"{"ID":5}"#).await, (404, refused));
    assert_eq!(ask(address, "POST /v3/kv/put", "{").await.0, 400);
    assert_eq!(ask(address, "GET /version", "").await.1["etcdcluster"], "3.7.0");
    assert_eq!(ask(address, "GET /health", "").await, (200, json!({ "health": "true", "reason": "" })));
}

#[tokio::test]
async fn a_page_of_another_origin_cannot_write() {
    let (replica, etcd) = alone().await;
    let (address, origin) = (replica.server.client_address().to_string(), "origin: http://other.example\r\n");
    assert_eq!(send(&address, "POST /v3/kv/put", origin, r#"{"key":"YQ=="}"#).await.0, 403);
    assert_eq!(etcd.count("a").await, 0);
}

#[tokio::test]
async fn without_a_leader_the_replica_says_so_to_those_who_ask_and_still_reads_locally() {
    let (mut cell, replicas, _) = three().await;
    replicas[0].put("a", "").await;
    let (address, needs_leader) = (&cell.addresses()[0], "grpc-metadata-hasleader: true\r\n");
    // It is refused during a long election.
    let mut watch = eventually("the watch begins", async || {
        let create = r#"{"create_request":{"key":"YQ=="}}"#;
        let (status, watch) = send(address, "POST /v3/watch", needs_leader, create).await;
        (status == 200).then_some(watch)
    })
    .await;
    watch.next().await;
    for other in [2, 3] {
        cell.kill(other).await;
    }
    assert_eq!(watch.next().await["error"]["message"], "etcdserver: no leader");
    assert_eq!(send(address, "POST /v3/kv/put", needs_leader, r#"{"key":"YQ=="}"#).await.0, 503);
    assert_eq!(
        ask(address, "GET /health", "").await,
        (503, json!({ "health": "false", "reason": "RAFT NO LEADER" }))
    );
    assert_eq!(
        ask(address, "POST /v3/kv/range", r#"{"key":"YQ==","serializable":true}"#).await.1["count"],
        "1"
    );
}

#[tokio::test]
async fn keep_alives_are_done_as_they_arrive_and_base64_may_have_line_breaks() {
    let (replica, etcd) = alone().await;
    let address = &replica.server.client_address().to_string();
    assert_eq!(ask(address, "POST /v3/kv/put", r#"{"key":"YWJj\nZA==\n"}"#).await.0, 200);
    assert_eq!(etcd.count("abcd").await, 1);

    let request = json!({ "ID": etcd.grant(600).await.to_string() }).to_string();
    let (mut lines, mut sent) = {
        let (read, write) = TcpStream::connect(address).await.unwrap().into_split();
        (BufReader::new(read).lines(), write)
    };
    sent.write_all(b"POST /v3/lease/keepalive HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n")
        .await
        .unwrap();
    for _ in 0..2 {
        for half in <[&str; 2]>::from(request.split_at(5)) {
            sent.write_all(format!("{:x}\r\n{half}\r\n", half.len()).as_bytes()).await.unwrap();
        }
        while !in_time(lines.next_line()).await.unwrap().expect("a line").contains(r#""TTL":"600""#) {}
    }
    assert_eq!(ask(address, "POST /v3/watch", "{").await.0, 400);
}

#[tokio::test]
async fn a_keep_alive_that_fails_has_the_status_of_its_error() {
    let replica = crate::principals::guarded().await;
    let address = &replica.server.client_address().to_string();
    until(async || ask(address, "POST /v3/lease/keepalive", r#"{"ID":1}"#).await.0 == 403).await;
}

#[tokio::test]
async fn probes_and_metrics_have_the_names_of_etcd() {
    let (replica, etcd) = alone().await;
    let get = async |path| crate::http::get(replica.server.client_address(), path).await;
    until(async || get("/readyz/linearizable_read").await.status == 200).await;
    assert_eq!(get("/readyz/other").await.status, 404);
    assert!(
        get("/readyz?verbose&exclude=linearizable_read").await.body.contains("linearizable-read excluded")
    );
    etcd.refusal(methods::PUT, put("", "")).await;
    let counted = r#"grpc_server_handled_total{grpc_code="InvalidArgument",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#;
    until(async || get("/metrics").await.body.contains(counted)).await;
    assert!(get("/metrics").await.body.contains("\netcd_server_has_leader 1\n"));
    etcd.must(methods::ALARM, pb::AlarmRequest { action: 1, member_id: 1, alarm: 2 }).await;
    assert_eq!([get("/readyz").await.status, get("/livez/serializable_read").await.status], [503, 200]);
}

#[tokio::test]
async fn a_range_beyond_the_limit_is_too_large() {
    let (replica, etcd) = alone().await;
    for number in 0..68 {
        etcd.put(&format!("a{number}"), &"v".repeat(1 << 20)).await;
    }
    let address = replica.server.client_address().to_string();
    let (_, error) = ask(&address, "POST /v3/kv/range", r#"{"key":"YQ==","range_end":"Yg=="}"#).await;
    assert_eq!(error["message"], "the request was executed, but its response is too large to send");
}
