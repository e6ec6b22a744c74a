//! What a proxy that stops does to streams without an end, and to its ports (guarantee F-10).

use std::net::SocketAddr;
use std::time::Duration;

use bramah_proxy::{Settings, Stopped};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{Client, Running, Server, patient, read_head, scripted, within};

const HOUR: Duration = Duration::from_secs(3_600);
const WEBSOCKET: &str = "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";

/// An instance that begins a stream with one message, and never ends it.
async fn streaming() -> SocketAddr {
    scripted(|_, mut tcp| async move {
        let answer: &[u8] = match read_head(&mut tcp).await.contains("websocket") {
            true => b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n\x81\x02hi",
            false => b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n:\n\r\n",
        };
        tcp.write_all(answer).await.unwrap();
        tokio::time::sleep(HOUR).await;
    })
    .await
}

async fn start(settings: Settings) -> Running {
    Running::start_with(settings, &[streaming().await], |options| options.end_streams_at_stop = true).await
}

async fn begin(running: &Running, request: &str) -> TcpStream {
    let mut tcp = TcpStream::connect(running.address()).await.unwrap();
    tcp.write_all(request.as_bytes()).await.unwrap();
    within(tcp.peek(&mut [0])).await.unwrap();
    tcp
}

#[tokio::test]
async fn websockets_and_event_streams_end_cleanly() {
    let running = start(patient()).await;
    let websocket = begin(&running, WEBSOCKET).await;
    let events = begin(&running, "GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let stopping = tokio::spawn(running.proxy.stop(HOUR));
    for (mut tcp, end) in [(websocket, &b"\x81\x02hi\x88\x02\x03\xe9"[..]), (events, b":\n\r\n0\r\n\r\n")] {
        let mut received = Vec::new();
        within(tcp.read_to_end(&mut received)).await.unwrap();
        assert!(received.ends_with(end), "{}", received.escape_ascii());
    }
    assert_eq!(within(stopping).await.unwrap(), Stopped::Drained);
}

#[tokio::test]
async fn the_stream_of_a_post_and_those_beside_a_successor_keep_their_drain() {
    let alone = start(patient()).await;
    let _post = begin(&alone, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n").await;
    let replaced = start(patient()).await;
    let _websocket = begin(&replaced, WEBSOCKET).await;
    let _successor = start(Settings { listen: replaced.address(), ..patient() }).await;
    let drain = Duration::from_secs(2);
    let stopped = tokio::join!(alone.proxy.stop(drain), replaced.proxy.stop(drain));
    assert_eq!(<[_; 2]>::from(stopped), [Stopped::BrokenOff { connections: 1 }; 2]);
}

#[tokio::test]
async fn during_the_shutdown_delay_a_proxy_serves_but_is_not_ready() {
    let server = Server::named("a").await;
    let settings = Settings { admin: Some(([127, 0, 0, 1], 0).into()), ..patient() };
    let running =
        Running::start_with(settings, &[server.address], |options| options.shutdown_delay = HOUR).await;
    let address = running.address();
    let admin = running.proxy.admin_address().unwrap();
    let mut stopping = std::pin::pin!(running.proxy.stop(HOUR));
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut stopping).await.is_err());
    assert_eq!(Client::connect(admin).await.get("/ready").await.status, 503);
    assert_eq!(Client::connect(address).await.get("/").await.status, 200);
}
