//! Wrong requests, and clients that misbehave.

use bramah_wire::v1::outcome::Outcome;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::client::Api;
use crate::raw::{alone, increment};
use crate::recipes::in_time;

#[tokio::test]
async fn wrong_requests_name_the_mistake_and_change_nothing() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let (file, transaction) = ("PUT /v1/files/a", "POST /v1/transactions");
    let cases: [(&str, &[u8], u16, &str); _] = [
        (file, &vec![0; (256 << 10) + 1], 413, "256 KiB"),
        ("PUT /v1/files/a%2F%2Fb", b"", 400, "empty"),
        ("PUT /v1/files/a%FF", b"", 400, "UTF-8"),
        ("PUT /v1/files/100%", b"", 400, "%25"),
        ("PUT /v1/files/a/../b", b"", 400, "invalid_argument"),
        ("DELETE /v1/nodes/a/?recursive=true", b"", 400, "invalid_argument"),
        ("DELETE /v1/nodes/?recursive=true", b"", 400, "root"),
        ("POST /v1/counters/n?delta=2", b"", 400, "unknown field `delta`, expected one of `by`"),
        ("POST /v1/counters/n?by=1.5", b"", 400, "by: "),
        ("POST /v1/counters/n", b"by=2", 400, "takes no body"),
        ("POST /v1/locks/l", b"", 400, "POST /v1/sessions"),
        ("GET /v1/elections/l?wait_ms=60001", b"", 400, "at most 60000"),
        (
            transaction,
            br#"{"then":[{"set":{"path":"/a","value":"x"}}]}"#,
            400,
            "then[0].set.value: unknown field",
        ),
        (transaction, b"\xff\xfe{\0}\0", 400, "UTF-16"),
        (transaction, b"{}{}", 400, "trailing"),
        (transaction, b"", 400, "JSON object"),
        ("PUT /v1/services/web/a", br#"{"address":"a","port":1,"wieght":2}"#, 400, "wieght"),
        ("POST /v1/files/a", b"x", 405, "GET, HEAD, PUT, DELETE"),
        ("GET /v1/filesystem", b"", 404, "/openapi.json"),
    ];
    for (request, body, status, part) in cases {
        api.send(request, body).await.fails(status, part);
    }
    api.with("If-Match: 1").ask("POST /v1/counters/n").await.fails(400, "does not support");
    api.with("Content-Range: bytes 1-1/2").send(file, b"x").await.fails(400, "Content-Range");
    api.with("If-Match:").ask(file).await.fails(400, "If-Match");
    api.with("Content-Encoding: gzip").send(file, b"x").await.fails(415, "Content-Encoding");
    assert_eq!(api.ask("GET /v1/nodes/").await.ok()["children"], 0);
}

/// The replica allows 100 connections.
#[tokio::test]
async fn connections_that_send_no_request_keep_nobody_out() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let mut silent = Vec::new();
    for (number, beginning) in
        ["", "PRI * HT", "GET / HTTP/1.1\r\n"].into_iter().cycle().take(480).enumerate()
    {
        let mut stream = TcpStream::connect(api.address).await.expect("the port is open");
        stream.write_all(beginning.as_bytes()).await.expect("it is sent");
        silent.push(stream);
        if number % 40 == 39 {
            api.ask("POST /v1/counters/n").await.ok();
        }
    }
    assert!(matches!(replica.single("", increment("/n", 1)).await, Outcome::Counter(_)));
}

/// At one request a second, a large file uses up the share of half a minute.
#[tokio::test]
async fn a_client_that_takes_more_than_its_share_is_refused_and_probes_are_not() {
    let mut options = bramah_server::ServerOptions::default();
    options.http_client_rate = Some(1);
    let replica = crate::raw::alone_with_options(options).await;
    let api = Api::of(&replica).await;
    api.send("PUT /v1/files/a", &vec![0; 256 << 10]).await.ok();
    let session = api.session().await;
    let reading = async {
        loop {
            replica.single("", increment("/n", 1)).await;
            let answer = api.ask("GET /v1/files/a").await;
            if answer.status != 200 {
                return answer;
            }
        }
    };
    in_time(reading).await.fails(429, "http.client_rate");
    api.ask("GET /livez").await.ok();
    session.ask("POST /v1/session/keep-alive").await.ok();
}

/// The replica has 25 places for HTTP/1.1.
#[tokio::test]
async fn watches_leave_places_for_short_requests() {
    let replica = alone().await;
    let api = Api::of(&replica).await;
    let mut watches = Vec::new();
    for _ in 0..22 {
        watches.push(api.watch("/", "ready").await);
    }
    api.ask("GET /v1/watch/").await.fails(429, "max_connections");
    api.ask("POST /v1/counters/n").await.ok();
}
