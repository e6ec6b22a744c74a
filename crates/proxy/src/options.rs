//! Further settings of a proxy.

use std::path::PathBuf;
use std::sync::Arc;

use ipnet::IpNet;

use crate::settings::TlsSettings;

/// What a proxy does beyond its [`Settings`](crate::Settings). By default, all of it is off.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// A folder of certificates, among which the name that a client asks for (SNI) chooses.
    pub certificates: Option<PathBuf>,
    /// A PEM file of authorities. Clients must present a certificate from one of them.
    pub client_roots: Option<PathBuf>,
    /// The certificate that the proxy presents to instances.
    pub upstream_certificate: Option<TlsSettings>,
    /// The cookie by which the proxy keeps a client at one instance, unless its route names another.
    pub affinity_cookie: Option<Arc<str>>,
    /// Whether the connections and requests of an instance are closed when it is removed or becomes critical.
    pub close_on_down: bool,
    /// The file of the access log, or `-` for standard output.
    pub access_log: Option<PathBuf>,
    /// Connections from these networks must begin with a header of the PROXY protocol.
    pub proxy_protocol_from: Vec<IpNet>,
    /// The version of the PROXY protocol that instances get in the mode `tcp`.
    pub send_proxy_protocol: Option<ProxyProtocol>,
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
