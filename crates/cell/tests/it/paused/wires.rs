//! A network in memory, which tokio's paused time waits for, with faults for each direction of a link and with DNS.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bramah_cell::ReplicaId;
use bramah_wire::transport::{Listener, Stream, Transport};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

/// The capacity of a socket buffer.
const PIPE_BYTES: usize = 1 << 20;

const RETRANSMISSION: Duration = Duration::from_millis(200);

type Arrived = (Box<dyn Stream>, SocketAddr);

/// The faults of one direction of a link.
#[derive(Clone, Copy, Default)]
pub(crate) struct Path {
    pub(crate) delay: Duration,
    /// Larger writes do not pass, and hold up their connection. Zero blocks the path.
    pub(crate) largest: Option<usize>,
    /// Each connection is held up once it has carried this much.
    pub(crate) bytes_per_connection: Option<usize>,
    /// This share of the writes waits for one retransmission, evenly spread.
    pub(crate) loss_percent: u32,
    /// New connections are refused.
    pub(crate) refuses: bool,
}

/// How DNS answers.
#[derive(Default)]
pub(crate) struct Dns {
    /// Socket addresses by `host:port`. Nothing answers at a socket address that was never listened on.
    pub(crate) names: HashMap<String, Vec<String>>,
    pub(crate) delay: Duration,
    /// The replicas whose look-ups fail.
    pub(crate) fails_at: Vec<ReplicaId>,
}

/// What the replicas share.
#[derive(Clone, Default)]
pub(crate) struct Wires {
    places: Arc<Mutex<HashMap<String, Place>>>,
    paths: watch::Sender<HashMap<(ReplicaId, ReplicaId), Path>>,
    dns: Arc<Mutex<Dns>>,
    /// The tasks that carry the connections, with who dialed whom.
    carriers: Arc<Mutex<Vec<(ReplicaId, ReplicaId, AbortHandle)>>>,
}

#[derive(Clone)]
struct Place {
    id: ReplicaId,
    arrivals: mpsc::UnboundedSender<Arrived>,
    cut: watch::Receiver<bool>,
}

/// One replica's end of the network.
#[derive(Clone)]
pub(crate) struct Plug {
    wires: Wires,
    id: ReplicaId,
    /// Turns true when the process dies: all of its connections break at once.
    pub(crate) cut: watch::Sender<bool>,
}

/// The socket address of a replica's peer port.
pub(crate) fn socket_of(id: ReplicaId) -> String {
    format!("127.0.0.{id}:7000")
}

impl Wires {
    pub(crate) fn plug(&self, id: ReplicaId) -> Arc<Plug> {
        Arc::new(Plug { wires: self.clone(), id, cut: watch::Sender::new(false) })
    }

    /// Sets the faults of what travels from one replica to another.
    pub(crate) fn set(&self, from: ReplicaId, to: ReplicaId, path: Path) {
        self.paths.send_modify(|paths| {
            paths.insert((from, to), path);
        });
    }

    /// Makes the link between two replicas silent in both directions.
    pub(crate) fn block(&self, one: ReplicaId, other: ReplicaId) {
        let blocked = Path { largest: Some(0), ..Path::default() };
        self.set(one, other, blocked);
        self.set(other, one, blocked);
    }

    /// Breaks the connections that one replica has made to another.
    pub(crate) fn reset(&self, from: ReplicaId, to: ReplicaId) {
        let carriers = self.carriers.lock().expect("no panic");
        carriers.iter().filter(|it| (it.0, it.1) == (from, to)).for_each(|it| it.2.abort());
    }

    pub(crate) fn heal(&self) {
        self.paths.send_modify(HashMap::clear);
    }

    pub(crate) fn dns(&self) -> MutexGuard<'_, Dns> {
        self.dns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn places(&self) -> MutexGuard<'_, HashMap<String, Place>> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, way: (ReplicaId, ReplicaId)) -> Path {
        self.paths.borrow().get(&way).copied().unwrap_or_default()
    }

    async fn passes(&self, way: (ReplicaId, ReplicaId), bytes: usize) {
        self.lets_pass(way, |path| path.largest.is_none_or(|largest| bytes <= largest)).await;
    }

    async fn lets_pass(&self, way: (ReplicaId, ReplicaId), fits: impl Fn(&Path) -> bool + Copy) {
        let _ = self.paths.subscribe().wait_for(|paths| paths.get(&way).is_none_or(fits)).await;
    }

    async fn carry(
        &self,
        way: (ReplicaId, ReplicaId),
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) {
        let (sent, mut under_way) = mpsc::unbounded_channel();
        let reading = async move {
            let mut buffer = vec![0; 1 << 16];
            let mut loss = 0;
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                let path = self.path(way);
                loss = loss % 100 + path.loss_percent;
                let delay = path.delay + RETRANSMISSION * (loss / 100);
                let _ = sent.send((Instant::now() + delay, buffer[..count].to_vec()));
            }
        };
        let writing = async {
            let mut carried = 0;
            while let Some((due, bytes)) = under_way.recv().await {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                carried += bytes.len();
                self.lets_pass(way, |path| path.bytes_per_connection.is_none_or(|most| carried <= most))
                    .await;
                self.passes(way, bytes.len()).await;
                let _ = to.write_all(&bytes).await;
            }
            self.passes(way, 1).await;
        };
        tokio::join!(reading, writing);
    }
}

impl Plug {
    async fn dial(self, address: String) -> io::Result<Box<dyn Stream>> {
        let resolved = self.resolve(&address).await?.remove(0);
        let Some(mut place) = self.wires.places().get(&resolved).cloned() else {
            return std::future::pending().await;
        };
        let (out, back) = ((self.id, place.id), (place.id, self.id));
        self.wires.passes(out, 1).await;
        self.wires.passes(back, 1).await;
        let mut here = self.cut.subscribe();
        let (ours, near) = duplex(PIPE_BYTES);
        let (theirs, far) = duplex(PIPE_BYTES);
        let from = socket_of(self.id).parse().expect("an address");
        let is_refused = *place.cut.borrow() || *here.borrow() || self.wires.path(out).refuses;
        if is_refused || place.arrivals.send((Box::new(theirs), from)).is_err() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let carriers = Arc::clone(&self.wires.carriers);
        let carrier = tokio::spawn(async move {
            let (near, far) = (split(near), split(far));
            tokio::select! {
                () = self.wires.carry(out, near.0, far.1) => {}
                () = self.wires.carry(back, far.0, near.1) => {}
                _ = here.wait_for(|cut| *cut) => {}
                _ = place.cut.wait_for(|cut| *cut) => {}
            }
        });
        carriers.lock().expect("no panic").push((out.0, out.1, carrier.abort_handle()));
        Ok(Box::new(ours))
    }
}

impl Transport for Plug {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        self.clone().dial(address.to_owned()).boxed()
    }

    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        if address.parse::<SocketAddr>().is_ok() {
            return std::future::ready(Ok(vec![address.to_owned()])).boxed();
        }
        let dns = self.wires.dns();
        let found = dns.names.get(address).filter(|_| !dns.fails_at.contains(&self.id)).cloned();
        sleep(dns.delay).map(|()| found.ok_or_else(|| io::Error::other("no such host"))).boxed()
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (arrivals, arrived) = mpsc::unbounded_channel();
        let place = Place { id: self.id, arrivals, cut: self.cut.subscribe() };
        self.wires.places().insert(address.to_owned(), place);
        let listener = Box::new(Socket { arrived, address: address.to_owned() }) as Box<dyn Listener>;
        std::future::ready(Ok(listener)).boxed()
    }
}

struct Socket {
    arrived: mpsc::UnboundedReceiver<Arrived>,
    address: String,
}

impl Listener for Socket {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Arrived>> {
        async { self.arrived.recv().await.ok_or_else(|| io::ErrorKind::BrokenPipe.into()) }.boxed()
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.address.parse().map_err(io::Error::other)
    }
}
