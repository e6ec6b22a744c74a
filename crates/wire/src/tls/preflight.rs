//! Predicts whether others will accept the certificate of a replica.

use std::path::Path;

use rustls::Error;
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;

use super::accepting::verifier;
use super::configuration::CertificateFiles;
use super::connecting::{host, server_name};
use super::file_error::TlsError;
use super::files::certificates;
use super::own_certificate::{check_as_caller, invalid};

impl CertificateFiles {
    /// Checks that replicas which trust `authorities` accept this certificate as that of a member called `name`.
    ///
    /// # Errors
    /// Why they would refuse it, or that a file cannot be read.
    pub fn check_as_member(&self, authorities: &Path, name: &str) -> Result<(), TlsError> {
        check_as_caller(self, &*verifier(authorities, Some(name))?)
    }

    /// Checks that this certificate names the host of a `host:port` address.
    ///
    /// # Errors
    /// Which names it has instead, or that the file cannot be read.
    pub fn check_for_address(&self, address: &str) -> Result<(), TlsError> {
        let chain = certificates(&self.certificates, "certificates")?;
        match verify_server_name(&ParsedCertificate::try_from(&chain[0])?, &server_name(host(address))?) {
            Err(Error::InvalidCertificate(problem)) => Err(invalid(self, &problem)),
            other => Ok(other?),
        }
    }
}
