//! The side that accepts connections. Handshakes run beside each other, so a caller that is slow or sends nonsense
//! delays nobody. Each has a deadline, and their number is limited.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::configuration::{CertificateFiles, server_config};
use super::connecting::server_name;
use super::connection_error::explain;
use super::encrypted_stream::EncryptedStream;
use super::file_error::TlsError;
use super::files::roots;
use super::members::MemberVerifier;
use super::own_certificate::{check_as_caller, renewal_check};
use super::plain_text::{Begun, linger};
use super::refusal_log::RefusalLog;
use super::renewal::{CHECK_AGAIN, Renewed};
use crate::transport::{Accepted, Listener, Stream};

/// How long a handshake may take, from the first byte of the connection on.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// Handshakes at the same time. A further one ends the oldest, because somebody who opens connections and sends
/// nothing must not keep others out.
const MAX_HANDSHAKES: usize = 512;

/// Settings for accepting TLS connections.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct AcceptSettings {
    /// The server certificate.
    pub certificate: CertificateFiles,
    /// The PEM file with the CA certificates for verifying callers. If it is `None`, callers present no
    /// certificate.
    pub authorities: Option<PathBuf>,
    /// Accept only callers whose certificate contains this name. If it is `None`, callers without a
    /// certificate are accepted too.
    pub callers: Option<String>,
    /// Whether the port serves HTTP/1.1 as well as HTTP/2.
    pub http1: bool,
    /// Also accept connections in plain text.
    pub plain_text: bool,
}

/// What is made from the files.
struct Trust {
    config: Arc<ServerConfig>,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

/// Makes accepted connections secure.
#[derive(Clone)]
pub(super) struct Acceptor {
    config: Arc<Renewed<Trust>>,
    plain_text: bool,
    pub(super) refusals: Arc<RefusalLog>,
}

impl Acceptor {
    pub(super) fn new(settings: &AcceptSettings) -> Result<Self, TlsError> {
        let AcceptSettings { certificate, authorities, callers, http1, plain_text } = settings.clone();
        let own = [certificate.certificates.clone(), certificate.key.clone()];
        let files = own.into_iter().chain(authorities.clone()).collect();
        let config = Renewed::new(files, move || {
            let verifier = match &authorities {
                Some(authorities) => Some(verifier(authorities, callers.as_deref())?),
                None => None,
            };
            let protocols: &[&[u8]] = if http1 { &[b"h2", b"http/1.1"] } else { &[b"h2"] };
            let mut config = server_config(&certificate, verifier.clone(), protocols)?;
            // Only a warning: an authority that is removed from the file must lose its trust in any case.
            if let (Some(members), Some(_)) = (&verifier, &callers)
                && let Err(error) = check_as_caller(&certificate, &**members)
            {
                tracing::warn!(%error, "other replicas with the same settings refuse this one");
            }
            // A resumed session would skip the check of a certificate that has expired since.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Ok(Trust { config: Arc::new(config), verifier })
        })?;
        let config =
            config.only_if(renewal_check(Some(settings.certificate.clone()), settings.authorities.clone()));
        Ok(Self { config: Arc::new(config), plain_text, refusals: Arc::default() })
    }

    pub(super) fn listen(&self, listener: Box<dyn Listener>) -> TlsListener {
        let mut following = JoinSet::new();
        following.spawn(Arc::clone(&self.config).follow());
        TlsListener {
            listener,
            acceptor: self.clone(),
            handshakes: JoinSet::new(),
            begun: VecDeque::new(),
            _following: following,
        }
    }

    async fn secure(self, stream: Box<dyn Stream>, remote: SocketAddr) -> Option<Accepted> {
        let begun = Begun::read(stream).await?;
        if !begun.is_tls() {
            if self.plain_text {
                // Whoever moves a cell to TLS wants to know who has not moved yet.
                self.refusals
                    .note(&remote, &"accepted in plain text, until `tls.accept_plain_text` is removed");
                return Some(Accepted { stream: Box::new(begun), remote, certificate: None });
            }
            self.refusals.note(&remote, &"it is in plain text, and this port speaks TLS only");
            begun.refuse_plain_text().await;
            return None;
        }
        let trust = self.config.get();
        match TlsAcceptor::from(Arc::clone(&trust.config)).accept(begun).into_fallible().await {
            Ok(stream) => {
                let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
                let certificate = chain.first().map(|shown| Bytes::copy_from_slice(shown));
                let mut stream = EncryptedStream::new(stream, remote.to_string(), None);
                if !chain.is_empty() {
                    stream.end_with(Box::pin(self.until_distrusted(trust, chain, remote)));
                }
                Some(Accepted { stream: Box::new(stream), remote, certificate })
            }
            Err((error, stream)) => {
                self.refusals.note(&remote, &explain(error, &remote.to_string()));
                linger(stream).await;
                None
            }
        }
    }

    /// Completes when the authority of a caller's certificate was removed from the file.
    async fn until_distrusted(
        self,
        mut trust: Arc<Trust>,
        chain: Vec<CertificateDer<'static>>,
        remote: SocketAddr,
    ) {
        loop {
            sleep(CHECK_AGAIN).await;
            let previous = std::mem::replace(&mut trust, self.config.get());
            if let Some(verifier) = trust.verifier.as_ref().filter(|_| !Arc::ptr_eq(&previous, &trust))
                && let Err(error) = verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now())
            {
                return self.refusals.note(&remote, &explain(io::Error::other(error), &remote.to_string()));
            }
        }
    }
}

pub(super) fn verifier(
    authorities: &Path,
    callers: Option<&str>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let provider = Arc::new(ring::default_provider());
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(authorities)?), provider);
    let builder = if callers.is_some() { builder } else { builder.allow_unauthenticated() };
    let unusable = |error: rustls::server::VerifierBuilderError| rustls::Error::General(error.to_string());
    let verifier = builder.build().map_err(unusable)?;
    let Some(name) = callers else { return Ok(verifier) };
    Ok(Arc::new(MemberVerifier { authorities: verifier, name: server_name(name)? }))
}

/// Accepts the connections of another listener, and returns them after their handshakes.
pub(super) struct TlsListener {
    listener: Box<dyn Listener>,
    acceptor: Acceptor,
    handshakes: JoinSet<Option<Accepted>>,
    /// The handshakes, the oldest first. Some have ended.
    begun: VecDeque<AbortHandle>,
    /// Follows the files of the certificate until the listener is dropped.
    _following: JoinSet<()>,
}

impl TlsListener {
    async fn next(&mut self) -> io::Result<Accepted> {
        loop {
            tokio::select! {
                Some(ended) = self.handshakes.join_next() => {
                    if let Ok(Some(accepted)) = ended {
                        return Ok(accepted);
                    }
                }
                arrived = self.listener.accept() => {
                    let (stream, remote) = arrived?;
                    self.begin(stream, remote);
                }
            }
        }
    }

    fn begin(&mut self, stream: Box<dyn Stream>, remote: SocketAddr) {
        if self.begun.len() >= MAX_HANDSHAKES {
            self.begun.retain(|handshake| !handshake.is_finished());
        }
        if self.begun.len() >= MAX_HANDSHAKES
            && let Some(oldest) = self.begun.pop_front()
        {
            oldest.abort();
        }
        let acceptor = self.acceptor.clone();
        self.begun.push_back(self.handshakes.spawn(async move {
            let refusals = Arc::clone(&acceptor.refusals);
            let secured = timeout(HANDSHAKE_LIMIT, acceptor.secure(stream, remote)).await;
            secured.unwrap_or_else(|_| {
                refusals.note(&remote, &"its TLS handshake did not complete within 10 s");
                None
            })
        }));
    }
}

impl Listener for TlsListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async move { self.next().await.map(|accepted| (accepted.stream, accepted.remote)) })
    }

    fn accept_caller(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(self.next())
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_address()
    }
}
