//! Chooses the certificate for the name that a client asks for (SNI).

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bramah_client::tls::{CertificateFiles, TlsError, certificates, server_config};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;
use x509_parser::objects::{oid_registry, oid2abbrev};

/// The names of a certificate and its key in a subfolder, as certbot and Kubernetes write them.
const IN_SUBFOLDERS: [(&str, &str); 2] = [("fullchain.pem", "privkey.pem"), ("tls.crt", "tls.key")];

/// The certificates in a folder, sorted by name: `NAME.pem` or `NAME.crt`, with the key in the same file or in `NAME.key`.
pub(crate) fn in_folder(folder: &Path) -> Result<Vec<CertificateFiles>, TlsError> {
    let listed: io::Result<Vec<PathBuf>> =
        std::fs::read_dir(folder).and_then(|all| all.map(|it| Ok(it?.path())).collect());
    let mut paths = listed.map_err(|error| TlsError::File {
        what: "certificates",
        path: folder.to_owned(),
        error: rustls_pki_types::pem::Error::Io(error),
    })?;
    paths.retain(|path| path.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b".")));
    paths.sort();
    let in_subfolder = |folder: &Path| {
        let pair = |(chain, key): (&str, &str)| CertificateFiles {
            certificates: folder.join(chain),
            key: folder.join(key),
        };
        IN_SUBFOLDERS.map(pair).into_iter().find(|files| files.key.exists())
    };
    let files_of = |path: PathBuf| match path.extension().and_then(|extension| extension.to_str()) {
        _ if path.is_dir() => in_subfolder(&path),
        Some("pem" | "crt") => {
            let key =
                Some(path.with_extension("key")).filter(|key| key.exists()).unwrap_or_else(|| path.clone());
            Some(CertificateFiles { certificates: path, key })
        }
        _ => None,
    };
    // The folder may itself be one of those.
    let found = in_subfolder(folder)
        .map_or_else(|| paths.into_iter().filter_map(files_of).collect(), |files| vec![files]);
    if found.is_empty() { Err(TlsError::NoCertificate { path: folder.to_owned() }) } else { Ok(found) }
}

/// A certificate with its key.
#[derive(Clone, Debug)]
struct Presented {
    resolver: Arc<dyn ResolvesServerCert>,
    expires: i64,
    /// A wildcard is listed without its star.
    names: Vec<String>,
}

impl Presented {
    fn read(files: &CertificateFiles) -> Result<Self, TlsError> {
        let resolver = server_config(files, None, &[])?.cert_resolver;
        let chain = certificates(&files.certificates, "certificates")?;
        let (expires, names) = names_in(&chain[0]).unwrap_or_default();
        Ok(Presented { resolver, expires, names })
    }
}

/// Certificates by their DNS names.
#[derive(Debug, Default)]
pub(crate) struct ByName {
    /// The first is for a client that asks for no name, or for an unknown one.
    all: Vec<(PathBuf, Presented)>,
    /// The index of the certificate with the name that expires last.
    names: HashMap<String, usize>,
}

impl ByName {
    /// Reads these files, and also returns the first error. A file that cannot be used keeps the certificate that it has here, so
    /// that it holds up the renewal of no other.
    pub(crate) fn renewed(&self, files: &[CertificateFiles]) -> (Self, Option<TlsError>) {
        let (mut next, mut failure) = (ByName::default(), None);
        for files in files {
            let before =
                || self.all.iter().find(|(path, _)| *path == files.certificates).map(|(_, it)| it.clone());
            let read = Presented::read(files).map_err(|error| _ = failure.get_or_insert(error));
            let Some(presented) = read.ok().or_else(before) else { continue };
            for name in &presented.names {
                let other = next.names.get(name).and_then(|index| next.all.get(*index));
                if other.is_none_or(|(_, other)| other.expires < presented.expires) {
                    next.names.insert(name.clone(), next.all.len());
                }
            }
            next.all.push((files.certificates.clone(), presented));
        }
        (next, failure)
    }
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default().trim_end_matches('.');
        let found = self.names.get(name).or_else(|| self.names.get(&name[name.find('.')?..]));
        self.all.get(found.copied().unwrap_or(0))?.1.resolver.resolve(hello)
    }
}

/// When a certificate expires, and its DNS names.
fn names_in(der: &[u8]) -> Option<(i64, Vec<String>)> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let names =
        certificate.subject_alternative_name().ok()??.value.general_names.iter().filter_map(
            |name| match name {
                GeneralName::DNSName(name) => Some(name.trim_start_matches('*').to_ascii_lowercase()),
                _ => None,
            },
        );
    Some((certificate.validity().not_after.timestamp(), names.collect()))
}

/// The subject of a client's certificate, for a header. Values are escaped, so that none can imitate another attribute.
pub(crate) fn subject_of(der: &[u8]) -> Option<http::HeaderValue> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let attributes = certificate.subject().iter_attributes().map(|attribute| {
        let kind = attribute.attr_type();
        let name = oid2abbrev(kind, oid_registry()).map_or_else(|_| kind.to_id_string(), str::to_owned);
        let value = String::from_utf8_lossy(attribute.as_slice()).replace('\\', "\\\\").replace(',', "\\,");
        format!("{name}={value}")
    });
    http::HeaderValue::from_bytes(attributes.collect::<Vec<_>>().join(", ").as_bytes()).ok()
}
