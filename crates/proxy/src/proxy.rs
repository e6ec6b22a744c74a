//! The proxy as a whole: starts the workers, follows the list of instances, and stops.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use crate::acceptor::{self, Acceptor};
use crate::access_log::AccessLog;
use crate::admin::{self, Observed};
use crate::metrics::Figures;
use crate::options::{Listener, Options};
use crate::routing::catalog::Catalog;
use crate::routing::router::Router;
use crate::settings::{Mode, Settings};
use crate::shared::Shared;
use crate::source::Source;
use crate::stage::{Stage, reached};
use crate::tls::{self, TlsError};
use crate::udp;
use crate::upstream::directory::Upstreams;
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
    /// No listener has the address of an inherited socket, whose clients would wait forever.
    #[error(
        "the proxy was passed a socket for {0}, but is not told to listen there; write the same address in both places"
    )]
    UnusedSocket(SocketAddr),
    /// The proxy cannot start a thread.
    #[error("cannot start a worker: {0}")]
    Worker(io::Error),
    /// The TLS files cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A setting is invalid.
    #[error("{0}")]
    Setting(&'static str),
    /// The access log cannot be opened.
    #[error("cannot open the access log {}: {error}", path.display())]
    AccessLog {
        /// The file.
        path: std::path::PathBuf,
        /// The reason.
        error: io::Error,
    },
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
    observed: Observed,
    shares_port: bool,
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
        Self::start_with(settings, Options::default(), &Source::of_lists(upstreams)).await
    }

    /// Starts a proxy that gets its routes and instances from a source. If that is closed, it continues with the last ones.
    ///
    /// # Errors
    ///
    /// As [`Proxy::start`].
    pub async fn start_with(
        settings: Settings,
        options: Options,
        source: &Source,
    ) -> Result<Self, StartError> {
        Self::start_workers(settings, options, source)
    }

    /// Not async, so that only this crate compiles it.
    fn start_workers(settings: Settings, mut options: Options, source: &Source) -> Result<Self, StartError> {
        if options.listeners.is_empty() {
            let is_secure = has_certificates(&settings, &options, source);
            options.listeners.push(if is_secure {
                Listener::Tls(settings.listen)
            } else {
                Listener::Plain(settings.listen)
            });
        }
        if let Some(problem) = contradiction(&settings, &options, source) {
            return Err(StartError::Setting(problem));
        }
        let mut inherited = options.inherited_sockets.iter().filter_map(|socket| socket.local_addr().ok());
        if let Some(address) =
            inherited.find(|address| options.listeners.iter().all(|it| it.address() != *address))
        {
            return Err(StartError::UnusedSocket(address));
        }
        let shares_port = options.own_addresses().any(|address| match settings.mode {
            Mode::Udp { .. } => std::net::UdpSocket::bind(address).is_err(),
            Mode::Http | Mode::Tcp => acceptor::is_taken(address),
        });
        let sockets: Vec<_> = (0..settings.workers)
            .map(|_| Sockets::new(&mut options, settings.mode))
            .collect::<Result<_, _>>()?;
        let admin = settings.admin.map(|address| listen_for_admin(address, shares_port)).transpose()?;
        let admin_address = match (&admin, settings.admin) {
            (Some(listener), Some(address)) => {
                Some(listener.local_addr().map_err(|error| StartError::Listen { address, error })?)
            }
            _ => None,
        };
        let open = |path: &std::path::PathBuf| {
            AccessLog::open(path).map_err(|error| StartError::AccessLog { path: path.clone(), error })
        };
        let access_log = options.access_log.as_ref().map(open).transpose()?;
        let shared = Arc::new(Shared::new(settings, options, access_log, source.store())?);
        let router = Arc::new(Router::new(Arc::clone(&shared)));
        let mut catalogs = source.catalogs();
        // Before a client can connect, so that the first request finds an instance.
        router.update(&catalogs.borrow_and_update());
        for listener in &shared.options.listeners {
            if let Listener::Tcp(address, route) = listener
                && router.find_tcp(route).is_none()
            {
                tracing::warn!(%address, "the table has no [[tcp]] route named {route}, so the connections of this address are closed");
            }
        }
        let observed = Observed {
            shared: Arc::clone(&shared),
            router: Arc::clone(&router),
            condition: source.condition(),
        };
        let (ended, all_ended) = mpsc::channel(1);
        let mut proxy = Proxy {
            shared: Arc::clone(&shared),
            observed: observed.clone(),
            shares_port,
            admin: admin_address,
            threads: Vec::new(),
            all_ended,
        };
        for (number, sockets) in sockets.into_iter().enumerate() {
            let worker = Arc::new(Worker::new(number, Arc::clone(&shared)));
            proxy.threads.push(start_worker(worker, Arc::clone(&router), sockets, ended.clone())?);
        }
        tokio::spawn(follow(router, shared.stage.subscribe(), catalogs));
        tokio::spawn(tls::follow_files(Arc::clone(&shared.tls), shared.stage.subscribe()));
        tokio::spawn(tls::watch_expiry(Arc::clone(&shared.tls), shared.stage.subscribe()));
        if let Some(listener) = admin {
            tokio::spawn(admin::serve(observed, listener));
        }
        Ok(proxy)
    }

    /// The first address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.listeners()[0].address()
    }

    /// All of them, each with the port that it has got.
    pub fn listeners(&self) -> &[Listener] {
        &self.shared.options.listeners
    }

    /// The address that serves metrics and health.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin
    }

    /// The proxy's metrics.
    pub fn figures(&self) -> Figures {
        admin::figures(&self.observed)
    }

    /// Whether another process listened on the address already. The two then share the clients, which is right only while one
    /// replaces the other.
    pub fn shares_port(&self) -> bool {
        self.shares_port
    }

    /// Opens the access log again, after it was renamed.
    pub fn reopen_access_log(&self) {
        self.shared.access_log.iter().for_each(AccessLog::reopen);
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
        if !self.shared.options.shutdown_delay.is_zero() {
            self.shared.stage.send_replace(Stage::Leaving);
            tokio::time::sleep(self.shared.options.shutdown_delay).await;
        }
        self.shared.stage.send_replace(Stage::Draining);
        let grace = LAST_REQUEST_WITHIN.min(limit / 2);
        // Nothing is ever sent: the channel ends when the last worker does.
        let mut drained = tokio::time::timeout(grace, self.all_ended.recv()).await.is_ok();
        if !drained {
            self.shared.stage.send_replace(Stage::Closing);
            if self.shared.options.end_streams_at_stop {
                tokio::spawn(end_streams(Arc::clone(&self.shared)));
            }
            drained = tokio::time::timeout(limit - grace, self.all_ended.recv()).await.is_ok();
        }
        let connections = self.shared.connections.load(Relaxed);
        self.shared.stage.send_replace(Stage::Stopped);
        if !drained {
            // The workers' runtimes drop what is left, which takes a moment.
            let _ = tokio::time::timeout(BREAK_OFF_WITHIN, self.all_ended.recv()).await;
        }
        if let Some(log) = &self.shared.access_log {
            let _ = tokio::time::timeout(BREAK_OFF_WITHIN, log.flush()).await;
        }
        if drained { Stopped::Drained } else { Stopped::BrokenOff { connections } }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.stage.send_replace(Stage::Stopped);
    }
}

/// Ends what never finishes by itself, since a successor may wait for this proxy. Nobody waits while another one has the ports.
async fn end_streams(shared: Arc<Shared>) {
    while shared.stage() < Stage::Stopped && shared.options.own_addresses().any(acceptor::is_taken) {
        tokio::time::sleep(MAINTAIN).await;
    }
    shared.streams_end.cancel();
}

/// What a worker listens on.
enum Sockets {
    /// One for each listener.
    Streams(Vec<std::net::TcpListener>),
    Datagrams {
        socket: std::net::UdpSocket,
        responses: Option<u32>,
    },
}

impl Sockets {
    /// Writes the ports that it has got into the listeners, so that the next worker gets the same ones.
    fn new(options: &mut Options, mode: Mode) -> Result<Self, StartError> {
        fn bind<S>(
            listener: &mut Listener,
            listen: impl Fn(SocketAddr) -> io::Result<S>,
            bound: fn(&S) -> io::Result<SocketAddr>,
        ) -> Result<S, StartError> {
            let address = listener.address();
            let socket = listen(address)
                .and_then(|socket| bound(&socket).map(|bound| listener.move_to(bound)).map(|()| socket));
            socket.map_err(|error| StartError::Listen { address, error })
        }
        if let (Mode::Udp { responses }, [only]) = (mode, &mut *options.listeners) {
            return Ok(Sockets::Datagrams {
                socket: bind(only, udp::listen, std::net::UdpSocket::local_addr)?,
                responses,
            });
        }
        let given = options.clone();
        let listen = |address| {
            let socket = match given.inherited_at(address) {
                Some(socket) => socket.set_nonblocking(true).and_then(|()| socket.try_clone()),
                None => acceptor::listen(address),
            }?;
            // Each connection inherits this.
            socket2::SockRef::from(&socket).set_tcp_nodelay(true).map(|()| socket)
        };
        let sockets = options
            .listeners
            .iter_mut()
            .map(|listener| bind(listener, listen, std::net::TcpListener::local_addr));
        sockets.collect::<Result<_, _>>().map(Sockets::Streams)
    }
}

fn has_certificates(settings: &Settings, options: &Options, source: &Source) -> bool {
    settings.tls.is_some() || options.certificates.is_some() || source.store().is_some()
}

fn contradiction(settings: &Settings, options: &Options, source: &Source) -> Option<&'static str> {
    let has_certificate = has_certificates(settings, options, source);
    let listeners = &options.listeners;
    let has_tcp_route = listeners.iter().any(|it| matches!(it, Listener::Tcp(..)));
    let addresses = || listeners.iter().map(Listener::address).filter(|it| it.port() != 0);
    let is_http = settings.mode == Mode::Http;
    let is_udp = matches!(settings.mode, Mode::Udp { .. });
    let table = Arc::clone(&source.catalogs().borrow().table);
    let follows_leader = table.backends().any(|backend| matches!(backend, bramah_routes::Backend::Leader(_)));
    let needs_streams =
        options.access_log.is_some() || options.close_on_down || !options.proxy_protocol_from.is_empty();
    [
        (addresses().count() != BTreeSet::from_iter(addresses()).len(), "two listeners have the same address"),
        (is_udp && listeners.len() > 1, "a proxy for UDP has one address"),
        (has_tcp_route && !source.has_table(), "a listener for a TCP route needs a route table"),
        (
            !has_certificate && listeners.iter().any(|it| matches!(it, Listener::Tls(_))),
            "a listener with TLS needs certificates, from files or from the cell",
        ),
        (settings.workers == 0, "a proxy needs at least one worker"),
        (
            settings.limits.head_bytes < 8_192,
            "the request head limit is less than 8 KiB, which is too small for browsers",
        ),
        (
            is_udp && (has_certificate || settings.upstream_tls.is_some()),
            "TLS works only with TCP; datagrams are forwarded unchanged",
        ),
        (
            is_udp && (needs_streams || follows_leader),
            "a leader, an access log, the PROXY protocol and closing connections work only with HTTP and TCP",
        ),
        (
            !is_http && (source.has_table() || options.affinity_cookie.is_some()),
            "routes and cookies work only with HTTP",
        ),
        (
            settings.mode != Mode::Tcp && !has_tcp_route && options.send_proxy_protocol.is_some(),
            "the PROXY protocol is sent only in the mode tcp, or for TCP routes; HTTP instances get X-Forwarded-For",
        ),
        (
            options.client_roots.is_some() && !has_certificate,
            "client certificates need TLS, so give the proxy a certificate too",
        ),
        (
            options.upstream_certificate.is_some() && settings.upstream_tls.is_none(),
            "a certificate for instances needs TLS to them",
        ),
    ]
    .into_iter()
    .find_map(|(applies, problem)| applies.then_some(problem))
}

/// Only a proxy that replaces another may share its endpoint.
fn listen_for_admin(address: SocketAddr, may_share: bool) -> Result<std::net::TcpListener, StartError> {
    let is_free = may_share || !acceptor::is_taken(address);
    let listener = if is_free { acceptor::listen(address) } else { Err(io::ErrorKind::AddrInUse.into()) };
    listener.map_err(|error| StartError::Listen { address, error })
}

fn start_worker(
    worker: Arc<Worker>,
    router: Arc<Router>,
    sockets: Sockets,
    ended: mpsc::Sender<()>,
) -> Result<JoinHandle<()>, StartError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(StartError::Worker)?;
    let stage = worker.shared.stage.subscribe();
    let name = format!("proxy-{}", worker.number);
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        match sockets {
            Sockets::Streams(sockets) => runtime.block_on(Acceptor { worker, router }.run(sockets, stage)),
            Sockets::Datagrams { socket, responses } => {
                if let Some(directory) = router.only().and_then(|route| route.choose(None).cloned()) {
                    runtime.block_on(udp::serve(worker, directory, socket, responses, stage));
                }
            }
        }
        drop(runtime);
        drop(ended);
    });
    thread.map_err(StartError::Worker)
}

/// Updates the router whenever the catalog changes, and maintains its balancers.
async fn follow(
    router: Arc<Router>,
    mut stage: watch::Receiver<Stage>,
    mut catalogs: watch::Receiver<Arc<Catalog>>,
) {
    let mut tick = tokio::time::interval(MAINTAIN);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut sender_exists = true;
    loop {
        tokio::select! {
            changed = catalogs.changed(), if sender_exists => match changed {
                Ok(()) => {
                    let router = Arc::clone(&router);
                    let now = catalogs.borrow_and_update().clone();
                    if let Err(error) = tokio::task::spawn_blocking(move || router.update(&now)).await {
                        tracing::error!(%error, "the proxy could not take over a change of its routes or instances");
                    }
                }
                // The last list stays.
                Err(_) => sender_exists = false,
            },
            _ = tick.tick() => router.maintain(),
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
