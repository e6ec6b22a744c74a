//! HTTP requests to a service by its name.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering::SeqCst};

use bramah_client::discovery::{CallError, HttpChannel};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::calls::knows;
use super::{closed_port, here, patient, put};
use crate::recipes::{cell, in_time};

/// Answers each request with its own method, path, `Host` and body.
#[derive(Clone)]
struct Echo {
    port: u16,
    status: Arc<AtomicU16>,
    connections: Arc<AtomicU64>,
    requests: Arc<AtomicU64>,
    /// So many requests a connection.
    each: u64,
}

async fn echo(each: u64) -> Echo {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let echo = Echo {
        port,
        status: Arc::new(AtomicU16::new(200)),
        connections: Arc::default(),
        requests: Arc::default(),
        each,
    };
    let serving = echo.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            serving.connections.fetch_add(1, SeqCst);
            tokio::spawn(serving.clone().serve(stream));
        }
    });
    echo
}

impl Echo {
    async fn serve(self, stream: TcpStream) {
        let mut stream = BufReader::new(stream);
        for _ in 0..self.each {
            let (mut line, mut host, mut length) = (String::new(), String::new(), 0);
            if stream.read_line(&mut line).await.unwrap_or(0) == 0 {
                return;
            }
            loop {
                let mut header = String::new();
                stream.read_line(&mut header).await.unwrap();
                match header.trim_end().to_ascii_lowercase().split_once(": ") {
                    Some(("host", value)) => host = value.to_owned(),
                    Some(("content-length", value)) => length = value.parse().unwrap(),
                    Some(_) => {}
                    None => break,
                }
            }
            let mut body = vec![0; length];
            stream.read_exact(&mut body).await.unwrap();
            self.requests.fetch_add(1, SeqCst);
            let line = line.trim_end().trim_end_matches(" HTTP/1.1");
            let answer = format!("{line} {host} {}", String::from_utf8(body).unwrap());
            let status = self.status.load(SeqCst);
            let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n", answer.len());
            stream.write_all(format!("{head}{answer}").as_bytes()).await.unwrap();
        }
    }
}

async fn ask(channel: &HttpChannel, method: &str, body: &str) -> Result<(StatusCode, String), CallError> {
    let request = Request::builder().method(method).uri("http://web/a?b");
    let response = channel.send(request.body(Full::from(body.to_owned())).unwrap()).await?;
    let status = response.status();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    Ok((status, String::from_utf8(body.to_vec()).unwrap()))
}

/// Guarantee F-1: requests go to the instances of a service, over connections that are used again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_go_to_a_service_by_its_name() {
    let cell = cell().await;
    in_time(async {
        let (client, servers) = (&cell.clients[0], [echo(u64::MAX).await, echo(u64::MAX).await]);
        for (index, server) in servers.iter().enumerate() {
            put(client, &format!("i-{index}"), &here(server.port)).await;
        }
        let channel = cell.clients[1].registry().http("web", patient()).await.unwrap();
        // The default policy picks among idle instances at random.
        while servers.iter().any(|server| server.requests.load(SeqCst) < 10) {
            let (status, said) = ask(&channel, "POST", "hello").await.unwrap();
            assert_eq!((status.as_u16(), &*said), (200, "POST /a?b web hello"));
        }
        for server in &servers {
            let (requests, connections) = (server.requests.load(SeqCst), server.connections.load(SeqCst));
            // One that is not free again soon enough is not waited for.
            assert!(connections * 2 < requests, "{requests} over {connections}");
        }
        let secret = Request::get("https://web/a").body(Full::from("")).unwrap();
        assert!(matches!(channel.send(secret).await, Err(CallError::Unencrypted { .. })));
        client.registry().deregister("web", "i-0").await.unwrap();
        client.registry().deregister("web", "i-1").await.unwrap();
        knows(channel.balanced(), 0).await;
        assert!(matches!(ask(&channel, "GET", "").await, Err(CallError::NoInstance { .. })));
    })
    .await;
}

/// Guarantee F-1: what was not sent is tried elsewhere; what may have been is only if doing it twice changes nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_idempotent_requests_are_sent_twice() {
    let cell = cell().await;
    in_time(async {
        let (client, server) = (&cell.clients[0], echo(u64::MAX).await);
        let (closed, _socket) = closed_port();
        put(client, "here", &here(server.port)).await;
        put(client, "closed", &here(closed)).await;
        let channel = client.registry().http("web", patient()).await.unwrap();
        for count in 1..=20 {
            let (status, _) = ask(&channel, "POST", "").await.unwrap();
            assert_eq!((status.as_u16(), server.requests.load(SeqCst)), (200, count));
        }
        client.registry().deregister("web", "closed").await.unwrap();
        knows(channel.balanced(), 1).await;
        for (method, tries) in [("GET", 3), ("POST", 1)] {
            server.requests.store(0, SeqCst);
            server.status.store(503, SeqCst);
            let (status, said) = ask(&channel, method, "").await.unwrap();
            assert_eq!(
                (status.as_u16(), &*said),
                (503, &*format!("{method} /a?b web ")),
                "as the server said it"
            );
            assert_eq!(server.requests.load(SeqCst), tries, "{method}");
        }
    })
    .await;
}

/// A request may wait until there is an instance.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_may_wait_for_an_instance() {
    let cell = cell().await;
    in_time(async {
        let (client, server) = (&cell.clients[0], echo(u64::MAX).await);
        let channel = client.registry().http("web", patient()).await.unwrap();
        assert!(matches!(ask(&channel, "POST", "").await, Err(CallError::NoInstance { .. })));
        let (waiting, instance) = (channel.wait_for_ready(), here(server.port));
        let (answer, _) = tokio::join!(ask(&waiting, "POST", "hello"), put(client, "here", &instance));
        assert_eq!(answer.unwrap().1, "POST /a?b web hello");
    })
    .await;
}

/// A server may close a connection after each answer, without a word.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_that_were_closed_meanwhile_do_no_harm() {
    let cell = cell().await;
    in_time(async {
        let (client, server) = (&cell.clients[0], echo(1).await);
        put(client, "here", &here(server.port)).await;
        let channel = client.registry().http("web", patient()).await.unwrap();
        for count in 1..=5 {
            let (status, _) = ask(&channel, "GET", "").await.unwrap();
            assert_eq!((status.as_u16(), server.requests.load(SeqCst)), (200, count));
        }
    })
    .await;
}
