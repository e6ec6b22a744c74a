//! Further settings of a proxy.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bramah_routes::FailureStatuses;
use ipnet::IpNet;

use crate::settings::TlsSettings;

/// What a proxy does beyond its [`Settings`](crate::Settings). By default, all of it is off.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The addresses that clients connect to. If there are any, they replace [`Settings::listen`](crate::Settings::listen).
    pub listeners: Vec<Listener>,
    /// Whether plain HTTP is served beside HTTPS. Otherwise it is redirected, unless its route allows it.
    pub allow_http: bool,
    /// Whether a TCP connection may be quiet for any time. Otherwise [`Times::stream_idle`](crate::Times::stream_idle) limits that.
    pub keep_quiet_tcp: bool,
    /// The responses that count as a failure of an instance, unless their route names others. By default, a 500 counts only
    /// where an ejection moves no user, and changes no share of a target.
    pub failure_statuses: Option<FailureStatuses>,
    /// Whether HTTP/1 headers are spelt like `Content-Type`. Otherwise only those of a request for an upgrade are.
    pub title_case_headers: bool,
    /// A folder of certificates, among which the name that a client asks for (SNI) chooses.
    pub certificates: Option<PathBuf>,
    /// A PEM file of authorities. Clients must present a certificate from one of them.
    pub client_roots: Option<PathBuf>,
    /// The certificate that the proxy presents to instances.
    pub upstream_certificate: Option<TlsSettings>,
    /// The cookie by which the proxy keeps a client at one instance, unless its route names another.
    pub affinity_cookie: Option<Arc<str>>,
    /// Whether the connections and requests of an instance are closed when it is removed or becomes critical. A critical
    /// one then gets no new ones.
    pub close_on_down: bool,
    /// The file of the access log, or `-` for standard output.
    pub access_log: Option<PathBuf>,
    /// Connections from these networks must begin with a header of the PROXY protocol.
    pub proxy_protocol_from: Vec<IpNet>,
    /// The version of the PROXY protocol that the instances of TCP connections get.
    pub send_proxy_protocol: Option<ProxyProtocol>,
    /// Sockets that listen already, such as those of systemd. Each must have the address of one of the listeners.
    pub inherited_sockets: Vec<Arc<TcpListener>>,
    /// How long a proxy that is told to stop goes on accepting connections, while it says that it is not ready.
    pub shutdown_delay: Duration,
    /// Whether a proxy that stops ends WebSockets and event streams after a second, unless another one shares its port.
    pub end_streams_at_stop: bool,
}

impl Options {
    pub(crate) fn inherited_at(&self, address: SocketAddr) -> Option<&TcpListener> {
        self.inherited_sockets
            .iter()
            .map(|it| &**it)
            .find(|it| it.local_addr().is_ok_and(|own| own == address))
    }

    /// The addresses that the proxy binds by itself.
    pub(crate) fn own_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.listeners.iter().map(Listener::address).filter(|address| self.inherited_at(*address).is_none())
    }
}

/// An address that clients connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Listener {
    /// For the proxy's [mode](crate::Mode), without TLS.
    Plain(SocketAddr),
    /// The same with TLS.
    Tls(SocketAddr),
    /// For the TCP route with this name.
    Tcp(SocketAddr, Arc<str>),
}

impl Listener {
    /// Its address.
    pub fn address(&self) -> SocketAddr {
        let (Self::Plain(address) | Self::Tls(address) | Self::Tcp(address, _)) = self;
        *address
    }

    pub(crate) fn move_to(&mut self, bound: SocketAddr) {
        let (Self::Plain(address) | Self::Tls(address) | Self::Tcp(address, _)) = self;
        *address = bound;
    }
}

/// A version of the PROXY protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProxyProtocol {
    /// A line of text.
    V1,
    /// A binary header.
    V2,
}
