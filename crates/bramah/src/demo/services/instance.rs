//! A small HTTP server that is registered in the cell.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bramah_client::Client;
use bramah_client::discovery::{Instance, Registration};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::output::Failure;

/// Maximum size of a request's head.
const MAX_HEAD: usize = 8 << 10;
/// How long it finishes requests when it stops normally.
const LINGER: Duration = Duration::from_millis(200);

/// A server that answers each request with its name.
pub(super) struct HttpInstance {
    name: String,
    delay_ms: Arc<AtomicU64>,
    serving: JoinHandle<()>,
    registration: Registration,
}

impl HttpInstance {
    pub(super) async fn open(client: &Client, service: &str, number: u32) -> Result<Self, Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.map_err(|error| Failure::refused(format!("cannot listen: {error}")))?;
        let address = listener.local_addr().map_err(|error| Failure::refused(error.to_string()))?;
        let name = format!("{service}-{number}");
        let delay_ms = Arc::new(AtomicU64::new(0));
        let serving = tokio::spawn(serve(listener, name.clone(), Arc::clone(&delay_ms)));
        let instance = Instance::new(address.ip().to_string(), address.port());
        let registration = client.registry().register(service, &name, instance).await?;
        Ok(Self { name, delay_ms, serving, registration })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Changes the time for each answer.
    pub(super) fn delay(&self, delay: Duration) {
        self.delay_ms.store(delay.as_millis() as u64, Relaxed);
    }

    /// Stops immediately with all its connections, and stays registered.
    pub(super) fn die(&self) {
        self.serving.abort();
    }

    /// Deregisters first, and then stops when all requests are finished.
    pub(super) async fn leave(self) {
        self.registration.deregister().await;
        tokio::time::sleep(LINGER).await;
        self.serving.abort();
    }
}

/// Its connections end with it.
async fn serve(listener: TcpListener, name: String, delay_ms: Arc<AtomicU64>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                connections.spawn(answer(stream, name.clone(), Arc::clone(&delay_ms)));
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn answer(mut stream: TcpStream, name: String, delay_ms: Arc<AtomicU64>) {
    let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}", name.len());
    let mut head = Vec::new();
    while let Ok(count) = stream.read_buf(&mut head).await {
        if count == 0 || head.len() > MAX_HEAD {
            return;
        }
        if !head.ends_with(b"\r\n\r\n") {
            continue;
        }
        head.clear();
        let delay = delay_ms.load(Relaxed);
        if delay > 0 {
            tokio::time::sleep(Duration::from_millis(delay)).await;
        }
        if stream.write_all(answer.as_bytes()).await.is_err() {
            return;
        }
    }
}
