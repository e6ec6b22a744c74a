//! A network of byte streams with the properties of TCP: in order, with flow control, with delays, and
//! without guaranteed delivery.
//!
//! A lost packet is sent again after a pause, and everything behind it in its connection waits, as with TCP.
//! A blocked link delays its connections until it is open again. When a process dies, its connections are
//! reset, and its ports refuse new ones. A machine without power sends nothing, and resets unknown
//! connections when it is back.

mod link;
mod dns;
mod pipe;
mod stream;

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hasher;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::Waker;

use bramah_wire::transport::Transport;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use twox_hash::XxHash3_64;

pub use dns::{address, name};
pub use link::{Link, Lookup};
use pipe::{Connection, ConnectionId, Packet, Side};

use super::HostId;

/// The first pause before a lost packet is sent again, and the maximum.
const RETRANSMIT_MS: (u64, u64) = (200, 1_600);
/// How much of the data from a client is recorded, so that it can be sent again.
const RECORDED_BYTES: usize = 64 << 10;
/// Number of connections whose beginnings are recorded.
const RECORDED_CONNECTIONS: usize = 64;

/// What happened to packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Packets that arrived.
    pub delivered: u64,
    /// Packets that were lost and sent again.
    pub lost: u64,
    /// Packets that met a blocked link.
    pub blocked: u64,
    /// Packets that took longer than the usual delay of the link.
    pub delayed: u64,
    /// Packets that overtook an earlier one of another connection between the same hosts.
    pub overtook: u64,
    /// Connections whose beginning was sent to the server a second time.
    pub replayed: u64,
    /// Packets that were dropped because of their size.
    pub too_large: u64,
    /// Handshakes that were slowed down.
    pub slow_handshakes: u64,
    /// Connections that a link refused.
    pub refused: u64,
    /// Look-ups that were slow or had another answer than the right address.
    pub faulty_lookups: u64,
}

/// The network. Clones share it.
#[derive(Clone, Debug)]
pub struct Network(Arc<Mutex<State>>);

#[derive(Debug)]
struct Place {
    ip: IpAddr,
    /// Whether a process is running.
    up: bool,
    /// Whether the machine answers for ended processes.
    powered: bool,
    /// The number of the process on this host. Connections of earlier ones are invalid.
    incarnation: u64,
    next_port: u16,
}

impl Place {
    fn pick_port(&mut self) -> u16 {
        self.next_port += 1;
        self.next_port
    }
}

#[derive(Debug, Default)]
struct Listening {
    arrived: VecDeque<ConnectionId>,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct Due {
    to: HostId,
    connection: ConnectionId,
    /// The receiver.
    side: Side,
    packet: Packet,
    sent_ms: u64,
}

/// The beginning of the data from a client.
struct Recorded {
    host: HostId,
    port: u16,
    connection: ConnectionId,
    bytes: Vec<u8>,
}

struct State {
    places: Vec<Place>,
    links: BTreeMap<(HostId, HostId), Link>,
    usual: Link,
    listeners: BTreeMap<(HostId, u16), Listening>,
    connections: BTreeMap<ConnectionId, Connection>,
    next_connection: ConnectionId,
    agenda: BTreeMap<(u64, u64), Due>,
    serial: u64,
    random: StdRng,
    counts: Counts,
    newest_arrival: BTreeMap<(HostId, HostId), u64>,
    recorded: VecDeque<Recorded>,
    unrecorded_port: Option<u16>,
    now_ms: u64,
    trace: XxHash3_64,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} connections, {} packets under way", self.connections.len(), self.agenda.len())
    }
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            places: Vec::new(),
            links: BTreeMap::new(),
            usual: Link::default(),
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            next_connection: 0,
            agenda: BTreeMap::new(),
            serial: 0,
            random: StdRng::seed_from_u64(seed),
            counts: Counts::default(),
            newest_arrival: BTreeMap::new(),
            recorded: VecDeque::new(),
            unrecorded_port: None,
            now_ms: 0,
            trace: XxHash3_64::with_seed(0),
        })))
    }

    pub(super) fn add_host(&self, id: HostId) {
        assert!(id < 64, "hosts are the bits of a number");
        let ip = address(id, 0).ip();
        self.0.lock().places.push(Place { ip, up: false, powered: true, incarnation: 0, next_port: 40_000 });
    }

    pub(super) fn process_started(&self, id: HostId) {
        let mut state = self.0.lock();
        (state.places[id].up, state.places[id].powered) = (true, true);
        state.places[id].incarnation += 1;
    }

    /// Invalidates everything of the process on a host. `tell`: resets the connections of its peers.
    pub(super) fn process_died(&self, id: HostId, tell: bool) {
        let mut state = self.0.lock();
        (state.places[id].up, state.places[id].powered) = (false, tell);
        state.listeners.retain(|(host, _), _| *host != id);
        let of_host = |connection: &Connection| connection.side_of(id);
        let ours: Vec<(ConnectionId, Side)> = state
            .connections
            .iter()
            .filter_map(|(number, connection)| Some((*number, of_host(connection)?)))
            .collect();
        for (number, side) in ours {
            let connection = state.connections.get_mut(&number).expect("it is in the list above");
            connection.abandon(side);
            if tell {
                state.send(number, side.other(), Packet::Reset);
            }
            state.forget_if_over(number);
        }
    }

    /// The network for processes of `host` that start from now on.
    pub fn transport(&self, host: HostId) -> Arc<dyn Transport> {
        let incarnation = self.0.lock().places[host].incarnation + 1;
        Arc::new(stream::HostTransport { network: self.clone(), host, incarnation })
    }

    /// Changes the link from one host to another, in this direction.
    pub fn set_link(&self, from: HostId, to: HostId, change: impl FnOnce(&mut Link)) {
        let mut state = self.0.lock();
        let usual = state.usual;
        change(state.links.entry((from, to)).or_insert(usual));
    }

    /// The link from one host to another.
    pub fn link(&self, from: HostId, to: HostId) -> Link {
        self.0.lock().link(from, to)
    }

    /// The properties of links without faults.
    pub fn usual(&self) -> Link {
        self.0.lock().usual
    }

    /// Sets the properties of all links without faults.
    pub fn set_usual(&self, usual: Link) {
        self.0.lock().usual = usual;
    }

    /// Resets all links to their initial properties.
    pub fn heal(&self) {
        self.0.lock().links.clear();
    }

    /// What has happened to packets so far.
    pub fn counts(&self) -> Counts {
        self.0.lock().counts
    }

    pub(super) fn fingerprint(&self) -> u64 {
        self.0.lock().trace.finish()
    }

    pub(super) fn next_due_ms(&self) -> Option<u64> {
        self.0.lock().agenda.keys().next().map(|(due, _)| *due)
    }

    /// A bit for each host that receives something by `now_ms`.
    pub(super) fn hosts_reached_by(&self, now_ms: u64) -> u64 {
        let state = self.0.lock();
        state.agenda.range(..=(now_ms, u64::MAX)).fold(0, |bits, (_, due)| bits | 1 << due.to)
    }

    /// Delivers to the host what has arrived by `now_ms`.
    pub(super) fn deliver(&self, host: HostId, now_ms: u64) {
        let mut state = self.0.lock();
        state.now_ms = now_ms;
        let due: Vec<(u64, u64)> = state
            .agenda
            .range(..=(now_ms, u64::MAX))
            .filter(|(_, due)| due.to == host)
            .map(|(key, _)| *key)
            .collect();
        for key in due {
            if let Some(due) = state.agenda.remove(&key) {
                state.arrive(due);
            }
        }
    }

    /// Sends the recorded beginning of a client's connection to `host` a second time, as if the network had
    /// kept a copy. Returns its port; `None` if nothing was recorded.
    pub fn replay(&self, host: HostId) -> Option<u16> {
        let mut state = self.0.lock();
        let known = |recorded: &&Recorded| {
            recorded.host == host
                && !recorded.bytes.is_empty()
                && state.listeners.contains_key(&(host, recorded.port))
        };
        let copies: Vec<(u16, Vec<u8>)> =
            state.recorded.iter().filter(known).map(|it| (it.port, it.bytes.clone())).collect();
        if copies.is_empty() {
            return None;
        }
        let which = state.random.random_range(0..copies.len());
        let (port, bytes) = &copies[which];
        let ghost = Connection::ghost(host, *port, state.places[host].incarnation);
        let number = state.add(ghost);
        state.send(number, Side::Server, Packet::Connect);
        for chunk in bytes.chunks(1 << 14) {
            state.send(number, Side::Server, Packet::Data(chunk.to_vec().into()));
        }
        state.counts.replayed += 1;
        Some(*port)
    }

    /// Keeps the connections to one port out of [`Network::replay`].
    pub fn never_replay(&self, port: u16) {
        self.0.lock().unrecorded_port = Some(port);
    }

    /// Breaks all connections between two hosts, and notifies both, as when a firewall between them lost its
    /// state. Returns the number of connections.
    pub fn reset(&self, one: HostId, other: HostId) -> u64 {
        self.reset_if(|it| it.side_of(one).is_some() && it.side_of(other).is_some())
    }

    /// The same for the connections that one host has made to another.
    pub fn reset_from(&self, client: HostId, server: HostId) -> u64 {
        self.reset_if(|it| {
            it.side_of(client) == Some(Side::Client) && it.side_of(server) == Some(Side::Server)
        })
    }

    fn reset_if(&self, is_meant: impl Fn(&Connection) -> bool) -> u64 {
        let mut state = self.0.lock();
        let broken: Vec<ConnectionId> =
            state.connections.iter().filter(|(_, it)| is_meant(it)).map(|(number, _)| *number).collect();
        for number in &broken {
            state.send(*number, Side::Client, Packet::Reset);
            state.send(*number, Side::Server, Packet::Reset);
        }
        broken.len() as u64
    }
}

impl State {
    fn link(&self, from: HostId, to: HostId) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or(self.usual)
    }

    fn add(&mut self, connection: Connection) -> ConnectionId {
        self.next_connection += 1;
        self.connections.insert(self.next_connection, connection);
        self.next_connection
    }

    /// Sends a packet to one side of a connection.
    fn send(&mut self, number: ConnectionId, to: Side, packet: Packet) {
        let now_ms = super::now_ms().max(self.now_ms);
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let from = connection.host(to.other());
        let host = connection.host(to);
        let link = self.links.get(&(from, host)).copied().unwrap_or(self.usual);
        let delay = link.delay_ms(&mut self.random);
        self.counts.delayed += u64::from(delay > self.usual.delay_ms.1);
        let handshake = if matches!(packet, Packet::Connect) { link.handshake_ms } else { 0 };
        self.counts.slow_handshakes += u64::from(handshake > 0);
        let due = connection.due(to, now_ms + delay + handshake);
        self.schedule(due, Due { to: host, connection: number, side: to, packet, sent_ms: now_ms });
    }

    fn schedule(&mut self, due_ms: u64, due: Due) {
        self.serial += 1;
        self.agenda.insert((due_ms, self.serial), due);
    }

    fn arrive(&mut self, due: Due) {
        let Some(connection) = self.connections.get_mut(&due.connection) else { return };
        let again = matches!(due.packet, Packet::Again);
        if !again && connection.holds(due.side) {
            return connection.hold(due.side, due.packet, due.sent_ms);
        }
        if again && connection.is_given_up() {
            self.connections.remove(&due.connection);
            return;
        }
        let from = connection.host(due.side.other());
        let bytes = if again { connection.largest_held(due.side) } else { due.packet.bytes() };
        let link = self.link(from, due.to);
        if link.largest_bytes.is_some_and(|largest| bytes > largest) {
            self.counts.too_large += 1;
            return self.hold(due);
        }
        let blocked = link.blocks > 0 || !self.places[due.to].powered;
        let lost = !blocked && link.loses(&mut self.random);
        self.counts.blocked += u64::from(blocked);
        self.counts.lost += u64::from(lost);
        match (blocked || lost, again) {
            (true, _) => self.hold(due),
            (false, true) => self.release(&due),
            (false, false) => self.hand_over(due, from),
        }
    }

    /// The packet was not delivered: it and all packets behind it in its connection arrive later.
    fn hold(&mut self, due: Due) {
        let Some(connection) = self.connections.get_mut(&due.connection) else { return };
        let pause = connection.next_try(due.side);
        if !matches!(due.packet, Packet::Again) {
            connection.hold(due.side, due.packet, due.sent_ms);
        }
        self.schedule(self.now_ms + pause, Due { packet: Packet::Again, ..due });
    }

    fn release(&mut self, due: &Due) {
        let Some(connection) = self.connections.get_mut(&due.connection) else { return };
        let from = connection.host(due.side.other());
        for (packet, sent_ms) in connection.release(due.side) {
            self.hand_over(Due { packet, sent_ms, ..*due }, from);
        }
    }

    fn hand_over(&mut self, due: Due, from: HostId) {
        self.note(&due, from);
        let incarnation = self.places[due.to].incarnation;
        let up = self.places[due.to].up;
        let Some(connection) = self.connections.get_mut(&due.connection) else { return };
        if !up || !connection.belongs_to(due.side, incarnation) {
            // The process has ended, and its machine reports that.
            return self.send(due.connection, due.side.other(), Packet::Reset);
        }
        match due.packet {
            Packet::Connect => return self.knock(due.connection),
            Packet::Data(ref bytes) if due.side == Side::Server => self.record(due.connection, bytes),
            _ => {}
        }
        let unwanted = connection_of(&mut self.connections, due.connection).take(due.side, due.packet);
        if unwanted {
            self.send(due.connection, due.side.other(), Packet::Reset);
        }
        self.forget_if_over(due.connection);
    }

    fn note(&mut self, due: &Due, from: HostId) {
        self.counts.delivered += 1;
        let newest = self.newest_arrival.entry((from, due.to)).or_default();
        self.counts.overtook += u64::from(due.sent_ms < *newest);
        *newest = due.sent_ms.max(*newest);
        for part in [self.now_ms, due.connection, due.to as u64, due.packet.kind()] {
            self.trace.write_u64(part);
        }
        // The contents do not count, because HTTP answers contain the real time.
    }

    fn knock(&mut self, number: ConnectionId) {
        let connection = &self.connections[&number];
        let host = connection.host(Side::Server);
        let port = connection.port();
        let ghost = connection.is_ghost();
        if self.link(connection.host(Side::Client), host).refuses {
            self.counts.refused += 1;
            return self.send(number, Side::Client, Packet::Reset);
        }
        let Some(listening) = self.listeners.get_mut(&(host, port)) else {
            return self.send(number, Side::Client, Packet::Reset);
        };
        listening.arrived.push_back(number);
        wake(&mut listening.waker);
        if !ghost && self.unrecorded_port != Some(port) {
            if self.recorded.len() == RECORDED_CONNECTIONS {
                self.recorded.pop_front();
            }
            self.recorded.push_back(Recorded { host, port, connection: number, bytes: Vec::new() });
        }
        self.send(number, Side::Client, Packet::Accept);
    }

    fn record(&mut self, number: ConnectionId, bytes: &[u8]) {
        let ours = self.recorded.iter_mut().rev().find(|recorded| recorded.connection == number);
        if let Some(recorded) = ours.filter(|it| it.bytes.len() + bytes.len() <= RECORDED_BYTES) {
            recorded.bytes.extend_from_slice(bytes);
        }
    }

    fn forget_if_over(&mut self, number: ConnectionId) {
        if self.connections.get(&number).is_some_and(Connection::is_over) {
            self.connections.remove(&number);
        }
    }
}

fn wake(waiting: &mut Option<Waker>) {
    if let Some(waker) = waiting.take() {
        waker.wake();
    }
}

fn connection_of(
    connections: &mut BTreeMap<ConnectionId, Connection>,
    number: ConnectionId,
) -> &mut Connection {
    connections.get_mut(&number).expect("the caller found it")
}
