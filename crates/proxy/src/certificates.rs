//! Chooses the certificate for the name that a client asks for (SNI).

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use bramah_client::tls::{CertificateFiles, TlsError, certificates, server_config};
use bramah_routes::internal::is_expiring;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;
use x509_parser::objects::{oid_registry, oid2abbrev};

use crate::metrics::CertificateFigures;
use crate::time::clock::time_of_day;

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
        // lego writes the issuer beside each certificate.
        _ if path.to_string_lossy().ends_with(".issuer.crt") => None,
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

/// What a certificate says of itself. Times are seconds since 1970.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) names: Vec<String>,
    pub(crate) not_before: u64,
    pub(crate) not_after: u64,
}

impl Facts {
    pub(crate) fn of(der: &[u8]) -> Option<Facts> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let all = certificate
            .subject_alternative_name()
            .ok()?
            .into_iter()
            .flat_map(|names| &names.value.general_names);
        let names = all.filter_map(|name| {
            if let GeneralName::DNSName(name) = name { Some(name.to_ascii_lowercase()) } else { None }
        });
        let validity = certificate.validity();
        let [not_before, not_after] =
            [validity.not_before, validity.not_after].map(|it| it.timestamp().try_into().unwrap_or(0));
        Some(Facts { names: names.collect(), not_before, not_after })
    }

    fn is_expiring(&self, now: u64) -> bool {
        is_expiring(self.not_before, self.not_after, now)
    }
}

/// A certificate with its key.
#[derive(Debug)]
pub(crate) struct Presented {
    pub(crate) resolver: Arc<dyn ResolvesServerCert>,
    pub(crate) facts: Facts,
    /// The file that it was read from, unless it is from the cell.
    pub(crate) file: Option<PathBuf>,
    /// Whether a proxy has ordered it.
    pub(crate) is_ordered: bool,
    pub(crate) issuer: Issuer,
}

/// Where a certificate is from. A proxy prefers the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Issuer {
    /// An authority that came later than another for this host, as in a trial.
    Further,
    First,
    /// The proxy's own authority, or its operator.
    Own,
}

impl Presented {
    pub(crate) fn read(files: &CertificateFiles) -> Result<Self, TlsError> {
        let resolver = server_config(files, None, &[])?.cert_resolver;
        let facts = Facts::of(&certificates(&files.certificates, "certificates")?[0]).unwrap_or_default();
        Ok(Presented {
            resolver,
            facts,
            file: Some(files.certificates.clone()),
            is_ordered: false,
            issuer: Issuer::Own,
        })
    }
}

/// Certificates by their DNS names.
#[derive(Debug, Default)]
pub(crate) struct ByName {
    all: Vec<Arc<Presented>>,
    /// A wildcard is listed without its star.
    names: HashMap<String, Vec<Arc<Presented>>>,
}

impl FromIterator<Arc<Presented>> for ByName {
    fn from_iter<T: IntoIterator<Item = Arc<Presented>>>(all: T) -> Self {
        let mut index = ByName { all: Vec::from_iter(all), names: HashMap::new() };
        for presented in &index.all {
            for name in &presented.facts.names {
                index
                    .names
                    .entry(name.trim_start_matches('*').to_owned())
                    .or_default()
                    .push(Arc::clone(presented));
            }
        }
        index
    }
}

impl ByName {
    /// Those that fit a name, each with whether it has that very name.
    fn fitting(&self, name: &str) -> impl Iterator<Item = (&Arc<Presented>, bool)> {
        let listed = |name: Option<&str>, is_exact| {
            name.and_then(|name| self.names.get(name)).into_iter().flatten().map(move |it| (it, is_exact))
        };
        listed(Some(name), true).chain(listed(name.find('.').map(|dot| &name[dot..]), false))
    }
}

/// All certificates that a proxy presents.
#[derive(Debug, Default)]
pub(crate) struct Certificates {
    /// The first is for a client that asks for no name, or for an unknown one.
    files: ArcSwap<ByName>,
    pub(crate) stored: ArcSwap<ByName>,
}

impl Certificates {
    /// Reads these files, and returns the errors. A file that cannot be used keeps the certificate that it had, so that it holds up
    /// the renewal of no other.
    pub(crate) fn read_files(&self, files: &[CertificateFiles]) -> Vec<TlsError> {
        let before = self.files.load_full();
        let mut errors = Vec::new();
        let read = |files: &CertificateFiles| {
            let kept = || before.all.iter().find(|it| it.file.as_ref() == Some(&files.certificates)).cloned();
            Presented::read(files).map(Arc::new).map_err(|error| errors.push(error)).ok().or_else(kept)
        };
        self.files.store(Arc::new(files.iter().filter_map(read).collect()));
        errors
    }

    /// The file of the default certificate.
    pub(crate) fn first_file(&self) -> Option<PathBuf> {
        self.files.load().all.first()?.file.clone()
    }

    /// The certificate for a name: a valid one if possible, then by its issuer, then one with that very name, then
    /// the one that expires last.
    pub(crate) fn choose(&self, name: &str, now: u64) -> Option<Arc<Presented>> {
        let files = self.files.load();
        let stored = self.stored.load();
        let fitting = files.fitting(name).chain(stored.fitting(name));
        let best = fitting.max_by_key(|(it, is_exact)| {
            (it.facts.not_after > now, it.issuer, *is_exact, it.facts.not_after)
        });
        best.map(|(presented, _)| Arc::clone(presented))
    }

    /// Whether somebody has given the proxy a certificate for a name, which still has time.
    pub(crate) fn is_given(&self, name: &str, now: u64) -> bool {
        let files = self.files.load();
        let stored = self.stored.load();
        files
            .fitting(name)
            .chain(stored.fitting(name))
            .any(|(it, _)| !it.is_ordered && !it.facts.is_expiring(now))
    }

    /// When the certificate in use for each name expires. One without a name has that of its file.
    pub(crate) fn figures(&self) -> Vec<CertificateFigures> {
        let files = self.files.load();
        let stored = self.stored.load();
        let now = time_of_day();
        let names = files.all.iter().chain(&stored.all).flat_map(|it| &it.facts.names);
        let mut used: BTreeMap<_, _> =
            names.filter_map(|name| Some((name.clone(), self.choose(name, now)?))).collect();
        let unnamed = files.all.first().filter(|it| it.facts.names.is_empty());
        used.extend(unnamed.and_then(|it| Some((it.file.as_ref()?.display().to_string(), Arc::clone(it)))));
        let figures = |(name, it): (_, Arc<Presented>)| CertificateFigures {
            name,
            expires: it.facts.not_after,
            expiring: it.facts.is_expiring(now),
        };
        used.into_iter().map(figures).collect()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let chosen =
            self.choose(hello.server_name().unwrap_or_default().trim_end_matches('.'), time_of_day());
        // A client that names no host, such as a health check, does not care which one it gets.
        let any = || self.stored.load().all.iter().max_by_key(|it| (it.issuer, it.facts.not_after)).cloned();
        let default =
            || self.files.load().all.first().cloned().or_else(|| hello.server_name().is_none().then(any)?);
        chosen.or_else(default)?.resolver.resolve(hello)
    }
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
