//! TLS for the connections of a client.

use std::path::PathBuf;

use bramah_wire::tls::CertificateFiles;

use super::builder::ClientBuilder;

impl ClientBuilder {
    /// Connects over TLS, like an address that starts with `https://`. The replicas' certificates must chain
    /// to a CA that the system trusts, unless [`ClientBuilder::tls_ca`] specifies another.
    pub fn tls(mut self) -> Self {
        self.security.is_on = true;
        self
    }

    /// Connects over TLS, and verifies the replicas' certificates against the CA certificates in this PEM
    /// file.
    pub fn tls_ca(mut self, authorities: impl Into<PathBuf>) -> Self {
        self.security.settings.authorities = Some(authorities.into());
        self.tls()
    }

    /// Connects over TLS, and authenticates with this client certificate. The certificate and the key are in
    /// PEM format, and may be in the same file. The files are read again for each connection, so they can be
    /// rotated. If the client also has a token, the token takes precedence.
    pub fn tls_cert(mut self, certificates: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        let files = CertificateFiles { certificates: certificates.into(), key: key.into() };
        self.security.settings.certificate = Some(files);
        self.tls()
    }

    /// Connects over TLS, and requires this name in the replicas' certificates. Default: the host in each
    /// address.
    pub fn tls_name(mut self, name: impl Into<String>) -> Self {
        self.security.settings.name = Some(name.into());
        self.tls()
    }
}
