//! The proxy as a whole: starts the workers, follows the list of instances, and stops.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use crate::acceptor::{self, Acceptor};
use crate::admin;
use crate::metrics::Figures;
use crate::settings::{Mode, Settings};
use crate::shared::Shared;
use crate::stage::{Stage, reached};
use crate::tls::{self, TlsError};
use crate::udp;
use crate::upstream::directory::{Directory, Upstreams};
use crate::worker::Worker;

/// Why a proxy did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The proxy cannot listen on an address.
    #[error("cannot listen on {address}: {error}; {}", way_out(error))]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The reason.
        error: io::Error,
    },
    /// The proxy cannot start a thread.
    #[error("cannot start a worker: {0}")]
    Worker(io::Error),
    /// The TLS files cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A setting is invalid.
    #[error("{0}")]
    Setting(&'static str),
}

fn way_out(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "choose port 1024 or higher, or give the binary the CAP_NET_BIND_SERVICE capability"
        }
        _ => "choose another address, or stop the process that uses it",
    }
}

/// How a proxy ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Stopped {
    /// All requests in flight finished.
    Drained,
    /// The drain timed out, and the proxy closed the remaining connections.
    BrokenOff {
        /// The number of these connections.
        connections: usize,
    },
}

/// A running proxy. Dropping it stops it immediately.
#[derive(Debug)]
pub struct Proxy {
    shared: Arc<Shared>,
    directory: Arc<Directory>,
    address: SocketAddr,
    admin: Option<SocketAddr>,
    threads: Vec<JoinHandle<()>>,
    all_ended: mpsc::Receiver<()>,
}

/// How often the balancer does what depends on time. An instance that fails is ejected after at most this long.
const MAINTAIN: Duration = Duration::from_millis(50);
/// How long clients may use idle connections after the proxy was told to stop. A request may be on its way already, and
/// would be lost if its connection were closed at once.
const LAST_REQUEST_WITHIN: Duration = Duration::from_secs(1);
/// How long a worker may take to drop its tasks.
const BREAK_OFF_WITHIN: Duration = Duration::from_secs(5);

impl Proxy {
    /// Starts a proxy to the instances in `upstreams`. When the sender of that channel is dropped, the proxy continues
    /// with the last list. The workers have threads of their own. The calling runtime serves the metrics, and follows
    /// the list of instances.
    ///
    /// # Errors
    ///
    /// If an address is in use, a TLS file is invalid, or a thread cannot be started.
    pub async fn start(
        settings: Settings,
        upstreams: watch::Receiver<Arc<Upstreams>>,
    ) -> Result<Self, StartError> {
        if settings.workers == 0 {
            return Err(StartError::Setting("a proxy needs at least one worker"));
        }
        if settings.limits.head_bytes < 8_192 {
            return Err(StartError::Setting(
                "the request head limit is less than 8 KiB, which is too small for browsers",
            ));
        }
        if matches!(settings.mode, Mode::Udp { .. })
            && (settings.tls.is_some() || settings.upstream_tls.is_some())
        {
            return Err(StartError::Setting("TLS works only with TCP; datagrams are forwarded unchanged"));
        }
        let listeners = listen(&settings)?;
        let address = listeners[0].address(settings.listen)?;
        let admin = settings.admin.map(listen_for_admin).transpose()?;
        let admin_address = match (&admin, settings.admin) {
            (Some(listener), Some(address)) => {
                Some(listener.local_addr().map_err(|error| StartError::Listen { address, error })?)
            }
            _ => None,
        };
        let shared = Arc::new(Shared::new(settings)?);
        let directory = Arc::new(Directory::new(&shared.settings, shared.clock));
        // Before a client can connect, so that the first request finds an instance.
        directory.update(&upstreams.borrow());
        let (ended, all_ended) = mpsc::channel(1);
        let mut proxy = Proxy {
            shared: Arc::clone(&shared),
            directory: Arc::clone(&directory),
            address,
            admin: admin_address,
            threads: Vec::new(),
            all_ended,
        };
        for (number, listener) in listeners.into_iter().enumerate() {
            let worker = Arc::new(Worker::new(number, Arc::clone(&shared)));
            let directory = Arc::clone(&directory);
            proxy.threads.push(start_worker(worker, directory, listener, ended.clone())?);
        }
        tokio::spawn(follow(Arc::clone(&directory), shared.stage.subscribe(), upstreams));
        tokio::spawn(tls::follow_files(Arc::clone(&shared.tls), shared.stage.subscribe()));
        if let Some(listener) = admin {
            tokio::spawn(admin::serve(shared, directory, listener));
        }
        Ok(proxy)
    }

    /// The address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address that serves metrics and health.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin
    }

    /// The proxy's metrics.
    pub fn figures(&self) -> Figures {
        admin::figures(&self.shared, &self.directory)
    }

    /// Reloads the TLS files for new connections. The proxy also reloads them automatically, a second or two
    /// after they change.
    ///
    /// # Errors
    ///
    /// If one of them is invalid. The previous files then remain in use.
    pub fn renew_tls(&self) -> Result<(), TlsError> {
        self.shared.tls.read()
    }

    /// Stops the proxy gracefully: it accepts no new connections or requests, and finishes those in flight.
    /// After `limit`, it closes the remaining connections.
    pub async fn stop(mut self, limit: Duration) -> Stopped {
        self.shared.stage.send_replace(Stage::Draining);
        let grace = LAST_REQUEST_WITHIN.min(limit / 2);
        // Nothing is ever sent: the channel ends when the last worker does.
        let mut drained = tokio::time::timeout(grace, self.all_ended.recv()).await.is_ok();
        if !drained {
            self.shared.stage.send_replace(Stage::Closing);
            drained = tokio::time::timeout(limit - grace, self.all_ended.recv()).await.is_ok();
        }
        let connections = self.shared.connections.load(Relaxed);
        self.shared.stage.send_replace(Stage::Stopped);
        if !drained {
            // The workers' runtimes drop what is left, which takes a moment.
            let _ = tokio::time::timeout(BREAK_OFF_WITHIN, self.all_ended.recv()).await;
        }
        if drained { Stopped::Drained } else { Stopped::BrokenOff { connections } }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.stage.send_replace(Stage::Stopped);
    }
}

/// What a worker listens on.
enum Listener {
    Streams(std::net::TcpListener),
    Datagrams { socket: std::net::UdpSocket, responses: Option<u32> },
}

impl Listener {
    fn new(address: SocketAddr, mode: Mode) -> Result<Self, StartError> {
        let listener = match mode {
            Mode::Http | Mode::Tcp => acceptor::listen(address).map(Listener::Streams),
            Mode::Udp { responses } => {
                udp::listen(address).map(|socket| Listener::Datagrams { socket, responses })
            }
        };
        listener.map_err(|error| StartError::Listen { address, error })
    }

    fn address(&self, wanted: SocketAddr) -> Result<SocketAddr, StartError> {
        let address = match self {
            Listener::Streams(listener) => listener.local_addr(),
            Listener::Datagrams { socket, .. } => socket.local_addr(),
        };
        address.map_err(|error| StartError::Listen { address: wanted, error })
    }
}

fn listen_for_admin(address: SocketAddr) -> Result<std::net::TcpListener, StartError> {
    admin::listen(address).map_err(|error| StartError::Listen { address, error })
}

/// A listener for each worker, all on the same port.
fn listen(settings: &Settings) -> Result<Vec<Listener>, StartError> {
    let first = Listener::new(settings.listen, settings.mode)?;
    let address = first.address(settings.listen)?;
    let mut all = vec![first];
    for _ in 1..settings.workers {
        all.push(Listener::new(address, settings.mode)?);
    }
    Ok(all)
}

fn start_worker(
    worker: Arc<Worker>,
    directory: Arc<Directory>,
    listener: Listener,
    ended: mpsc::Sender<()>,
) -> Result<JoinHandle<()>, StartError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(StartError::Worker)?;
    let stage = worker.shared.stage.subscribe();
    let name = format!("proxy-{}", worker.number);
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        match listener {
            Listener::Streams(listener) => {
                runtime.block_on(Acceptor { worker, directory }.run(listener, stage));
            }
            Listener::Datagrams { socket, responses } => {
                runtime.block_on(udp::serve(worker, directory, socket, responses, stage));
            }
        }
        drop(runtime);
        drop(ended);
    });
    thread.map_err(StartError::Worker)
}

/// Updates the directory whenever the list of instances changes, and maintains its balancer.
async fn follow(
    directory: Arc<Directory>,
    mut stage: watch::Receiver<Stage>,
    mut upstreams: watch::Receiver<Arc<Upstreams>>,
) {
    let mut tick = tokio::time::interval(MAINTAIN);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut sender_exists = true;
    loop {
        tokio::select! {
            changed = upstreams.changed(), if sender_exists => match changed {
                Ok(()) => {
                    let now = upstreams.borrow_and_update().clone();
                    directory.update(&now);
                }
                // The last list stays.
                Err(_) => sender_exists = false,
            },
            _ = tick.tick() => directory.maintain(),
            () = reached(&mut stage, Stage::Stopped) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_is_not_allowed_is_told_from_one_in_use() {
        let says = |kind: io::ErrorKind| {
            StartError::Listen { address: ([127, 0, 0, 1], 80).into(), error: kind.into() }.to_string()
        };
        let denied = says(io::ErrorKind::PermissionDenied);
        assert!(denied.contains("CAP_NET_BIND_SERVICE") && !denied.contains("stop the process"), "{denied}");
        assert!(says(io::ErrorKind::AddrInUse).contains("stop the process"));
    }
}
