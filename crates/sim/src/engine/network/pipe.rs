//! A connection: its two sides, and what each of them has received.

use std::collections::VecDeque;
use std::task::Waker;

use bytes::Bytes;

use super::RETRANSMIT_MS;
use crate::engine::HostId;

/// Maximum number of bytes that may be under way or unread in one direction, between near machines and
/// between distant ones: kernels allow more if the delay is long.
const WINDOW_BYTES: (usize, usize) = (256 << 10, 4 << 20);
/// Machines with a longer delay are distant.
const NEAR_MS: u64 = 10;

/// How many bytes a connection may have under way with this usual delay.
pub(super) fn window_bytes(usual_ms: u64) -> usize {
    if usual_ms > NEAR_MS { WINDOW_BYTES.1 } else { WINDOW_BYTES.0 }
}

pub(super) type ConnectionId = u64;

/// The sides of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// The side that connected.
    Client,
    /// The side that accepted.
    Server,
}

impl Side {
    pub(super) fn other(self) -> Self {
        match self {
            Self::Client => Self::Server,
            Self::Server => Self::Client,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Packet {
    Connect,
    Accept,
    Data(Bytes),
    /// This many bytes were read, so that as many more may be sent.
    Window(usize),
    /// No more data follows.
    End,
    Reset,
    /// Delayed packets are sent again.
    Again,
}

impl Packet {
    pub(super) fn bytes(&self) -> usize {
        if let Self::Data(bytes) = self { bytes.len() } else { 0 }
    }

    pub(super) fn kind(&self) -> u64 {
        match self {
            Self::Connect => 1,
            Self::Accept => 2,
            Self::Data(_) => 3,
            Self::Window(_) => 4,
            Self::End => 5,
            Self::Reset => 6,
            Self::Again => 7,
        }
    }
}

/// The state of one side.
#[derive(Debug, Default)]
pub(super) struct Half {
    host: HostId,
    incarnation: u64,
    /// Whether the process has dropped this side.
    pub(super) gone: bool,
    pub(super) accepted: bool,
    pub(super) reset: bool,
    pub(super) ended: bool,
    pub(super) received: VecDeque<Bytes>,
    /// How many bytes this side may still send.
    pub(super) window: usize,
    /// The maximum of this number.
    most: usize,
    /// How many bytes were read since the other side was last notified.
    read: usize,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
    /// About packets to this side:
    newest_due_ms: u64,
    held: VecDeque<(Packet, u64)>,
    tries: u32,
}

impl Half {
    fn new(host: HostId, incarnation: u64, window: usize) -> Self {
        Self { host, incarnation, window, most: window, ..Self::default() }
    }

    /// Records that this many bytes were read. Returns a packet with how many bytes the other side may send
    /// for that, which is sent in large steps, as by a kernel.
    pub(super) fn note_read(&mut self, bytes: usize) -> Option<Packet> {
        self.read += bytes;
        (self.read >= self.most / 2).then(|| Packet::Window(std::mem::take(&mut self.read)))
    }

    fn wake(&mut self) {
        super::wake(&mut self.reader);
        super::wake(&mut self.writer);
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    port: u16,
    client: Half,
    server: Half,
    ghost: bool,
}

impl Connection {
    /// For `window`, see [`window_bytes`].
    pub(super) fn new(client: (HostId, u64), server: HostId, port: u16, window: usize) -> Self {
        let client = Half::new(client.0, client.1, window);
        let server = Half::new(server, 0, window);
        Self { port, client, server, ghost: false }
    }

    /// A connection without a client: answers are ignored.
    pub(super) fn ghost(server: HostId, port: u16, incarnation: u64) -> Self {
        let mut ghost = Self::new((server, incarnation), server, port, window_bytes(0));
        (ghost.ghost, ghost.client.gone) = (true, true);
        ghost
    }

    pub(super) fn is_ghost(&self) -> bool {
        self.ghost
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn half(&mut self, side: Side) -> &mut Half {
        match side {
            Side::Client => &mut self.client,
            Side::Server => &mut self.server,
        }
    }

    fn half_ref(&self, side: Side) -> &Half {
        match side {
            Side::Client => &self.client,
            Side::Server => &self.server,
        }
    }

    pub(super) fn host(&self, side: Side) -> HostId {
        self.half_ref(side).host
    }

    /// The side that belongs to the process of a host, if any.
    pub(super) fn side_of(&self, host: HostId) -> Option<Side> {
        let holds = |half: &Half| half.host == host && !half.gone && half.incarnation > 0;
        if holds(&self.client) && !self.ghost {
            return Some(Side::Client);
        }
        holds(&self.server).then_some(Side::Server)
    }

    /// Whether this side belongs to the running process. The side of a server belongs to the process that
    /// gets the first packet.
    pub(super) fn belongs_to(&mut self, side: Side, incarnation: u64) -> bool {
        let half = self.half(side);
        if side == Side::Server && half.incarnation == 0 {
            half.incarnation = incarnation;
        }
        half.incarnation == incarnation
    }

    pub(super) fn abandon(&mut self, side: Side) {
        let half = self.half(side);
        half.gone = true;
        half.received.clear();
        half.wake();
    }

    /// When a packet arrives: never before an earlier one of its connection.
    pub(super) fn due(&mut self, to: Side, wanted_ms: u64) -> u64 {
        let half = self.half(to);
        half.newest_due_ms = half.newest_due_ms.max(wanted_ms);
        half.newest_due_ms
    }

    /// Whether a packet to this side waits to be sent again.
    pub(super) fn holds(&mut self, to: Side) -> bool {
        !self.half(to).held.is_empty()
    }

    pub(super) fn hold(&mut self, to: Side, packet: Packet, sent_ms: u64) {
        self.half(to).held.push_back((packet, sent_ms));
    }

    /// The size of the largest packet to this side that waits to be sent again.
    pub(super) fn largest_held(&self, to: Side) -> usize {
        self.half_ref(to).held.iter().map(|(packet, _)| packet.bytes()).max().unwrap_or(0)
    }

    /// Whether the client stopped connecting before its first packet arrived. Its kernel does not send that again.
    pub(super) fn is_given_up(&self) -> bool {
        self.client.gone && !self.ghost && self.server.incarnation == 0
    }

    /// The pause before delayed packets are sent again.
    pub(super) fn next_try(&mut self, to: Side) -> u64 {
        let half = self.half(to);
        half.tries += 1;
        (RETRANSMIT_MS.0 << (half.tries - 1).min(8)).min(RETRANSMIT_MS.1)
    }

    pub(super) fn release(&mut self, to: Side) -> VecDeque<(Packet, u64)> {
        let half = self.half(to);
        half.tries = 0;
        std::mem::take(&mut half.held)
    }

    /// Accepts a packet. Returns `true` if the sender must be told that the side is closed.
    pub(super) fn take(&mut self, side: Side, packet: Packet) -> bool {
        if self.ghost && side == Side::Client {
            return false;
        }
        let half = self.half(side);
        if half.gone && !matches!(packet, Packet::Reset) {
            return matches!(packet, Packet::Data(_));
        }
        match packet {
            Packet::Data(bytes) => half.received.push_back(bytes),
            Packet::Window(bytes) => half.window += bytes,
            Packet::Accept => half.accepted = true,
            Packet::End => half.ended = true,
            Packet::Reset => half.reset = true,
            Packet::Connect | Packet::Again => {}
        }
        half.wake();
        false
    }

    pub(super) fn is_over(&self) -> bool {
        self.client.gone && self.server.gone
    }
}
