//! TLS to clients and to instances: rustls with ring, and files that may change while the proxy runs.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwapOption;
pub use bramah_client::tls::TlsError;
use bramah_client::tls::{
    CHECK_AGAIN, CertificateFiles, FileStamps, client_config, roots, system_authorities,
};
use bramah_routes::TargetTls;
use parking_lot::Mutex;
use rustls::crypto::ring;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::certificates::{self, Certificates};
use crate::options::Options;
use crate::settings::{Mode, Settings, TlsSettings, UpstreamTlsSettings};
use crate::stage::{Stage, reached};
use crate::store::Store;

/// The TLS configuration from the latest files. A connection keeps the one that it began with.
#[derive(Debug)]
pub(crate) struct Tls {
    clients: Option<TlsSettings>,
    instances: Option<UpstreamTlsSettings>,
    options: Options,
    mode: Mode,
    /// The files could not be used when they were read last.
    is_failing: AtomicBool,
    pub(crate) certificates: Arc<Certificates>,
    has_store: bool,
    /// The configurations that targets have of their own.
    targets: Mutex<HashMap<Arc<TargetTls>, Weak<UpstreamTls>>>,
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
    pub(crate) fn new(
        settings: &Settings,
        options: &Options,
        store: Option<&Store>,
    ) -> Result<Self, TlsError> {
        let tls = Tls {
            clients: settings.tls.clone(),
            instances: settings.upstream_tls.clone(),
            options: options.clone(),
            mode: settings.mode,
            is_failing: AtomicBool::new(false),
            certificates: store.map(|store| Arc::clone(&store.certificates)).unwrap_or_default(),
            has_store: store.is_some(),
            targets: Mutex::default(),
            acceptor: ArcSwapOption::empty(),
            upstream: ArcSwapOption::empty(),
            seen: Mutex::default(),
        };
        tls.read_for_instances()?;
        let unusable = tls.read_for_clients()?.into_iter().next();
        // One bad file in the folder must not stop the other sites. The next check reports it.
        let first = tls.certificates.first_file();
        let named = settings.tls.as_ref().map(|it| it.certificates.clone());
        if let Some(error) = unusable.filter(|_| first.is_none() || named.is_some() && first != named) {
            return Err(error);
        }
        if let Err(error) = tls.read() {
            tracing::warn!(%error, "a file in the folder of certificates cannot be used; serving the others");
        }
        Ok(tls)
    }

    /// Reads all files again. What an invalid one configures stays as it is.
    pub(crate) fn read(&self) -> Result<(), TlsError> {
        // One reader at a time. The stamps are taken first, so that a change during the read is noticed later.
        let mut seen = self.seen.lock();
        let stamps = self.stamps();
        // After an error the next check reads the files again: the cause may be outside them.
        *seen = FileStamps::default();
        let clients =
            self.read_for_clients().and_then(|unusable| unusable.into_iter().next().map_or(Ok(()), Err));
        let read = clients.and(self.read_for_instances());
        self.is_failing.store(read.is_err(), Relaxed);
        read?;
        *seen = stamps;
        Ok(())
    }

    /// The certificates for clients. The first one is the default.
    fn presented(&self) -> Result<Vec<CertificateFiles>, TlsError> {
        let in_folder = self.options.certificates.as_deref().map(certificates::in_folder).transpose()?;
        Ok(self.clients.iter().map(files_of).chain(in_folder.unwrap_or_default()).collect())
    }

    fn read_for_instances(&self) -> Result<(), TlsError> {
        let Some(settings) = &self.instances else { return Ok(()) };
        let own = self.options.upstream_certificate.as_ref().map(files_of);
        self.upstream.store(Some(Arc::new(UpstreamTls::new(
            roots(&settings.roots)?,
            settings.name.as_deref(),
            own.as_ref(),
        )?)));
        Ok(())
    }

    /// Returns the errors of single certificates.
    fn read_for_clients(&self) -> Result<Vec<TlsError>, TlsError> {
        let presented = self.presented()?;
        if presented.is_empty() && !self.has_store {
            return Ok(Vec::new());
        }
        let verifier = |path: &PathBuf| {
            let builder = WebPkiClientVerifier::builder_with_provider(
                Arc::new(roots(path)?),
                Arc::new(ring::default_provider()),
            );
            builder
                .build()
                .map_err(|error| TlsError::Invalid { path: path.clone(), problem: error.to_string() })
        };
        let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?;
        let builder = match self.options.client_roots.as_ref().map(verifier).transpose()? {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let unusable = self.certificates.read_files(&presented);
        let mut config = builder.with_cert_resolver(Arc::clone(&self.certificates) as _);
        // Clients keep their sessions, so any number of them can resume.
        config.ticketer = ring::Ticketer::new()?;
        if self.mode == Mode::Http {
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        }
        self.acceptor.store(Some(Arc::new(ShownAcceptor(TlsAcceptor::from(Arc::new(config))))));
        Ok(unusable)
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

    /// How the instances of a target are reached. Blocks.
    pub(crate) fn for_target(&self, wanted: Option<&Arc<TargetTls>>) -> Security {
        let wanted = match wanted {
            Some(wanted) if !wanted.is_on => return Security::Plain,
            Some(wanted)
                if self.instances.is_none() || wanted.name.is_some() || !wanted.authorities.is_empty() =>
            {
                wanted
            }
            _ => return if self.instances.is_some() { Security::OfProxy } else { Security::Plain },
        };
        let mut targets = self.targets.lock();
        targets.retain(|_, tls| tls.strong_count() > 0);
        let known = targets.get(wanted).and_then(Weak::upgrade);
        match known.map_or_else(|| self.configure(wanted).map(Arc::new), Ok) {
            Ok(tls) => {
                targets.insert(Arc::clone(wanted), Arc::downgrade(&tls));
                Security::Own(tls)
            }
            Err(error) => Security::Broken(error.to_string().into()),
        }
    }

    fn configure(&self, wanted: &TargetTls) -> Result<UpstreamTls, TlsError> {
        let mut authorities = match &self.instances {
            _ if !wanted.authorities.is_empty() => RootCertStore::empty(),
            Some(own) => roots(&own.roots)?,
            None => system_authorities()?,
        };
        wanted.authorities.iter().try_for_each(|der| authorities.add(CertificateDer::from_slice(der)))?;
        UpstreamTls::new(authorities, wanted.name.as_deref(), None)
    }

    /// The configuration for a new connection to an instance.
    pub(crate) fn upstream(&self, security: &Security) -> io::Result<Option<Arc<UpstreamTls>>> {
        match security {
            Security::Plain => Ok(None),
            Security::OfProxy => Ok(self.upstream.load_full()),
            Security::Own(tls) => Ok(Some(Arc::clone(tls))),
            Security::Broken(why) => Err(io::Error::other(&**why)),
        }
    }
}

/// Which TLS the instances of a target get.
#[derive(Clone, Debug, Default)]
pub(crate) enum Security {
    #[default]
    Plain,
    OfProxy,
    Own(Arc<UpstreamTls>),
    /// The target's own cannot be set up, for this reason.
    Broken(Arc<str>),
}

/// Warns once of each certificate that should have been renewed by now.
pub(crate) async fn watch_expiry(tls: Arc<Tls>, mut stage: watch::Receiver<Stage>) {
    let mut told = BTreeSet::new();
    while tls.acceptor().is_some() {
        let expiring = tls.certificates.figures().into_iter().filter(|it| it.expiring);
        let now = BTreeSet::from_iter(
            expiring.map(|it| (it.name, it.expires, it.expires <= crate::time::clock::time_of_day())),
        );
        for (name, expires, has_expired) in now.difference(&told) {
            let at = humantime::format_rfc3339_seconds(
                std::time::UNIX_EPOCH + std::time::Duration::from_secs(*expires),
            );
            tracing::warn!(name, %at, "a certificate {}; renew it", if *has_expired { "has expired" } else { "expires soon" });
        }
        told = now;
        tokio::select! {
            () = tokio::time::sleep(CHECK_AGAIN * 10) => {}
            () = reached(&mut stage, Stage::Stopped) => return,
        }
    }
}

/// Reads the files again when they change. If certificate and key are written one after the other, they do not match
/// for a moment, and the next check reads them.
pub(crate) async fn follow_files(tls: Arc<Tls>, mut stage: watch::Receiver<Stage>) {
    if tls.stamps().is_empty() {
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
                tracing::warn!(%error, "a new TLS file cannot be used; keeping the previous one");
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
    fn new(
        authorities: RootCertStore,
        name: Option<&str>,
        own: Option<&CertificateFiles>,
    ) -> Result<Self, TlsError> {
        let config = client_config(authorities, own, &[])?;
        let speaking = |protocol: &[u8]| {
            let mut config = config.clone();
            config.alpn_protocols = vec![protocol.to_vec()];
            Arc::new(config)
        };
        let name = name.map(|name| {
            ServerName::try_from(name.to_owned()).map_err(|_| TlsError::Name { name: name.into() })
        });
        let http1 = speaking(b"http/1.1");
        let http2 = speaking(b"h2");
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
        let tls = Tls::new(&Settings { upstream_tls, ..Settings::default() }, &Options::default(), None)
            .expect("good files");
        assert!(!tls.is_renewed());
        std::fs::write(&roots, "nothing").expect("written");
        tls.read().expect_err("there is no certificate");
        assert!(tls.is_renewed(), "the next check tries again");
    }
}
