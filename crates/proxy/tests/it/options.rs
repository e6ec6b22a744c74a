//! Sticky clients, instances that go down, long streams, and what operators add.

use std::sync::Arc;

use bramah_proxy::routes::FailureStatuses;
use bramah_proxy::{
    Instance, Limits, Mode, PolicyKind, Proxy, ProxyProtocol, Settings, Stopped, Upstream, Upstreams,
};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Frame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::support::*;

fn tell(running: &Running, instances: impl IntoIterator<Item = (Instance, std::net::SocketAddr)>) {
    let instances = instances.into_iter().map(|(instance, address)| Upstream { instance, address }).collect();
    running.instances.send_replace(Arc::new(Upstreams { instances }));
}

#[tokio::test]
async fn a_cookie_keeps_a_client_at_its_instance_while_that_is_drained() {
    let (a, b) = (Server::named("a").await, Server::named("b").await);
    let running =
        Running::start_with(Settings::default(), &[a.address], |it| it.affinity_cookie = Some("lb".into()))
            .await;
    let mut client = running.client().await;
    let first = client.get("/").await;
    let cookie = header(&first.head, "set-cookie").unwrap().split(';').next().unwrap();
    let mut again = async || {
        client.send(&format!("GET / HTTP/1.1\r\nHost: h\r\nCookie: other=1; {cookie}\r\n\r\n")).await;
        let answer = client.answer().await;
        (answer.body, header(&answer.head, "set-cookie").is_some())
    };
    let own = Instance::new(a.address.to_string());
    tell(&running, [(own.clone().with_weight(0), a.address), (Instance::new("b"), b.address)]);
    while within(running.client().await.get("/")).await.body != "b" {}
    assert_eq!(again().await, ("a".to_owned(), false));
    tell(&running, [(own.unhealthy(), a.address), (Instance::new("b"), b.address)]);
    within(async { while again().await != ("b".to_owned(), true) {} }).await;
}

#[tokio::test]
async fn no_request_fails_although_most_instances_refuse_connections() {
    let alive = Server::named("alive").await;
    let addresses = [nobody().await, nobody().await, nobody().await, nobody().await, alive.address];
    let running =
        Running::start(Settings { policy: PolicyKind::RoundRobin, ..Settings::default() }, &addresses).await;
    let mut client = running.client().await;
    within(async {
        while running.figures().ejections < 4 {
            assert_eq!(client.get("/").await.status, 200);
        }
    })
    .await;
    assert!(!running.figures().panics);
}

#[tokio::test]
async fn a_tunnel_is_closed_when_its_instance_becomes_critical() {
    let echo = scripted(async |_, mut tcp: TcpStream| {
        let (mut from, mut to) = tcp.split();
        let _ = tokio::io::copy(&mut from, &mut to).await;
    })
    .await;
    let settings = Settings { mode: Mode::Tcp, ..Settings::default() };
    let running = Running::start_with(settings, &[echo], |options| options.close_on_down = true).await;
    let mut tcp = TcpStream::connect(running.address()).await.unwrap();
    tcp.write_u8(7).await.unwrap();
    assert_eq!(within(tcp.read_u8()).await.unwrap(), 7);
    tell(&running, [(Instance::new(echo.to_string()).unhealthy(), echo)]);
    assert!(within(tcp.read_u8()).await.is_err());
}

#[tokio::test]
async fn the_address_of_a_client_passes_two_proxies_and_reaches_the_access_log() {
    let (server, folder) = (Server::mirror(false).await, tempfile::tempdir().unwrap());
    let (log, loopback) = (folder.path().join("access"), vec!["127.0.0.0/8".parse().unwrap()]);
    let inner = Running::start_with(Settings::default(), &[server.address], |options| {
        (options.access_log, options.proxy_protocol_from) = (Some(log.clone()), loopback.clone());
    })
    .await;
    let outer = Running::start_with(
        Settings { mode: Mode::Tcp, ..Settings::default() },
        &[inner.address()],
        |options| {
            (options.send_proxy_protocol, options.proxy_protocol_from) = (Some(ProxyProtocol::V2), loopback);
        },
    )
    .await;
    let mut client = outer.client().await;
    client.send("PROXY TCP4 192.0.2.7 192.0.2.1 4000 80\r\n").await;
    let answer = client.get("/a?b").await;
    assert!(answer.body.contains("x-forwarded-for: 192.0.2.7\n"), "{}", answer.body);
    let mut unannounced = inner.client().await;
    unannounced.send("GET / HTTP/1.1\r\nHost: h\r\n\r\n").await;
    assert_eq!(unannounced.rest().await.0, "");

    until("the line is written", || std::fs::read(&log).unwrap().ends_with(b"\n")).await;
    let line: serde_json::Value = serde_json::from_slice(&std::fs::read(&log).unwrap()).unwrap();
    let seen = ["client", "path", "status", "bytes", "upstream", "complete"].map(|key| &line[key]);
    assert_eq!(
        serde_json::json!(seen),
        serde_json::json!(["192.0.2.7", "/a?b", 200, answer.body.len(), server.address, true])
    );
}

#[tokio::test]
async fn a_successor_takes_over_the_admin_endpoint_but_a_stranger_does_not() {
    let (server, any) = (Server::named("a").await, "127.0.0.1:0".parse().unwrap());
    let old = Running::start(Settings { admin: Some(any), ..Settings::default() }, &[server.address]).await;
    let admin = old.proxy.admin_address();
    assert!(
        Proxy::start(Settings { admin, ..Settings::default() }, old.instances.subscribe()).await.is_err()
    );
    let new =
        Running::start(Settings { admin, listen: old.address(), ..Settings::default() }, &[server.address])
            .await;
    assert!(new.proxy.shares_port() && !old.proxy.shares_port());
    old.proxy.stop(SHORT).await;
    // Its endpoint is a task on this thread.
    tokio::task::yield_now().await;
    let ready = async || Client::connect(admin.unwrap()).await.get("/ready").await.status;
    assert_eq!(ready().await, 200);
    new.tell(&[]);
    within(async { while ready().await != 503 {} }).await;
}

/// It begins its answer at once, and ends it with the length of the request.
async fn streaming_server() -> Server {
    Server::start(true, async |request: Request<hyper::body::Incoming>| {
        let (frames, received) = mpsc::channel(1);
        tokio::spawn(async move {
            let length = request.into_body().collect().await.map_or(0, |body| body.to_bytes().len());
            let _ = frames.send(Frame::data(length.to_string().into())).await;
        });
        Response::new(streamed(received))
    })
    .await
}

fn grpc(body: Body) -> Request<Body> {
    Request::post("http://h/s/m").header("content-type", "application/grpc").body(body).unwrap()
}

#[tokio::test]
async fn cancelling_streams_that_have_begun_is_no_attack() {
    let server = streaming_server().await;
    let running = Running::start(Settings::default(), &[server.address]).await;
    let mut sender = http2(running.address()).await;
    for _ in 0..400 {
        let (frames, received) = mpsc::channel(1);
        let response =
            within(sender.send_request(grpc(streamed(received)))).await.expect("the connection stays");
        drop(response);
        drop(frames);
    }
}

#[tokio::test]
async fn a_grpc_stream_lives_while_its_client_sends_and_has_no_size_limit() {
    let server = streaming_server().await;
    let limits = Limits { body_bytes: 10, ..Limits::default() };
    let running = Running::start(
        Settings { limits, ..impatient(|times| times.stream_idle = SHORT) },
        &[server.address],
    )
    .await;
    despite_stalls(async || {
        let (frames, received) = mpsc::channel(1);
        let response = http2(running.address()).await.send_request(grpc(streamed(received))).await;
        let reading = tokio::spawn(response.map_err(|error| error.to_string())?.into_body().collect());
        for _ in 0..30 {
            let _ = frames.send(Frame::data("x".into())).await;
            tokio::time::sleep(SHORT / 10).await;
        }
        drop(frames);
        let body = within(reading).await.unwrap().map_err(|error| error.to_string())?.to_bytes();
        if body == "30" { Ok(()) } else { Err(format!("{body:?}")) }
    })
    .await;
}

/// A pool would keep its connections to a standby.
#[tokio::test]
async fn a_critical_instance_gets_no_connection_if_it_would_lose_its_old_ones() {
    let server = Server::named("a").await;
    let running =
        Running::start_with(Settings::default(), &[server.address], |it| it.close_on_down = true).await;
    // A request that is under way when the instance turns critical loses its connection.
    let next_status = async || {
        let mut client = running.client().await;
        client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        if client.is_answered().await { Some(client.answer().await.status) } else { None }
    };
    let status_is = async |status| within(async { while next_status().await != Some(status) {} }).await;
    tell(&running, [(Instance::new("a").unhealthy(), server.address)]);
    status_is(503).await;
    tell(&running, [(Instance::new("a"), server.address)]);
    status_is(200).await;
}

#[tokio::test]
async fn a_500_is_no_failure_of_an_instance_with_sticky_clients_unless_that_is_asked_for() {
    let server =
        Server::start(false, async |_| Response::builder().status(500).body(full("")).unwrap()).await;
    for (statuses, failures) in [(None, 0), (FailureStatuses::of([500]).ok(), 3)] {
        let set = |it: &mut bramah_proxy::Options| {
            (it.failure_statuses, it.affinity_cookie) = (statuses, Some("lb".into()))
        };
        let running = Running::start_with(Settings::default(), &[server.address], set).await;
        let mut client = running.client().await;
        for _ in 0..3 {
            client.get("/").await;
        }
        until("all have ended", || running.figures().instances[0].in_flight == 0).await;
        assert_eq!(running.figures().instances[0].failures, failures);
    }
}

#[tokio::test]
async fn a_quiet_tcp_connection_stays_until_one_side_has_closed_its_half() {
    let silent = scripted(async |_, mut tcp: TcpStream| {
        while let Ok(byte) = tcp.read_u8().await {
            tcp.write_u8(byte).await.unwrap();
        }
        std::future::pending().await
    })
    .await;
    let settings = Settings { mode: Mode::Tcp, ..impatient(|times| times.stream_idle = SHORT) };
    let running = Running::start_with(settings, &[silent], |options| options.keep_quiet_tcp = true).await;
    let mut tcp = TcpStream::connect(running.address()).await.unwrap();
    tokio::time::sleep(SHORT * 3).await;
    tcp.write_u8(7).await.unwrap();
    assert_eq!(within(tcp.read_u8()).await.unwrap(), 7);
    tcp.shutdown().await.unwrap();
    until("it is closed", || running.figures().connections_now == 0).await;
}

#[tokio::test]
async fn a_connection_that_has_rested_serves_further_requests_and_ends_with_the_proxy() {
    let server = Server::mirror(false).await;
    let running = Running::start(impatient(|times| times.stream_idle = SHORT), &[server.address]).await;
    let mut client = running.client().await;
    for path in ["/first", "/a\"b", "/third"] {
        assert_eq!(client.get(path).await.status, 200);
        tokio::time::sleep(SHORT * 3).await;
    }
    let mut eager = running.client().await;
    eager.send(&"GET / HTTP/1.1\r\nHost: h\r\n\r\n".repeat(200)).await;
    for _ in 0..200 {
        assert_eq!(eager.answer().await.status, 200, "no pipelined request is lost");
    }
    assert_eq!(running.figures().connections, 2);
    assert_eq!(running.proxy.stop(SHORT * 100).await, Stopped::Drained);
}

#[tokio::test]
async fn an_upgrade_has_the_usual_spelling_and_an_answer_may_have_many_headers() {
    let strict = scripted(async |_, mut tcp: TcpStream| {
        let head = read_head(&mut tcp).await;
        let many = "Link: </a>\r\n".repeat(120);
        let answer = format!("HTTP/1.1 200 OK\r\n{many}Content-Length: {}\r\n\r\n{head}", head.len());
        tcp.write_all(answer.as_bytes()).await.unwrap();
    })
    .await;
    let running = Running::start(Settings::default(), &[strict]).await;
    let mut client = running.client().await;
    client.send("GET /a-b HTTP/1.1\r\nhost: h\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-key: a-b:c\r\n\r\n").await;
    let Answer { head, body, .. } = client.answer().await;
    assert!(body.starts_with("GET /a-b ") && body.contains("\r\nSec-WebSocket-Key: a-b:c\r\n"), "{body}");
    assert_eq!(head.matches("link: ").count(), 120);
}
