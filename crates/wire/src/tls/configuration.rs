//! The configurations of rustls.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::ring;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::connection_error::{NEW_KEY, certificate_problem};
use super::file_error::TlsError;
use super::files::{certificates, private_key};

/// A certificate and its private key, in PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct CertificateFiles {
    /// The certificate, followed by its intermediate certificates.
    pub certificates: PathBuf,
    /// The private key of the certificate. It may be in the same file.
    pub key: PathBuf,
}

impl CertificateFiles {
    fn unusable(&self, error: rustls::Error) -> TlsError {
        let invalid = |problem: String| TlsError::Invalid { path: self.certificates.clone(), problem };
        match error {
            rustls::Error::InconsistentKeys(_) if self.key_fits_a_later_certificate() => invalid(
                "is not the first one in its file: put it first, and the certificates of its authorities after it".into(),
            ),
            rustls::Error::InconsistentKeys(_) => {
                TlsError::OtherKey { certificates: self.certificates.clone(), key: self.key.clone() }
            }
            rustls::Error::InvalidCertificate(problem) => invalid(certificate_problem(&problem)),
            rustls::Error::General(text) if text.contains("private key") => {
                invalid(format!("has an unsupported key, such as P-521 or RSA with fewer than 2,048 bits: {NEW_KEY}"))
            }
            error => TlsError::Unusable(error),
        }
    }

    fn key_fits_a_later_certificate(&self) -> bool {
        let fits = |certificate| {
            let key = private_key(&self.key);
            key.is_ok_and(|key| {
                CertifiedKey::from_der(vec![certificate], key, &ring::default_provider()).is_ok()
            })
        };
        certificates(&self.certificates, "certificates").unwrap_or_default().into_iter().any(fits)
    }
}

/// Builds a server configuration with this certificate. `callers` verifies client certificates. If it is
/// `None`, clients present none. `protocols` lists the ALPN protocols in order of preference.
///
/// # Errors
/// If the files cannot be used.
pub fn server_config(
    files: &CertificateFiles,
    callers: Option<Arc<dyn ClientCertVerifier>>,
    protocols: &[&[u8]],
) -> Result<ServerConfig, TlsError> {
    let chain = certificates(&files.certificates, "certificates")?;
    let key = private_key(&files.key)?;
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?;
    let builder = match callers {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_single_cert(chain, key).map_err(|error| files.unusable(error))?;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

/// Builds a client configuration for servers whose certificates chain to `roots`. `files` is the client
/// certificate.
///
/// # Errors
/// If the files cannot be used.
pub fn client_config(
    roots: RootCertStore,
    files: Option<&CertificateFiles>,
    protocols: &[&[u8]],
) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let mut config = match files {
        Some(files) => {
            let chain = certificates(&files.certificates, "certificates")?;
            let shown = builder.with_client_auth_cert(chain, private_key(&files.key)?);
            shown.map_err(|error| files.unusable(error))?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}
