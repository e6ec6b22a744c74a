//! The ports of the agent, and their connections.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bramah_consul::problem::{Problem, denied};
use bramah_consul::request::{MAX_BODY_BYTES, read_body};
use bramah_wire::tls::{AcceptSettings, TlsTransport};
use bramah_wire::transport::{Accepted, Listener, Stream, Tcp, Transport};
use futures_util::future::{BoxFuture, join_all};
use http::Request;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::config::{Https, Listen};
use crate::host::Host;
use crate::{dns, forward};

/// On each port. It is what one connection to a replica carries.
const MAX_CONNECTIONS: usize = 16_000;
const IDLE_LIMIT: Duration = Duration::from_secs(3_600);
/// How long a stop waits for the requests under way.
const STOP_LIMIT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Ports {
    http: Vec<Box<dyn Listener>>,
    https: Vec<Box<dyn Listener>>,
    needs_certificate: bool,
    dns: Vec<(UdpSocket, Box<dyn Listener>)>,
}

/// TCP with a long queue, because all blocking queries of the host return at once after a restart.
struct LongQueue;

impl Transport for LongQueue {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        Tcp.connect(address)
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let address = address.parse::<SocketAddr>().map_err(io::Error::other);
        Box::pin(async move {
            let address = address?;
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            Ok(Box::new(socket.listen(4_096)?) as Box<dyn Listener>)
        })
    }
}

fn encrypted(Https { files, callers, .. }: &Https) -> Result<TlsTransport, String> {
    let settings = AcceptSettings {
        certificate: files.clone(),
        authorities: callers.clone(),
        callers: None,
        http1: true,
        plain_text: false,
    };
    TlsTransport::new(Arc::new(LongQueue), None, Some(&settings)).map_err(|error| error.to_string())
}

/// Reads the files for HTTPS, and opens no port.
pub fn check_tls(https: &Https) -> Result<(), String> {
    encrypted(https).map(drop)
}

impl Ports {
    pub async fn open(Listen { http, https, dns }: &Listen) -> Result<Ports, String> {
        let cannot = |address: SocketAddr, setting: &'static str| {
            move |error: io::Error| {
                format!(
                    "cannot listen on {address}: {error}; if Consul's agent or a replica on this host has that port, stop the former, give the latter another, or change {setting}"
                )
            }
        };
        let mut ports = Ports::default();
        for address in http {
            ports
                .http
                .push(LongQueue.listen(&address.to_string()).await.map_err(cannot(*address, "--listen"))?);
        }
        if let Some(https) = https {
            let transport = encrypted(https)?;
            ports.needs_certificate = https.callers.is_some();
            for address in &https.addresses {
                ports.https.push(
                    transport
                        .listen(&address.to_string())
                        .await
                        .map_err(cannot(*address, "`ports.https`"))?,
                );
            }
        }
        for address in dns {
            let both = async {
                let tcp = LongQueue.listen(&address.to_string()).await?;
                Ok((UdpSocket::bind(tcp.local_address()?).await?, tcp))
            };
            ports.dns.push(both.await.map_err(cannot(*address, "--dns-listen"))?);
        }
        Ok(ports)
    }

    /// The addresses for HTTP, for HTTPS and for DNS.
    pub fn addresses(&self) -> [Vec<SocketAddr>; 3] {
        let all = [
            Vec::from_iter(&self.http),
            Vec::from_iter(&self.https),
            self.dns.iter().map(|(_, tcp)| tcp).collect(),
        ];
        all.map(|listeners| listeners.iter().flat_map(|listener| listener.local_address()).collect())
    }

    /// Returns when the agent has stopped, and the requests under way have their answers.
    pub(crate) async fn serve(self, host: &Arc<Host>) {
        let web = self
            .http
            .into_iter()
            .map(|it| (it, false))
            .chain(self.https.into_iter().map(|it| (it, self.needs_certificate)));
        let web = web.map(|(listener, needs_certificate)| {
            accept(host, listener, move |caller| serve_http(Arc::clone(host), caller, needs_certificate))
        });
        let names = self.dns.into_iter().map(|(udp, tcp)| async move {
            let queries = accept(host, tcp, |caller| dns::serve_tcp(Arc::clone(host), caller));
            tokio::join!(dns::serve_udp(host, &udp), queries);
        });
        let names = async {
            tokio::select! {
                _ = join_all(names) => {}
                () = host.stopped() => {}
            }
        };
        tokio::join!(join_all(web), names, host.stopped());
    }
}

async fn accept<F: Future<Output = ()> + Send + 'static>(
    host: &Host,
    mut listener: Box<dyn Listener>,
    serve: impl Fn(Accepted) -> F,
) {
    let mut tasks = JoinSet::new();
    let accepting = async {
        loop {
            match listener.accept_caller().await {
                Ok(caller) => drop(tasks.spawn(serve(caller))),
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
    };
    tokio::select! {
        () = accepting => {}
        () = host.stopped() => {}
    }
    let _ = timeout(STOP_LIMIT, tasks.join_all()).await;
}

async fn serve_http(
    host: Arc<Host>,
    Accepted { stream, certificate, .. }: Accepted,
    needs_certificate: bool,
) {
    let is_admitted = certificate.is_some() || !needs_certificate;
    let service = service_fn(|request: Request<Incoming>| {
        let host = Arc::clone(&host);
        let answering = async move {
            let (head, body) = request.into_parts();
            let body = read_body(body, MAX_BODY_BYTES, |_| Ok(())).await?;
            if !is_admitted {
                return Err(denied("use this port without a certificate"));
            }
            forward::answer(&host, Request::from_parts(head, body)).await
        };
        async { Ok::<_, Infallible>(answering.await.unwrap_or_else(Problem::response).map(Full::new)) }
    });
    let mut settings = Builder::new(TokioExecutor::new());
    settings.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_LIMIT).title_case_headers(true);
    settings.http2().timer(TokioTimer::new()).keep_alive_interval(IDLE_LIMIT);
    // hyper has no deadline for the first bytes, which tell HTTP/2 from HTTP/1.
    let mut stream = BufReader::with_capacity(1_024, stream);
    tokio::select! {
        begun = timeout(IDLE_LIMIT, stream.fill_buf()) => if begun.is_err() { return },
        () = host.stopped() => return,
    }
    let mut connection = std::pin::pin!(settings.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        _ = &mut connection => return,
        () = host.stopped() => connection.as_mut().graceful_shutdown(),
    }
    let _ = connection.await;
}
