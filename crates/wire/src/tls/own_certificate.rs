//! Finds mistakes in the certificate of this side before the other side refuses it.

use std::path::PathBuf;

use parking_lot::Mutex;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::ParsedCertificate;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error, RootCertStore};
use rustls_pki_types::UnixTime;

use super::configuration::CertificateFiles;
use super::connection_error::certificate_problem;
use super::file_error::TlsError;
use super::files::certificates;

/// A check of changed files, which refuses a certificate with wrong dates. It accepts one if the authorities have changed
/// too, because an authority that was removed must lose its trust in any case.
pub(super) fn renewal_check(
    certificate: Option<CertificateFiles>,
    authorities: Option<PathBuf>,
) -> impl Fn() -> Result<(), TlsError> {
    let read = move || std::fs::read(authorities.as_ref()?).ok();
    let trusted = Mutex::new(read());
    move || {
        let now = read();
        let is_same = std::mem::replace(&mut *trusted.lock(), now.clone()) == now;
        certificate.iter().filter(|_| is_same).try_for_each(check_dates)
    }
}

/// Fails if the certificate has expired or is not valid yet.
fn check_dates(files: &CertificateFiles) -> Result<(), TlsError> {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    let chain = certificates(&files.certificates, "certificates")?;
    let own = ParsedCertificate::try_from(&chain[0])?;
    let no_roots = RootCertStore::empty();
    // Its authority may be unknown here. rustls checks the dates before it looks for one.
    match verify_server_cert_signed_by_trust_anchor(&own, &no_roots, &[], UnixTime::now(), &[]) {
        Err(Error::InvalidCertificate(
            problem @ (Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }),
        )) => Err(invalid(files, &problem)),
        _ => Ok(()),
    }
}

/// Fails if the verifier would refuse a caller with this certificate.
pub(super) fn check_as_caller(
    files: &CertificateFiles,
    verifier: &dyn ClientCertVerifier,
) -> Result<(), TlsError> {
    let chain = certificates(&files.certificates, "certificates")?;
    match verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()) {
        Ok(_) => Ok(()),
        Err(Error::InvalidCertificate(problem)) => Err(invalid(files, &problem)),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn invalid(files: &CertificateFiles, problem: &CertificateError) -> TlsError {
    // The log repeats an error whenever its text changes, so the text must not count seconds.
    let is_expired = matches!(problem, CertificateError::ExpiredContext { .. });
    let problem = certificate_problem(if is_expired { &CertificateError::Expired } else { problem });
    TlsError::Invalid { path: files.certificates.clone(), problem }
}
