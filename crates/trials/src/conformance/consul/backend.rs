//! An HTTP server that stands for an instance of a service.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// It serves until the process ends. Each answer is `NAME 1`, which is also a metric for Prometheus.
pub(super) struct Backend {
    pub(super) address: SocketAddr,
    is_healthy: Arc<AtomicBool>,
}

impl Backend {
    pub(super) fn start(name: &'static str) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let is_healthy = Arc::new(AtomicBool::new(true));
        let backend = Backend { address: listener.local_addr()?, is_healthy: Arc::clone(&is_healthy) };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let is_healthy = is_healthy.load(Ordering::Relaxed);
                thread::spawn(move || answer(&client, name, is_healthy));
            }
        });
        Ok(backend)
    }

    /// Only `/health` fails while it is not healthy, so a client learns of that only from the catalog.
    pub(super) fn set_healthy(&self, is_healthy: bool) {
        self.is_healthy.store(is_healthy, Ordering::Relaxed);
    }
}

fn answer(mut client: &TcpStream, name: &str, is_healthy: bool) -> io::Result<()> {
    let lines = BufReader::new(client).lines().map_while(Result::ok);
    let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
    let status = if head.starts_with("GET /health ") && !is_healthy { "503 Unavailable" } else { "200 OK" };
    let body = format!("{name} 1\n");
    let headers = format!("Connection: close\r\nContent-Type: text/plain\r\nContent-Length: {}", body.len());
    client.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes())
}
