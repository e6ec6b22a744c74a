//! TLS for the connections of a client.

use std::path::PathBuf;

use bramah_wire::tls::CertificateFiles;

use super::builder::ClientBuilder;

impl ClientBuilder {
    /// Connects by TLS, as `https://` in an address does. The certificates of the replicas must chain to an authority
    /// that this system trusts, unless [`ClientBuilder::tls_ca`] names another one.
    pub fn tls(mut self) -> Self {
        self.security.is_on = true;
        self
    }

    /// Connects by TLS to replicas whose certificates chain to the authorities in this PEM file.
    pub fn tls_ca(mut self, authorities: impl Into<PathBuf>) -> Self {
        self.security.settings.authorities = Some(authorities.into());
        self.tls()
    }

    /// Connects by TLS, and proves by this certificate who the client is. Both files are in PEM, and may be the same.
    /// The client reads them for each connection, so they can be renewed. If it also has a token, the token takes
    /// precedence.
    pub fn tls_cert(mut self, certificates: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        let files = CertificateFiles { certificates: certificates.into(), key: key.into() };
        self.security.settings.certificate = Some(files);
        self.tls()
    }

    /// Connects by TLS to replicas whose certificates contain this name. Default: the host in each address.
    pub fn tls_name(mut self, name: impl Into<String>) -> Self {
        self.security.settings.name = Some(name.into());
        self.tls()
    }
}
