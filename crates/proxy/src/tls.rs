//! TLS to clients and to instances: rustls with ring, and files that may change while the proxy runs.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use arc_swap::ArcSwapOption;
pub use bramah_client::tls::TlsError;
use bramah_client::tls::{CHECK_AGAIN, CertificateFiles, FileStamps, client_config, roots, server_config};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::crypto::ring;
use rustls::server::WebPkiClientVerifier;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::certificates::{self, ByName};
use crate::options::Options;
use crate::settings::{Mode, Settings, TlsSettings, UpstreamTlsSettings};
use crate::stage::{Stage, reached};

/// The TLS configuration from the latest files. A connection keeps the one that it began with.
#[derive(Debug)]
pub(crate) struct Tls {
    clients: Option<TlsSettings>,
    instances: Option<UpstreamTlsSettings>,
    options: Options,
    mode: Mode,
    /// The files could not be used when they were read last.
    is_failing: AtomicBool,
    acceptor: ArcSwapOption<ShownAcceptor>,
    upstream: ArcSwapOption<UpstreamTls>,
    /// The stamps of the files when they were read last.
    seen: Mutex<FileStamps>,
}

/// A TLS acceptor, which has no `Debug` of its own.
struct ShownAcceptor(TlsAcceptor);

impl std::fmt::Debug for ShownAcceptor {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("TlsAcceptor")
    }
}

impl Tls {
    pub(crate) fn new(settings: &Settings, options: &Options) -> Result<Self, TlsError> {
        let tls = Tls {
            clients: settings.tls.clone(),
            instances: settings.upstream_tls.clone(),
            options: options.clone(),
            mode: settings.mode,
            is_failing: AtomicBool::new(false),
            acceptor: ArcSwapOption::empty(),
            upstream: ArcSwapOption::empty(),
            seen: Mutex::default(),
        };
        tls.read()?;
        Ok(tls)
    }

    /// Reads all files again. If one of them is invalid, the configuration stays as it is.
    pub(crate) fn read(&self) -> Result<(), TlsError> {
        // One reader at a time. The stamps are taken first, so that a change during the read is noticed later.
        let mut seen = self.seen.lock();
        let stamps = self.stamps();
        // After an error the next check reads the files again: the cause may be outside them.
        *seen = FileStamps::default();
        let own = self.options.upstream_certificate.as_ref().map(files_of);
        let instances =
            self.instances.as_ref().map(|settings| UpstreamTls::new(settings, own.as_ref())).transpose();
        let read = self.new_acceptor().and_then(|clients| Ok((clients, instances?)));
        self.is_failing.store(read.is_err(), Relaxed);
        let (clients, instances) = read?;
        self.acceptor.store(clients.map(|acceptor| Arc::new(ShownAcceptor(acceptor))));
        self.upstream.store(instances.map(Arc::new));
        *seen = stamps;
        Ok(())
    }

    /// The certificates for clients. The first one is the default.
    fn presented(&self) -> Result<Vec<CertificateFiles>, TlsError> {
        let in_folder = self.options.certificates.as_deref().map(certificates::in_folder).transpose()?;
        Ok(self.clients.iter().map(files_of).chain(in_folder.unwrap_or_default()).collect())
    }

    fn new_acceptor(&self) -> Result<Option<TlsAcceptor>, TlsError> {
        let presented = self.presented()?;
        let Some(first) = presented.first() else { return Ok(None) };
        let verifier = |path: &PathBuf| {
            let builder = WebPkiClientVerifier::builder_with_provider(
                Arc::new(roots(path)?),
                Arc::new(ring::default_provider()),
            );
            builder
                .build()
                .map_err(|error| TlsError::Invalid { path: path.clone(), problem: error.to_string() })
        };
        let protocols: &[&[u8]] = if self.mode == Mode::Http { &[b"h2", b"http/1.1"] } else { &[] };
        let mut config =
            server_config(first, self.options.client_roots.as_ref().map(verifier).transpose()?, protocols)?;
        config.cert_resolver = Arc::new(ByName::read(&presented)?);
        Ok(Some(TlsAcceptor::from(Arc::new(config))))
    }

    fn stamps(&self) -> FileStamps {
        let mut pairs = self.presented().unwrap_or_default();
        pairs.extend(self.options.upstream_certificate.iter().map(files_of));
        let pairs = pairs.iter().flat_map(|files| [&files.certificates, &files.key]);
        let others = self.instances.iter().map(|files| &files.roots).chain(&self.options.client_roots);
        FileStamps::of(pairs.chain(others).chain(&self.options.certificates).map(PathBuf::as_path))
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Relaxed)
    }

    fn is_renewed(&self) -> bool {
        let now = self.stamps();
        *self.seen.lock() != now
    }

    /// TLS for connections of clients, if it is configured.
    pub(crate) fn acceptor(&self) -> Option<TlsAcceptor> {
        self.acceptor.load().as_ref().map(|acceptor| acceptor.0.clone())
    }

    /// TLS for connections to instances, if it is configured.
    pub(crate) fn upstream(&self) -> Option<Arc<UpstreamTls>> {
        self.upstream.load_full()
    }

    pub(crate) fn is_for_instances(&self) -> bool {
        self.instances.is_some()
    }
}

/// Reads the files again when they change. If certificate and key are written one after the other, they do not match
/// for a moment, and the next check reads them.
pub(crate) async fn follow_files(tls: Arc<Tls>, mut stage: watch::Receiver<Stage>) {
    if tls.seen.lock().is_empty() {
        return;
    }
    let mut told = String::new();
    loop {
        tokio::select! {
            () = tokio::time::sleep(CHECK_AGAIN) => {}
            () = reached(&mut stage, Stage::Stopped) => return,
        }
        let tls = Arc::clone(&tls);
        let read = move || tls.is_renewed().then(|| tls.read());
        match tokio::task::spawn_blocking(read).await {
            Ok(Some(Ok(()))) => {
                told.clear();
                tracing::info!("using the new TLS files");
            }
            Ok(Some(Err(error))) if told != error.to_string() => {
                told = error.to_string();
                tracing::warn!(%error, "the new TLS files cannot be used; keeping the previous ones");
            }
            Ok(_) => {}
            Err(error) => return tracing::error!(%error, "no longer checking the TLS files for changes"),
        }
    }
}

fn files_of(settings: &TlsSettings) -> CertificateFiles {
    CertificateFiles { certificates: settings.certificates.clone(), key: settings.key.clone() }
}

/// TLS for connections to instances.
#[derive(Clone)]
pub(crate) struct UpstreamTls {
    config: Arc<ClientConfig>,
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
    name: Option<ServerName<'static>>,
}

impl std::fmt::Debug for UpstreamTls {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("UpstreamTls").field("name", &self.name).finish_non_exhaustive()
    }
}

impl UpstreamTls {
    pub(crate) fn new(
        settings: &UpstreamTlsSettings,
        own: Option<&CertificateFiles>,
    ) -> Result<Self, TlsError> {
        let config = client_config(roots(&settings.roots)?, own, &[])?;
        let speaking = |protocol: &[u8]| {
            let mut config = config.clone();
            config.alpn_protocols = vec![protocol.to_vec()];
            Arc::new(config)
        };
        let name = settings.name.as_ref().map(|name| {
            ServerName::try_from(name.to_string()).map_err(|_| TlsError::Name { name: Arc::clone(name) })
        });
        let (http1, http2) = (speaking(b"http/1.1"), speaking(b"h2"));
        Ok(UpstreamTls { config: Arc::new(config), http1, http2, name: name.transpose()? })
    }

    /// `protocol` is the protocol above TLS to agree on; empty for none. `own_name` is that of the instance.
    pub(crate) async fn connect(
        &self,
        own_name: &ServerName<'static>,
        tcp: TcpStream,
        protocol: &[u8],
    ) -> io::Result<TlsStream<TcpStream>> {
        let config = match protocol {
            b"h2" => &self.http2,
            b"http/1.1" => &self.http1,
            _ => &self.config,
        };
        let name = self.name.clone().unwrap_or_else(|| own_name.clone());
        let stream = TlsConnector::from(Arc::clone(config)).connect(name, tcp).await?;
        Ok(TlsStream::Client(stream))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_until_they_can_be_used() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        let folder = tempfile::tempdir().expect("a folder");
        let roots = folder.path().join("roots.pem");
        std::fs::write(&roots, made.cert.pem()).expect("written");
        let upstream_tls = Some(UpstreamTlsSettings { roots: roots.clone(), name: None });
        let tls = Tls::new(&Settings { upstream_tls, ..Settings::default() }, &Options::default())
            .expect("good files");
        assert!(!tls.is_renewed());
        std::fs::write(&roots, "nothing").expect("written");
        tls.read().expect_err("there is no certificate");
        assert!(tls.is_renewed(), "the next check tries again");
    }
}
