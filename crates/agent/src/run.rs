//! Opens the agent's ports, and runs its parts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bramah_client::Client;
use bramah_wire::tls::TlsTransport;
use bramah_wire::transport::{Tcp, Transport};
use futures_util::future::LocalBoxFuture;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::host::{Host, Options};
use crate::upstream::Upstream;
use crate::{dns, forward, presence};

/// On each port. It is what one connection to a replica carries.
const MAX_CONNECTIONS: usize = 16_000;
/// How long a stop waits for the requests under way.
const STOP_LIMIT: Duration = Duration::from_secs(2);

pub struct Agent {
    host: Arc<Host>,
    client: Client,
    http: TcpListener,
    dns: (UdpSocket, TcpListener),
}

impl Agent {
    /// Opens the ports. The session of the client shows that the node is alive.
    pub async fn listen(options: Options, client: Client) -> Result<Agent, String> {
        let transport: Arc<dyn Transport> = match &options.tls {
            Some(tls) => Arc::new(
                TlsTransport::new(Arc::new(Tcp), Some(tls), None).map_err(|error| error.to_string())?,
            ),
            None => Arc::new(Tcp),
        };
        let cannot = |address, flag, error| {
            format!("cannot listen on {address}: {error}; stop Consul's agent, or change {flag}")
        };
        let http = listen(options.listen).map_err(|error| cannot(options.listen, "--listen", error))?;
        let both = async {
            let tcp = listen(options.dns_listen)?;
            Ok((UdpSocket::bind(tcp.local_addr()?).await?, tcp))
        };
        let dns = both.await.map_err(|error| cannot(options.dns_listen, "--dns-listen", error))?;
        let upstream = Upstream::new(transport, client.clone(), options.replicas.clone());
        Ok(Agent { host: Arc::new(Host::new(options, upstream)), client, http, dns })
    }

    /// The addresses for HTTP and for DNS.
    pub fn addresses(&self) -> [Option<SocketAddr>; 2] {
        [&self.http, &self.dns.1].map(|listener| listener.local_addr().ok())
    }

    /// Completes when the node is registered, and the agent serves.
    pub async fn ready(&self) {
        let _ = self.host.is_present.subscribe().wait_for(|is_present| *is_present).await;
    }

    pub fn reload(&self) -> LocalBoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.host.reload().await.map_err(|problem| problem.text) })
    }

    pub fn stop(&self) {
        self.host.stop.send_replace(true);
    }

    /// Runs until it is stopped, or has left the cell. Unless it has left, its session stays, so that a restart changes nothing.
    pub fn run(&self) -> LocalBoxFuture<'_, Result<(), String>> {
        let host = &self.host;
        Box::pin(async move {
            let (mut requests, mut queries) = (JoinSet::new(), JoinSet::new());
            let serving = async {
                self.ready().await;
                tokio::join!(
                    accept(&self.http, &mut requests, |stream| forward::serve(Arc::clone(host), stream)),
                    accept(&self.dns.1, &mut queries, |stream| dns::serve_tcp(Arc::clone(host), stream)),
                    dns::serve_udp(host, &self.dns.0),
                    presence::report_checks(host),
                )
            };
            let mut present = Box::pin(presence::stay_present(host, &self.client));
            let result = tokio::select! {
                result = &mut present => result.map_err(|problem| problem.text),
                () = host.stopped() => Ok(()),
                _ = serving => Ok(()),
            };
            let _ = timeout(STOP_LIMIT, requests.join_all()).await;
            if result.is_err() || *host.is_leaving.borrow() {
                self.client.clone().close().await;
            }
            // Dropping these would close the agent's file, and its session.
            std::mem::forget((present, self.client.clone()));
            result
        })
    }
}

/// With a long queue, because all blocking queries of the host return at once after a restart.
fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    socket.listen(4_096)
}

async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: &TcpListener,
    tasks: &mut JoinSet<()>,
    serve: impl Fn(TcpStream) -> F,
) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tasks.spawn(serve(stream))),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(Duration::from_secs(1)).await;
            }
        }
        while tasks.try_join_next().is_some() {}
        if tasks.len() >= MAX_CONNECTIONS {
            tasks.join_next().await;
        }
    }
}
