//! Reads certificates and keys from PEM files.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::file_error::TlsError;

/// The list of all public authorities takes about 250 KiB.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Where Linux and macOS keep the public authorities. The variable, which OpenSSL knows too, goes first.
const SYSTEM_ROOTS: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
const SYSTEM_ROOTS_VARIABLE: &str = "SSL_CERT_FILE";

/// Reads a file as any editor saves it. After a byte order mark, the parser would miss the first certificate, which is the
/// one that matters in a chain.
fn read(path: &Path) -> Result<Vec<u8>, pem::Error> {
    let mut text = Vec::new();
    let file = File::open(path).map_err(pem::Error::Io)?;
    file.take(MAX_FILE_BYTES + 1).read_to_end(&mut text).map_err(pem::Error::Io)?;
    if text.len() as u64 > MAX_FILE_BYTES {
        return Err(pem::Error::Io(io::Error::other("it is larger than 4 MiB")));
    }
    if matches!(text[..], [0x30, 0x81..=0x83, ..]) {
        let why = "it is in DER or PKCS #12; convert it with `openssl x509 -inform der`, `openssl pkey -inform der` or \
                   `openssl pkcs12 -nodes`";
        return Err(pem::Error::Io(io::Error::other(why)));
    }
    // PEM has only ASCII characters, so this also decodes UTF-16.
    text.retain(|byte| (1..0x80).contains(byte));
    let text = String::from_utf8_lossy(&text).replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.lines().map(str::trim).collect::<Vec<_>>().join("\n").into_bytes())
}

/// Reads all certificates in a file. `what` describes the file in error messages.
///
/// # Errors
/// If the file cannot be read, or contains none.
pub fn certificates(path: &Path, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read(path).map_err(|error| wrong(what, path, &[], error))?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let all = all.map_err(|error| wrong(what, path, &text, error))?;
    match all.is_empty() {
        true if is_token(&text) => Err(TlsError::Token { path: path.to_owned() }),
        true => Err(TlsError::NoCertificate { path: path.to_owned() }),
        false => Ok(all),
    }
}

/// Why a file with this text cannot be used. The parser takes an encrypted key for a damaged one, or for none.
fn wrong(what: &'static str, path: &Path, text: &[u8], error: pem::Error) -> TlsError {
    const ENCRYPTED: [&[u8]; 2] = [b"-----BEGIN ENCRYPTED PRIVATE KEY-----", b"Proc-Type: 4,ENCRYPTED"];
    let contains = |mark: &&[u8]| text.windows(mark.len()).any(|part| part == *mark);
    let path = path.to_owned();
    match error {
        _ if ENCRYPTED.iter().any(contains) => TlsError::EncryptedKey { path },
        pem::Error::NoItemsFound => TlsError::NoKey { path },
        error => TlsError::File { what, path, error },
    }
}

/// Whether this looks like one of the cell's tokens: one word of base64url, which begins with the version 1.
fn is_token(text: &[u8]) -> bool {
    let token = text.trim_ascii();
    let is_base64url = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    token.starts_with(b"AQ") && token.iter().all(is_base64url)
}

/// The private key in a file.
///
/// # Errors
/// If the file cannot be read, or contains none.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let what = "a private key";
    let text = read(path).map_err(|error| wrong(what, path, &[], error))?;
    PrivateKeyDer::from_pem_slice(&text).map_err(|error| wrong(what, path, &text, error))
}

/// Reads the CA certificates in a file.
///
/// # Errors
/// If the file cannot be read, or contains none.
pub fn roots(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for root in certificates(path, "root certificates")? {
        roots.add(root)?;
    }
    Ok(roots)
}

/// The file with the authorities that this system trusts.
pub(super) fn system_roots() -> Option<PathBuf> {
    let given = std::env::var_os(SYSTEM_ROOTS_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    given.or_else(|| SYSTEM_ROOTS.iter().map(PathBuf::from).find(|path| path.is_file()))
}

/// The authorities that this system trusts. It may list some that rustls does not understand.
pub(super) fn read_system_roots(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(certificates(path, "root certificates")?);
    if added == 0 { Err(TlsError::NoSystemRoots) } else { Ok(roots) }
}

/// Reads the authorities that this system trusts, or those in the file that `SSL_CERT_FILE` names.
///
/// # Errors
/// If there are none.
pub fn system_authorities() -> Result<RootCertStore, TlsError> {
    read_system_roots(&system_roots().ok_or(TlsError::NoSystemRoots)?)
}
