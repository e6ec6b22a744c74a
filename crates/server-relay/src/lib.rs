//! A proxy for a cell (Chubby §3.1): it serves sessions on a machine without a vote or a log.
//!
//! It keeps the connections of its clients, and passes their streams on over a few connections to the replicas. It answers
//! their KeepAlives as a replica does, from leases that it gets in bulk. It stores nothing, so a client can continue its
//! session at any other proxy or replica.
//!
//! **Unstable.** This is a part of `bramah-server`, which exports what programs may use. All else can change in any release.

mod own_cell;
mod standing;
mod replicas;
mod stream;
mod service;

use std::net::SocketAddr;
use std::sync::Arc;

use bramah_cell::StartError;
use bramah_server_port::{connections, grpc_server};
use bramah_wire::tls::{AcceptSettings, CertificateFiles, ConnectSettings, TlsTransport};
use bramah_wire::transport::{Listener, Tcp, Transport};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use self::own_cell::OwnCell;
use self::replicas::Replicas;
use self::service::Service;

/// The settings of a [`CellProxy`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CellProxyConfig {
    /// Where to listen for clients, as `host:port`.
    pub listen: String,
    /// The client addresses of some replicas. The proxy discovers the others from them.
    pub addresses: Vec<String>,
    /// The name of the cell. `None` means the cell of the first replica that answers.
    pub cell: Option<String>,
    /// Maximum number of client connections.
    pub max_connections: usize,
    /// The certificate to present to clients. `None` means plain text.
    pub certificate: Option<CertificateFiles>,
    /// TLS settings for the connections to the replicas. `None` means plain text.
    pub cell_tls: Option<ConnectSettings>,
}

impl CellProxyConfig {
    /// Creates settings with plain text on both sides and at most 20,000 connections.
    pub fn new(listen: impl Into<String>, addresses: Vec<String>) -> Self {
        Self {
            listen: listen.into(),
            addresses,
            cell: None,
            max_connections: 20_000,
            certificate: None,
            cell_tls: None,
        }
    }

    /// The transports for clients and for replicas. This reads files.
    fn transports(&self) -> Result<[Arc<dyn Transport>; 2], StartError> {
        let accept = self.certificate.clone().map(|certificate| AcceptSettings {
            certificate,
            authorities: None,
            callers: None,
            http1: false,
            plain_text: false,
        });
        let transport = |connect: Option<&ConnectSettings>,
                         accept: Option<&AcceptSettings>|
         -> Result<Arc<dyn Transport>, StartError> {
            if connect.is_none() && accept.is_none() {
                return Ok(Arc::new(Tcp));
            }
            let secured = TlsTransport::new(Arc::new(Tcp), connect, accept);
            Ok(Arc::new(secured.map_err(|error| StartError::Config(error.to_string()))?))
        };
        Ok([transport(None, accept.as_ref())?, transport(self.cell_tls.as_ref(), None)?])
    }
}

/// A cell proxy that is listening and ready to serve.
pub struct CellProxy {
    listener: Box<dyn Listener>,
    address: SocketAddr,
    config: CellProxyConfig,
    to_cell: Arc<dyn Transport>,
}

impl CellProxy {
    /// Starts listening. The cell need not be reachable yet.
    ///
    /// # Errors
    /// If no replica address is given, or a TLS file or the listen address cannot be used.
    pub async fn listen(config: CellProxyConfig) -> Result<CellProxy, StartError> {
        let reading = config.clone();
        let transports = tokio::task::spawn_blocking(move || reading.transports()).await;
        let [to_clients, to_cell] = transports.map_err(|error| StartError::Engine(error.to_string()))??;
        Self::listen_on(config, &*to_clients, to_cell).await
    }

    /// Like [`CellProxy::listen`], but on the given transports. The TLS settings are not applied to them.
    ///
    /// # Errors
    /// See [`CellProxy::listen`].
    pub async fn listen_on(
        config: CellProxyConfig,
        to_clients: &dyn Transport,
        to_cell: Arc<dyn Transport>,
    ) -> Result<CellProxy, StartError> {
        if config.addresses.is_empty() {
            return Err(StartError::Config("a proxy needs the address of at least one replica".into()));
        }
        let failed = |error| StartError::Listen { address: config.listen.clone(), error };
        let listener = to_clients.listen(&config.listen).await.map_err(failed)?;
        let address = listener.local_address().map_err(failed)?;
        Ok(CellProxy { listener, address, config, to_cell })
    }

    /// The listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves clients until `stop` completes. Then ends their streams, and finishes the unary calls in progress.
    pub async fn serve(self, stop: impl Future<Output = ()> + Send + 'static) {
        self.serving(stop.boxed()).await;
    }

    /// Boxed, so that only this crate compiles the proxy.
    fn serving(self, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let CellProxy { listener, config, to_cell, .. } = self;
        let stop = stop.shared();
        let shows_certificate = config.cell_tls.is_some_and(|tls| tls.certificate.is_some());
        let replicas = Arc::new(Replicas::new(config.addresses, OwnCell::named(config.cell), to_cell));
        let served = grpc_server()
            .add_service(Service { replicas, needs_token: shows_certificate, stop: stop.clone() }.server())
            .serve_with_incoming_shutdown(connections(listener, config.max_connections), stop);
        Box::pin(async {
            if let Err(error) = served.await {
                tracing::error!(%error, "the proxy has stopped serving clients");
            }
        })
    }
}

impl std::fmt::Debug for CellProxy {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "proxy for a cell on {}", self.address)
    }
}
