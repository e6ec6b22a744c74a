//! UDP: each socket has a thread, which receives and sends many datagrams at a time.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::answer::{MAX_CONSUL_UDP_BYTES, Reply, Responder, Transport};
use crate::counts::Counters;
use crate::forward::Forwarder;
use crate::platform::{BATCH, Datagram, Transfer};
use crate::table::Table;

/// Longer queries are truncated; no client needs them.
const MAX_QUERY_BYTES: usize = 2048;
/// How long a socket waits before it checks whether to stop.
pub(crate) const WAIT: Duration = Duration::from_millis(250);
/// Pause after an error of the socket, so that a permanent error does not use a whole core.
const PAUSE: Duration = Duration::from_millis(20);

/// The state of a UDP thread.
pub(crate) struct Listener {
    pub(crate) socket: Arc<UdpSocket>,
    pub(crate) tables: watch::Receiver<Arc<Table>>,
    pub(crate) forwarder: Option<Arc<Forwarder>>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) stop: Arc<AtomicBool>,
    /// Runs the tasks that wait for answers to forwarded queries.
    pub(crate) runtime: Handle,
}

/// The buffers for one direction.
struct Batch<const LENGTH: usize> {
    transfer: Transfer,
    buffers: Box<[[u8; LENGTH]; BATCH]>,
    datagrams: Vec<Datagram>,
}

impl Listener {
    /// Serves until it is asked to stop.
    pub(crate) fn run(mut self) {
        let mut responder = Responder::new();
        let mut inbox = Batch::<MAX_QUERY_BYTES>::new();
        let mut outbox = Batch::<MAX_CONSUL_UDP_BYTES>::new();
        let mut table = self.tables.borrow_and_update().clone();
        while !self.stop.load(Ordering::Relaxed) {
            match inbox.receive(&self.socket) {
                Ok(()) => {}
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    continue;
                }
                Err(error) => {
                    tracing::warn!(%error, "DNS cannot receive over UDP");
                    std::thread::sleep(PAUSE);
                    continue;
                }
            }
            // An error means that there will be no other table.
            if self.tables.has_changed().unwrap_or(false) {
                table = self.tables.borrow_and_update().clone();
            }
            self.answer(&table, &mut responder, &inbox, &mut outbox);
            responder.counts.udp_queries += inbox.datagrams.len() as u64;
            self.counters.add(&std::mem::take(&mut responder.counts));
            outbox.send(&self.socket);
        }
    }

    fn answer(
        &self,
        table: &Table,
        responder: &mut Responder,
        inbox: &Batch<MAX_QUERY_BYTES>,
        outbox: &mut Batch<MAX_CONSUL_UDP_BYTES>,
    ) {
        for (buffer, &(length, client)) in inbox.buffers.iter().zip(&inbox.datagrams) {
            let packet = &buffer[..length];
            let answer = &mut outbox.buffers[outbox.datagrams.len()];
            match responder.respond(table, packet, Transport::Udp, answer) {
                Reply::Send(length) => outbox.datagrams.push((length, client)),
                Reply::Forward(length) => {
                    if !self.forward(packet, &mut answer[..length], client, responder) {
                        outbox.datagrams.push((length, client));
                    }
                }
                Reply::Nothing => {}
            }
        }
    }

    /// Returns `false` if the caller must send `refusal`, which this may have changed.
    fn forward(
        &self,
        packet: &[u8],
        refusal: &mut [u8],
        client: SocketAddr,
        responder: &mut Responder,
    ) -> bool {
        let Some(forwarder) = self.forwarder.as_ref().filter(|forwarder| forwarder.serves(client.ip()))
        else {
            responder.counts.refused += 1;
            return false;
        };
        let Some(permit) = forwarder.permit() else {
            forwarder.fail(refusal);
            return false;
        };
        let forwarder = forwarder.clone();
        let socket = self.socket.clone();
        let packet = packet.to_vec();
        let refusal = refusal.to_vec();
        self.runtime.spawn(async move {
            let answer = forwarder.answer(permit, &packet, Transport::Udp, &refusal).await;
            // This blocks only while the kernel has no space for the datagram. If the client is gone, nothing
            // is lost.
            let _ = socket.send_to(&answer, client);
        });
        true
    }
}

impl<const LENGTH: usize> Batch<LENGTH> {
    fn new() -> Batch<LENGTH> {
        Batch {
            transfer: Transfer::new(),
            buffers: vec![[0; LENGTH]; BATCH].try_into().expect("it has this length"),
            datagrams: Vec::with_capacity(BATCH),
        }
    }

    /// Waits for at least one datagram.
    fn receive(&mut self, socket: &UdpSocket) -> io::Result<()> {
        self.datagrams.clear();
        self.transfer.receive(socket, &mut self.buffers, &mut self.datagrams)
    }

    /// Sends all datagrams. If one cannot be sent, it is skipped, and its client asks again.
    fn send(&mut self, socket: &UdpSocket) {
        self.transfer.send(socket, &self.buffers, &self.datagrams);
        self.datagrams.clear();
    }
}
