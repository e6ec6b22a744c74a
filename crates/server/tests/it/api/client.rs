//! Sends requests in HTTP/1.0, in which an answer ends with its connection.

use std::net::SocketAddr;
use std::time::Duration;

use bramah_server::TestCell;
use futures_util::future::BoxFuture;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::raw::Alone;
use crate::recipes::in_time;

/// A replica, and the headers to send to it.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) address: SocketAddr,
    headers: String,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: bytes::Bytes,
}

pub(crate) struct Events(BufReader<TcpStream>);

#[derive(Debug, Default)]
pub(crate) struct Message {
    pub(crate) event: String,
    pub(crate) id: String,
    pub(crate) data: Value,
}

impl Api {
    /// Waits until the replica serves.
    pub(crate) async fn at(address: SocketAddr) -> Api {
        let api = Api { address, headers: String::new() };
        api.until("GET /v1/nodes/", |root| root["kind"] == "directory").await;
        api
    }

    pub(crate) async fn of(replica: &Alone) -> Api {
        Api::at(replica.server.client_address()).await
    }

    pub(crate) async fn of_member(cell: &TestCell, replica: u64) -> Api {
        Api::at(cell.addresses()[replica as usize - 1].parse().expect("an address")).await
    }

    pub(crate) fn with(&self, header: &str) -> Api {
        Api { headers: format!("{}{header}\r\n", self.headers), ..*self }
    }

    /// The same client at another replica.
    pub(crate) fn through(&self, other: &Api) -> Api {
        Api { address: other.address, ..self.clone() }
    }

    pub(crate) async fn session(&self) -> Api {
        self.session_with("lease_ms=60000").await
    }

    pub(crate) async fn session_with(&self, query: &str) -> Api {
        let opened = self.ask(&format!("POST /v1/sessions?{query}")).await.ok();
        self.with(&format!("Bramah-Session: {}", opened["session"].as_str().expect("text")))
    }

    async fn begin(&self, request: &str, body: &[u8]) -> (String, BufReader<TcpStream>) {
        let mut stream = BufReader::new(TcpStream::connect(self.address).await.expect("the port is open"));
        let head = format!("{request} HTTP/1.0\r\ncontent-length: {}\r\n{}\r\n", body.len(), self.headers);
        stream.write_all(&[head.as_bytes(), body].concat()).await.expect("it is sent");
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.expect("a head"), 0, "{request}: {head}");
        }
        (head, stream)
    }

    /// `request` is a method and a target.
    pub(crate) fn send(&self, request: &str, body: &[u8]) -> BoxFuture<'static, Answer> {
        let (api, request, body) = (self.clone(), request.to_owned(), body.to_vec());
        Box::pin(in_time(async move {
            let (head, mut stream) = api.begin(&request, &body).await;
            let mut body = Vec::new();
            stream.read_to_end(&mut body).await.expect("a body");
            Answer { status: head[9..12].parse().expect("a status"), head, body: body.into() }
        }))
    }

    pub(crate) fn ask(&self, request: &str) -> BoxFuture<'static, Answer> {
        self.send(request, &[])
    }

    /// Repeats a request until its answer is as wanted.
    pub(crate) async fn until(&self, request: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let asking = async {
            loop {
                match self.ask(request).await.json() {
                    answer if is_wanted(&answer) => return answer,
                    _ => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        };
        in_time(asking).await
    }

    pub(crate) async fn leader(&self) -> u64 {
        self.until("GET /v1/status", |status| status["leader"].is_u64()).await["leader"]
            .as_u64()
            .expect("a number")
    }

    pub(crate) async fn events(&self, target: &str) -> Events {
        self.stream(&format!("GET /v1/watch{target}")).await
    }

    pub(crate) async fn stream(&self, request: &str) -> Events {
        let (head, stream) = in_time(self.begin(request, &[])).await;
        assert!(head.contains("text/event-stream"), "{head}");
        Events(stream)
    }

    /// Begins a watch, whose first message must have this type.
    pub(crate) async fn watch(&self, target: &str, first: &str) -> Events {
        let mut events = self.events(target).await;
        assert_eq!(events.next().await.event, first);
        events
    }
}

impl Answer {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Empty if it is missing.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }

    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.json()
    }

    /// Asserts a problem with this status, whose code or text contains `part`.
    #[track_caller]
    pub(crate) fn fails(&self, status: u16, part: &str) -> Value {
        assert_eq!(
            (self.status, self.header("content-type")),
            (status, "application/problem+json"),
            "{self:?}"
        );
        assert!(
            self.json()["status"] == status && self.json().to_string().contains(part),
            "{part}: {self:?}"
        );
        self.json()
    }
}

impl Events {
    /// The next message that is not about progress.
    pub(crate) async fn next(&mut self) -> Message {
        let reading = async {
            let mut message = Message::default();
            loop {
                let mut line = String::new();
                assert_ne!(self.0.read_line(&mut line).await.expect("a line"), 0, "the stream has ended");
                match line.trim_end().split_once(": ") {
                    Some(("event", event)) => message.event = event.to_owned(),
                    Some(("id", id)) => message.id = id.to_owned(),
                    Some((_, data)) => message.data = serde_json::from_str(data).expect("JSON"),
                    None if message.event == "progress" => message = Message::default(),
                    None => return message,
                }
            }
        };
        in_time(reading).await
    }
}
