//! The side that connects.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::configuration::{CertificateFiles, client_config};
use super::connection_error::{explain, is_closed, speaks_no_tls};
use super::encrypted_stream::EncryptedStream;
use super::file_error::TlsError;
use super::files::{read_system_roots, roots, system_roots};
use super::own_certificate::renewal_check;
use super::refusal_log::RefusalLog;
use super::renewal::Renewed;
use crate::transport::Stream;

/// Settings for outgoing TLS connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ConnectSettings {
    /// The PEM file with the CA certificates for verifying servers. `None` uses the system's trust store.
    pub authorities: Option<PathBuf>,
    /// The client certificate, if any.
    pub certificate: Option<CertificateFiles>,
    /// The name that server certificates must contain. `None` uses the host in the address.
    pub name: Option<String>,
    /// Fall back to plain text for servers that do not support TLS. An attacker who controls the network can
    /// force this downgrade, so use it only while a cell migrates to TLS.
    pub plain_text: bool,
}

/// Makes connections secure.
#[derive(Clone)]
pub(super) struct Connector {
    config: Arc<Renewed<ClientConfig>>,
    name: Option<ServerName<'static>>,
    plain_text: bool,
    /// For a replica, which has nobody to return errors to.
    log: Option<Arc<RefusalLog>>,
}

/// What came of a handshake.
pub(super) enum Secured {
    Encrypted(Box<dyn Stream>),
    /// The other side does not speak TLS, and the settings allow plain text.
    ConnectInPlainText,
}

impl Connector {
    pub(super) fn new(settings: &ConnectSettings, log: Option<Arc<RefusalLog>>) -> Result<Self, TlsError> {
        let name = settings.name.as_ref().map(|name| server_name(name)).transpose()?;
        let certificate = settings.certificate.clone();
        let (authorities, is_given) = match &settings.authorities {
            Some(authorities) => (authorities.clone(), true),
            None => (system_roots().ok_or(TlsError::NoSystemRoots)?, false),
        };
        let own = certificate.iter().flat_map(|files| [files.certificates.clone(), files.key.clone()]);
        let files = own.chain([authorities.clone()]).collect();
        let config = Renewed::new(files, move || {
            let roots = if is_given { roots(&authorities) } else { read_system_roots(&authorities) };
            client_config(roots?, certificate.as_ref(), &[b"h2"])
        })?;
        let config =
            config.only_if(renewal_check(settings.certificate.clone(), settings.authorities.clone()));
        Ok(Self { config: Arc::new(config), name, plain_text: settings.plain_text, log })
    }

    /// Makes the connection to `address`, a `host:port`, secure. The caller must limit the time.
    pub(super) async fn secure(&self, address: &str, stream: Box<dyn Stream>) -> io::Result<Secured> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => server_name(host(address)).map_err(io::Error::other)?,
        };
        let connector = TlsConnector::from(self.config.latest().await);
        let error = match connector.connect(name, stream).await {
            Ok(stream) => {
                let stream = EncryptedStream::new(stream, address.to_owned(), self.log.clone());
                return Ok(Secured::Encrypted(Box::new(stream)));
            }
            Err(error) => error,
        };
        if self.plain_text && speaks_no_tls(&error) {
            return Ok(Secured::ConnectInPlainText);
        }
        let error = if is_closed(&error) {
            let why = "closed the connection during the TLS handshake: it has stopped, or does not use TLS";
            io::Error::new(error.kind(), format!("{address} {why}"))
        } else {
            explain(error, address)
        };
        if let Some(log) = &self.log {
            log.note(&address, &error);
        }
        Err(error)
    }
}

/// The host in `host:port`, without the brackets of an IPv6 address.
pub(super) fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

pub(super) fn server_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::Name { name: name.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_an_address_is_the_name_to_expect() {
        for (address, expected) in [("a.b:1", "a.b"), ("10.0.0.1:1", "10.0.0.1"), ("[::1]:1", "::1")] {
            assert_eq!(server_name(host(address)).expect("a name").to_str(), expected);
        }
        assert!(matches!(server_name("a b"), Err(TlsError::Name { .. })));
    }
}
