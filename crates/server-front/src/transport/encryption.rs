//! The TLS settings of a port, and which addresses need none.

use std::net::IpAddr;
use std::path::PathBuf;

use bramah_wire::tls::CertificateFiles;

/// TLS settings for one port.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct PortTls {
    /// The replica's certificate.
    pub certificate: CertificateFiles,
    /// The PEM file with the certificate authorities that verify incoming connections. Replicas need it to authenticate
    /// each other. With `None`, clients present no certificates.
    pub authorities: Option<PathBuf>,
}

/// Whether only programs on this machine reach a `host:port`.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip: IpAddr| ip.is_loopback())
}
