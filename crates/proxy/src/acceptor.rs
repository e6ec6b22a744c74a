//! Accepting connections: the main loop of a worker in the modes `http` and `tcp`.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use crate::downstream::proxy_protocol::{self, Ends};
use crate::options::Listener;
use crate::request::client::ConnectionSlot;
use crate::request::{connection, tcp};
use crate::routing::router::Router;
use crate::settings::Mode;
use crate::shared::Permit;
use crate::stage::{Stage, reached};
use crate::worker::Worker;

/// Connections that the kernel holds until they are accepted.
const BACKLOG: i32 = 4_096;
/// The pause after a failed accept. Most likely the process has run out of file descriptors, and must first close some.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(50);
/// How often connections are checked for time limits, unless a limit is so short that it needs more.
const SWEEP: Duration = Duration::from_secs(1);

/// Listens beside the other workers on the same address. The kernel spreads connections over them.
pub(crate) fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Whether some socket listens on this address.
pub(crate) fn is_taken(address: SocketAddr) -> bool {
    let bound = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))
        .and_then(|socket| socket.set_reuse_address(true).and_then(|()| socket.bind(&address.into())));
    bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

fn is_load_balancer(worker: &Worker, client: SocketAddr) -> bool {
    worker
        .shared
        .options
        .proxy_protocol_from
        .iter()
        .any(|network| network.contains(&client.ip().to_canonical()))
}

/// Where a connection comes from. A load balancer that the proxy trusts must tell that.
async fn ends_of(worker: &Worker, tcp: &mut TcpStream, client: SocketAddr) -> Option<Ends> {
    let own = Ends { client, server: tcp.local_addr().ok()? };
    if !is_load_balancer(worker, client) {
        return Some(own);
    }
    let told = tokio::time::timeout(worker.shared.settings.times.head, proxy_protocol::receive(tcp, own))
        .await
        .ok()
        .flatten();
    if told.is_none() {
        worker.counts().refused.fetch_add(1, Relaxed);
        tracing::debug!(%client, "a connection did not begin with a header of the PROXY protocol");
    }
    told
}

/// Accepts the connections of one worker.
#[derive(Debug)]
pub(crate) struct Acceptor {
    pub(crate) worker: Arc<Worker>,
    pub(crate) router: Arc<Router>,
}

impl Acceptor {
    /// Serves until the proxy drains, then finishes what is under way. The owner of the runtime sets the time limit.
    pub(crate) async fn run(self, sockets: Vec<std::net::TcpListener>, mut stage: watch::Receiver<Stage>) {
        let sockets: Vec<_> = match sockets.into_iter().map(TcpListener::from_std).collect() {
            Ok(sockets) => sockets,
            Err(error) => {
                let worker = self.worker.number;
                tracing::error!(%error, worker, "a worker cannot listen and serves nothing");
                return;
            }
        };
        let times = &self.worker.shared.settings.times;
        // With two checks within the shortest limit, no connection lasts longer than one and a half times its limit.
        let shortest = times.head.min(times.idle).min(times.stream_idle) / 2;
        let mut sweep = tokio::time::interval(shortest.clamp(Duration::from_millis(1), SWEEP));
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (alive, mut all_gone) = mpsc::channel::<()>(1);
        let mut index = 0;
        loop {
            // The sockets take turns, so that a busy one starves no other.
            let accepting = poll_fn(|cx| {
                let mut polls = sockets.iter().map(|_| {
                    index = (index + 1) % sockets.len();
                    sockets[index].poll_accept(cx).map_ok(|(tcp, client)| (index, tcp, client))
                });
                polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
            });
            tokio::select! {
                accepted = accepting => match accepted {
                    Ok((index, tcp, client)) => self.serve(index, tcp, client, alive.clone()),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection; trying again");
                        tokio::time::sleep(PAUSE_AFTER_ERROR).await;
                    }
                },
                _ = sweep.tick() => self.sweep(),
                () = reached(&mut stage, Stage::Draining) => break,
            }
        }
        self.accept_backlog(&sockets, &alive).await;
        drop((sockets, alive));
        let mut next = Stage::Closing;
        loop {
            tokio::select! {
                // Nothing is ever sent: the channel ends when the last connection has dropped its half.
                _ = all_gone.recv() => return,
                _ = sweep.tick() => self.sweep(),
                () = reached(&mut stage, next) => {
                    if next == Stage::Stopped {
                        return;
                    }
                    self.worker.drain_connections();
                    next = Stage::Stopped;
                }
            }
        }
    }

    /// Accepts the connections that the kernel has already established. Closing a socket would reset them, unless it is
    /// inherited, and so keeps them for the successor.
    async fn accept_backlog(&self, sockets: &[TcpListener], alive: &mpsc::Sender<()>) {
        let options = &self.worker.shared.options;
        let is_own = |index: usize| options.inherited_at(options.listeners[index].address()).is_none();
        for (index, socket) in sockets.iter().enumerate().filter(|(index, _)| is_own(*index)) {
            for _ in 0..BACKLOG {
                let waiting = poll_fn(|cx| match socket.poll_accept(cx) {
                    Poll::Ready(accepted) => Poll::Ready(accepted.ok()),
                    Poll::Pending => Poll::Ready(None),
                });
                let Some((tcp, client)) = waiting.await else { break };
                self.serve(index, tcp, client, alive.clone());
            }
        }
    }

    /// Starts a task for a new connection of the listener with this index, unless there are too many.
    fn serve(&self, index: usize, mut tcp: TcpStream, client: SocketAddr, alive: mpsc::Sender<()>) {
        let shared = &self.worker.shared;
        let Some(permit) =
            Permit::take(shared, |shared| &shared.connections, shared.settings.limits.connections)
        else {
            self.worker.counts().connections_refused.fetch_add(1, Relaxed);
            return;
        };
        self.worker.counts().connections.fetch_add(1, Relaxed);
        let worker = Arc::clone(&self.worker);
        let router = Arc::clone(&self.router);
        let slot = ConnectionSlot { _permit: permit, _alive: alive };
        tokio::spawn(async move {
            let listener = &worker.shared.options.listeners[index];
            let tls = matches!(listener, Listener::Tls(_)).then(|| worker.shared.tls.acceptor()).flatten();
            if worker.shared.settings.mode == Mode::Http && !matches!(listener, Listener::Tcp(..)) {
                // HTTP has no use for the proxy's own address, which takes a system call.
                let client = match is_load_balancer(&worker, client) {
                    true => ends_of(&worker, &mut tcp, client).await.map(|ends| ends.client),
                    false => Some(client),
                };
                let Some(client) = client else { return };
                return connection::serve(worker, router, tcp, client, tls, slot).await;
            }
            let Some(ends) = ends_of(&worker, &mut tcp, client).await else { return };
            let route = match listener {
                Listener::Tcp(_, name) => router.find_tcp(name).or_else(|| {
                    worker.counts().no_instance.fetch_add(1, Relaxed);
                    worker.failure_log.report(
                        worker.clock().now(),
                        None,
                        format_args!("the table has no [[tcp]] route named {name}"),
                    );
                    None
                }),
                _ => router.only(),
            };
            if let Some(route) = route {
                tcp::serve(worker, route, tcp, ends, tls).await;
            }
            drop(slot);
        });
    }

    /// Closes what has exceeded its time, on both sides of the proxy.
    fn sweep(&self) {
        self.router.for_each_directory(|directory| {
            directory.endpoints().values().for_each(|it| it.sweep(&self.worker))
        });
        self.worker.check_connections();
    }
}
