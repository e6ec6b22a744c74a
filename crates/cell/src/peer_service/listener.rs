//! Closes connections to the peer port that stay silent, such as those that a TCP proxy leaves behind after a
//! partition. HTTP/2's keep-alive pings only begin after the preface, so they never find these.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bramah_wire::transport::{Listener, Stream};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use crate::peers::SocketHandle;

/// The length of the HTTP/2 connection preface (RFC 9113 §3.4).
const PREFACE_BYTES: usize = 24;

/// The timeout for the preface.
const PREFACE_LIMIT: Duration = Duration::from_secs(5);

/// How many connections may be silent at once. A further one displaces the oldest. The port accepts this many
/// beyond its limit, so silent connections never take a member's place.
pub(super) const MAX_SILENT: usize = 64;

/// A listener whose connections must begin to speak soon.
pub(super) struct PeerListener {
    listener: Box<dyn Listener>,
    /// The connections that may still be silent, with their deadlines. The oldest is first.
    silent: VecDeque<(Instant, Arc<SocketHandle>)>,
}

impl PeerListener {
    pub(super) fn new(listener: Box<dyn Listener>) -> Self {
        Self { listener, silent: VecDeque::new() }
    }

    async fn next(&mut self) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        loop {
            self.silent.retain(|(_, socket)| socket.bytes_read() < PREFACE_BYTES && !socket.is_closed());
            let accepted = match self.silent.front() {
                Some((deadline, socket))
                    if *deadline <= Instant::now() || self.silent.len() >= MAX_SILENT =>
                {
                    tracing::debug!("closed a silent connection to the peer port");
                    socket.close();
                    self.silent.pop_front();
                    // The connection gives up its place when its task runs.
                    tokio::task::yield_now().await;
                    continue;
                }
                Some((deadline, _)) => timeout_at(*deadline, self.listener.accept()).await,
                None => Ok(self.listener.accept().await),
            };
            if let Ok(accepted) = accepted {
                let (stream, remote) = accepted?;
                let (stream, socket) = SocketHandle::attach(stream);
                self.silent.push_back((Instant::now() + PREFACE_LIMIT, socket));
                return Ok((stream, remote));
            }
        }
    }
}

impl Listener for PeerListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(self.next())
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_address()
    }
}
