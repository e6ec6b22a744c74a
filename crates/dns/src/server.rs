//! The server: its sockets, its threads, and the task that follows the directory.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::consul::ConsulZone;
use crate::counts::{Counters, Counts};
use crate::forward::Forwarder;
use crate::settings::{Settings, SettingsError};
use crate::table::{Builder, Table};
use crate::tcp;
use crate::udp;
use crate::view::Directory;
use crate::zone::Zone;

/// How many ports are tried until one is free for both UDP and TCP.
const TRIES: usize = 20;
/// The requested size of the kernel's buffer for received datagrams, in bytes; the kernel may provide less.
const BUFFER: usize = 1 << 20;
/// After building a table, the server waits this many times as long as that took, so that a registry that
/// changes all the time costs at most a fifth of a core.
const PAUSE_FACTOR: u32 = 4;
/// Maximum duration of this pause.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Serves DNS until it is stopped or dropped.
#[derive(Debug)]
pub struct Server {
    addresses: Vec<SocketAddr>,
    counters: Arc<Counters>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
    tasks: JoinSet<()>,
}

/// Why the server cannot start.
#[derive(Debug, thiserror::Error)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum StartError {
    /// A setting is wrong.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// It cannot listen on an address.
    #[error("DNS cannot listen on {address} (UDP and TCP): {error}; {}", way_out(error))]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The operating system cannot start a thread.
    #[error("DNS cannot start a thread: {0}")]
    Thread(io::Error),
}

fn way_out(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "use port 1024 or higher, or give the binary the CAP_NET_BIND_SERVICE capability"
        }
        _ => "use another address or port, or stop the process that uses it",
    }
}

/// The sockets for one address.
struct Sockets {
    address: SocketAddr,
    udp: Vec<UdpSocket>,
    tcp: TcpListener,
}

impl Server {
    /// Starts the server. When this returns, the server is serving the directory's current view. Call it
    /// within a tokio runtime, which runs the tasks for TCP, for forwarding and for following the directory;
    /// UDP has its own threads.
    pub async fn start(settings: Settings, directory: impl Directory) -> Result<Server, StartError> {
        Self::start_as(settings, directory, false, None).await
    }

    /// The same, but another process of this user may listen on the addresses too, so that one can replace the other without a gap.
    pub async fn start_shared(settings: Settings, directory: impl Directory) -> Result<Server, StartError> {
        Self::start_as(settings, directory, true, None).await
    }

    async fn start_as(
        settings: Settings,
        directory: impl Directory,
        is_shared: bool,
        consul: Option<ConsulZone>,
    ) -> Result<Server, StartError> {
        let zone = Arc::new(Zone { consul, ..Zone::new(&settings)? });
        let sockets = listen(&settings, is_shared)?;
        let counters = Arc::new(Counters::default());
        let updater = TableUpdater::new(directory, zone, counters.clone()).await;
        let mut server = Server {
            addresses: sockets.iter().map(|sockets| sockets.address).collect(),
            counters: counters.clone(),
            stop: Arc::default(),
            threads: Vec::new(),
            tasks: JoinSet::new(),
        };
        let forwarder =
            settings.forward.clone().map(|forward| Arc::new(Forwarder::new(forward, counters.clone())));
        let shared = Arc::new(tcp::Shared {
            tables: updater.tables.subscribe(),
            forwarder,
            counters,
            connections: Arc::new(Semaphore::new(settings.tcp_connections.clamp(1, Semaphore::MAX_PERMITS))),
            of_client: settings.tcp_connections_of_client,
            idle: settings.tcp_idle,
            clients: Mutex::new(HashMap::new()),
        });
        for Sockets { udp, tcp, .. } in sockets {
            server.tasks.spawn(tcp::accept(tcp, shared.clone()));
            for socket in udp {
                server.serve_udp(socket, &shared)?;
            }
        }
        server.tasks.spawn(updater.run());
        Ok(server)
    }

    fn serve_udp(&mut self, socket: UdpSocket, shared: &tcp::Shared) -> Result<(), StartError> {
        let listener = udp::Listener {
            socket: Arc::new(socket),
            tables: shared.tables.clone(),
            forwarder: shared.forwarder.clone(),
            counters: self.counters.clone(),
            stop: self.stop.clone(),
            runtime: Handle::current(),
        };
        let builder = thread::Builder::new().name("dns-udp".to_owned());
        self.threads.push(builder.spawn(|| listener.run()).map_err(StartError::Thread)?);
        Ok(())
    }

    /// The addresses on which it listens, in the order of the settings, with the actual ports.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Counts of queries and answers.
    pub fn counts(&self) -> Counts {
        self.counters.now()
    }

    /// Ends all connections, and waits until the sockets are closed, which takes at most a quarter of a
    /// second.
    pub async fn stop(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.shutdown().await;
        let threads = std::mem::take(&mut self.threads);
        let ended = tokio::task::spawn_blocking(|| threads.into_iter().all(|thread| thread.join().is_ok()));
        if !ended.await.unwrap_or(false) {
            tracing::error!("a DNS thread panicked");
        }
    }
}

/// The same as [`Server::start`], and also serves the zone `consul` if there is one.
pub async fn start_with_consul(
    settings: Settings,
    directory: impl Directory,
    consul: Option<ConsulZone>,
) -> Result<Server, StartError> {
    Server::start_as(settings, directory, false, consul).await
}

/// A table that answers only in the zone `consul`.
pub fn consul_table(consul: ConsulZone) -> Table {
    let unused = Zone::new(&Settings::new("none", "invalid")).expect("these names are valid");
    Table::empty(Arc::new(Zone { consul: Some(consul), ..unused }))
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn listen(settings: &Settings, is_shared: bool) -> Result<Vec<Sockets>, StartError> {
    let listen = |&address: &SocketAddr| {
        let tries = if address.port() == 0 { TRIES } else { 1 };
        let mut result = Sockets::bind(address, settings, is_shared);
        for _ in 1..tries {
            if result.is_ok() {
                break;
            }
            result = Sockets::bind(address, settings, is_shared);
        }
        result.map_err(|error| StartError::Listen { address, error })
    };
    settings.listen.iter().map(listen).collect()
}

impl Sockets {
    fn bind(address: SocketAddr, settings: &Settings, is_shared: bool) -> io::Result<Sockets> {
        let many = is_shared || settings.udp_threads.get() > 1;
        let first = udp_socket(address, many)?;
        let address = first.local_addr()?;
        let mut udp = vec![first];
        for _ in 1..settings.udp_threads.get() {
            udp.push(udp_socket(address, many)?);
        }
        Ok(Sockets { address, udp, tcp: tcp_listener(address, is_shared)? })
    }
}

fn udp_socket(address: SocketAddr, one_of_many: bool) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    // Only for several sockets; otherwise a second server on the same port would not be noticed.
    socket.set_reuse_port(one_of_many)?;
    socket.set_recv_buffer_size(BUFFER)?;
    socket.set_read_timeout(Some(udp::WAIT))?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn tcp_listener(address: SocketAddr, is_shared: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(is_shared)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(128)?;
    TcpListener::from_std(socket.into())
}

/// Builds a table for each view.
struct TableUpdater<D> {
    directory: D,
    builder: Builder,
    tables: watch::Sender<Arc<Table>>,
    counters: Arc<Counters>,
}

impl<D: Directory> TableUpdater<D> {
    /// Returns after building the first table.
    async fn new(directory: D, zone: Arc<Zone>, counters: Arc<Counters>) -> TableUpdater<D> {
        let tables = watch::Sender::new(Arc::new(Table::empty(zone.clone())));
        let updater = TableUpdater { directory, builder: Builder::new(zone), tables, counters };
        updater.build().await
    }

    async fn run(mut self) {
        loop {
            let known = self.tables.borrow().revision;
            self.directory.changed(known).await;
            let begun = Instant::now();
            self = self.build().await;
            sleep((begun.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE)).await;
        }
    }

    /// Uses a thread for blocking work, because the first table of a large registry may take some time.
    async fn build(self) -> TableUpdater<D> {
        let TableUpdater { directory, mut builder, tables, counters } = self;
        let view = directory.view();
        let built = tokio::task::spawn_blocking(move || (Arc::new(builder.build(view)), builder)).await;
        let (table, builder) = match built {
            Ok(built) => built,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, and ends this task, too.
                Err(_) => return std::future::pending().await,
            },
        };
        counters.left_out.store(table.left_out() as u64, Ordering::Relaxed);
        counters.revision.store(table.revision, Ordering::Relaxed);
        Counters::one(&counters.tables);
        tables.send_replace(table);
        TableUpdater { directory, builder, tables, counters }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Port 53 is usually free, but not allowed.
    #[test]
    fn a_port_that_is_not_allowed_is_told_from_one_in_use() {
        let says = |kind: io::ErrorKind| {
            StartError::Listen { address: ([127, 0, 0, 1], 53).into(), error: kind.into() }.to_string()
        };
        let denied = says(io::ErrorKind::PermissionDenied);
        assert!(denied.contains("CAP_NET_BIND_SERVICE") && !denied.contains("stop the process"), "{denied}");
        assert!(says(io::ErrorKind::AddrInUse).contains("stop the process"));
    }
}
