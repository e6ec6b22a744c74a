//! What can be wrong with certificates, keys and their files.

use std::path::PathBuf;
use std::sync::Arc;

use rustls_pki_types::pem;

/// Why TLS cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file is missing or is not PEM.
    #[error("cannot read {what} from {}: {error}; give a PEM file", path.display())]
    File {
        /// What the file should contain.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        error: pem::Error,
    },
    /// A file contains no certificate.
    #[error("there is no certificate in {}; give a PEM file with at least one", path.display())]
    NoCertificate {
        /// The file.
        path: PathBuf,
    },
    /// The certificate or the key is of an unknown kind, or damaged.
    #[error("cannot set up TLS: {0}; check that the key belongs to the certificate")]
    Unusable(#[from] rustls::Error),
    /// The name expected in the instances' certificates is invalid.
    #[error("{name:?} cannot be a name in a certificate")]
    Name {
        /// The name.
        name: Arc<str>,
    },
    /// A file contains no private key.
    #[error("cannot read a private key from {}: it contains none; give the certificate's key file", path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// A key is protected by a password.
    #[error("the private key in {} is encrypted: decrypt it with `openssl pkey`, and let nobody else read the new file", path.display())]
    EncryptedKey {
        /// The file.
        path: PathBuf,
    },
    /// A file contains a token instead of a certificate.
    #[error("{} contains a token, not a certificate: give it as the token file", path.display())]
    Token {
        /// The file.
        path: PathBuf,
    },
    /// The key belongs to another certificate.
    #[error(
        "the key in {} does not belong to the certificate in {}: give the key that was created with it",
        key.display(),
        certificates.display()
    )]
    OtherKey {
        /// The file with the certificate.
        certificates: PathBuf,
        /// The file with the key.
        key: PathBuf,
    },
    /// No CA certificates were given, and the system has none.
    #[error(
        "this system has no list of certificate authorities: give the file of the one that signed the certificates"
    )]
    NoSystemRoots,
    /// The other side would reject the certificate.
    #[error("the certificate in {} {problem}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
}
