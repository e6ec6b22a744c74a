//! A transport that encrypts the connections of another one.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::accepting::{AcceptSettings, Acceptor};
use super::connecting::{ConnectSettings, Connector, Secured};
use super::file_error::TlsError;
use crate::transport::{Listener, Stream, Transport};

/// Opens and accepts TLS connections on top of another transport.
#[derive(Clone)]
pub struct TlsTransport {
    inner: Arc<dyn Transport>,
    connector: Option<Connector>,
    acceptor: Option<Acceptor>,
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("TlsTransport")
    }
}

impl TlsTransport {
    /// Reads the files in the settings. Connections without settings are in plain text. This blocks.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn new(
        inner: Arc<dyn Transport>,
        connect: Option<&ConnectSettings>,
        accept: Option<&AcceptSettings>,
    ) -> Result<Self, TlsError> {
        let acceptor = accept.map(Acceptor::new).transpose()?;
        let log = acceptor.as_ref().map(|acceptor| Arc::clone(&acceptor.refusals));
        let connector = connect.map(|settings| Connector::new(settings, log)).transpose()?;
        Ok(Self { inner, connector, acceptor })
    }
}

impl Transport for TlsTransport {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        self.connect_resolved(address, address)
    }

    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        self.inner.resolve(address)
    }

    fn connect_resolved(
        &self,
        address: &str,
        resolved: &str,
    ) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let Some(connector) = self.connector.clone() else {
            return self.inner.connect_resolved(address, resolved);
        };
        let inner = Arc::clone(&self.inner);
        let address = address.to_owned();
        let resolved = resolved.to_owned();
        Box::pin(async move {
            let stream = inner.connect_resolved(&address, &resolved).await?;
            // The certificate must name the host, not the address that it resolved to.
            match connector.secure(&address, stream).await? {
                Secured::Encrypted(stream) => Ok(stream),
                Secured::ConnectInPlainText => inner.connect_resolved(&address, &resolved).await,
            }
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let listening = self.inner.listen(address);
        let acceptor = self.acceptor.clone();
        Box::pin(async move {
            let listener = listening.await?;
            Ok(match acceptor {
                Some(acceptor) => Box::new(acceptor.listen(listener)) as Box<dyn Listener>,
                None => listener,
            })
        })
    }
}
