//! A certificate authority for a cell whose operators have none.

use std::path::Path;
use std::time::{Duration, SystemTime};

use bramah_machine::Principal;
use bramah_wire::tls::member_name;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use thiserror::Error;
use x509_parser::pem::Pem;

/// How much earlier than now certificates begin, because the clocks of the machines may differ.
const CLOCK_MARGIN: Duration = Duration::from_secs(3_600);

/// A replica's certificate is also for these names, so that commands work on its own machine.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Why a certificate authority cannot be used, or cannot sign a certificate.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AuthorityError {
    /// A file cannot be read.
    #[error("cannot read {path}: {error}")]
    Unreadable {
        /// The file.
        path: String,
        /// The error.
        error: std::io::Error,
    },
    /// The files do not contain a CA certificate and its key.
    #[error("{certificate} and {key} are not a CA certificate and its key: {why}")]
    NoAuthority {
        /// The file with the certificate.
        certificate: String,
        /// The file with the key.
        key: String,
        /// What is wrong.
        why: String,
    },
    /// A name is not valid in a certificate.
    #[error("{0}")]
    Name(String),
    /// The authority has expired.
    #[error(
        "the certificate authority has expired: create a new one, and replace the old one on all replicas \
         and clients"
    )]
    Expired,
    /// The certificate cannot be created.
    #[error("cannot create the certificate: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// A new certificate and its private key, both in PEM.
#[derive(Clone)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SignedCertificate {
    /// The certificate.
    pub certificate: String,
    /// The private key. Anyone who has it can impersonate the certificate's subject.
    pub key: String,
}

impl std::fmt::Debug for SignedCertificate {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("SignedCertificate")
    }
}

/// A certificate authority, which signs replica and user certificates.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    expires: SystemTime,
}

impl Authority {
    /// Creates a certificate authority with a human-readable name.
    ///
    /// # Errors
    /// [`AuthorityError::Certificate`].
    pub fn create(name: &str, valid: Duration) -> Result<(Self, SignedCertificate), AuthorityError> {
        let mut params = params(name, valid);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let signed =
            SignedCertificate { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
        Ok((Self { expires: params.not_after.into(), issuer: Issuer::new(params, key) }, signed))
    }

    /// Reads a certificate authority from its PEM certificate and key files. During a CA rotation, the certificate file
    /// also contains the certificate of the other authority.
    ///
    /// # Errors
    /// If a file cannot be read, or the files are not a CA certificate and its key.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, AuthorityError> {
        let read = |path: &Path| {
            let unreadable = |error| AuthorityError::Unreadable { path: path.display().to_string(), error };
            let text = std::fs::read_to_string(path).map_err(unreadable)?;
            // Some editors write a byte order mark in front.
            Ok::<_, AuthorityError>(text.trim_start_matches('\u{feff}').to_owned())
        };
        let wrong = |why: &str| AuthorityError::NoAuthority {
            certificate: certificate.display().to_string(),
            key: key.display().to_string(),
            why: why.to_owned(),
        };
        let certificate = read(certificate)?;
        let key = read(key)?;
        let key = KeyPair::from_pem(&key).map_err(|_| wrong("the key cannot be decoded"))?;
        let mut why = "the certificate is not in PEM format";
        for pem in Pem::iter_from_buffer(certificate.as_bytes()) {
            let pem = pem.map_err(|_| wrong(why))?;
            why = match pem.parse_x509() {
                Err(_) => "the certificate cannot be decoded",
                Ok(parsed) if !parsed.is_ca() => "the certificate belongs to a replica or a user",
                Ok(parsed) if parsed.public_key().raw != key.subject_public_key_info() => {
                    "the key belongs to another certificate"
                }
                Ok(parsed) => {
                    let expires = parsed.validity().not_after.to_datetime().into();
                    let issuer = Issuer::from_ca_cert_der(&pem.contents.as_slice().into(), key)?;
                    return Ok(Self { issuer, expires });
                }
            };
        }
        Err(wrong(why))
    }

    /// Signs a certificate for a replica of `cell` that is reachable at the host names and IP addresses in `hosts`.
    ///
    /// # Errors
    /// If one of the names is not valid in a certificate.
    pub fn sign_member(
        &self,
        cell: &str,
        hosts: &[String],
        valid: Duration,
    ) -> Result<SignedCertificate, AuthorityError> {
        let member = member_name(cell);
        let loopback = LOOPBACK.iter().map(|name| (*name).to_owned());
        let mut names = vec![member.clone()];
        for name in hosts.iter().cloned().chain(loopback) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        let named = CertificateParams::new(names).map_err(|_| {
            AuthorityError::Name(format!(
                "a certificate cannot contain these names: {}; give host names and IP addresses without ports",
                hosts.join(", ")
            ))
        })?;
        let mut params = params(&member, valid);
        params.subject_alt_names = named.subject_alt_names;
        // Replicas connect to each other, so each is a server and a client.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params)
    }

    /// Signs a client certificate that identifies a user as a principal, the name that ACLs use.
    ///
    /// # Errors
    /// If the name is not a valid principal name.
    pub fn sign_user(&self, principal: &str, valid: Duration) -> Result<SignedCertificate, AuthorityError> {
        Principal::named(principal).map_err(|refusal| AuthorityError::Name(refusal.to_string()))?;
        let mut params = params(principal, valid);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params)
    }

    /// When the authority expires. No certificate that it signs is valid beyond this time.
    pub fn expires(&self) -> SystemTime {
        self.expires
    }

    fn sign(&self, mut params: CertificateParams) -> Result<SignedCertificate, AuthorityError> {
        if self.expires <= SystemTime::now() {
            return Err(AuthorityError::Expired);
        }
        params.not_after = params.not_after.min(self.expires.into());
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        Ok(SignedCertificate { certificate, key: key.serialize_pem() })
    }
}

fn params(common_name: &str, valid: Duration) -> CertificateParams {
    let now = SystemTime::now();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = (now - CLOCK_MARGIN).into();
    params.not_after = (now + valid).into();
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    params
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::certificates::CertificateInfo;

    const DAY: Duration = Duration::from_secs(86_400);

    fn info(signed: &SignedCertificate) -> CertificateInfo {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("a.pem");
        std::fs::write(&file, &signed.certificate).expect("written");
        CertificateInfo::read(&file).expect("a certificate")
    }

    #[test]
    fn certificates_contain_what_they_are_for() {
        let (authority, root) = Authority::create("test", DAY).expect("an authority");
        assert!(info(&root).is_authority);
        let hosts = ["10.0.0.1".to_owned(), "a.example".to_owned()];
        let member = info(&authority.sign_member("west", &hosts, DAY).expect("signed"));
        let names = ["member.west.bramah", "10.0.0.1", "a.example", "localhost", "127.0.0.1", "::1"];
        assert_eq!(member.alternative_names, names);
        let user = info(&authority.sign_user("ann", DAY).expect("signed"));
        assert_eq!((user.user(), user.is_authority), (Some("ann"), false));
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_secs();
        assert!((now + 86_000..now + 87_000).contains(&user.expires));
        assert!(matches!(authority.sign_user("*", DAY), Err(AuthorityError::Name(_))));
        let bad = ["ä b".to_owned()];
        assert!(matches!(authority.sign_member("west", &bad, DAY), Err(AuthorityError::Name(_))));
    }

    #[test]
    fn an_authority_is_read_from_its_own_files_only() {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).expect("written");
            path
        };
        let (authority, root) = Authority::create("test", DAY).expect("an authority");
        let (certificate, key) = (write("ca.pem", &root.certificate), write("ca.key", &root.key));
        assert!(Authority::read(&certificate, &key).expect("good files").sign_user("ann", DAY).is_ok());
        let (_, old) = Authority::create("old", DAY).expect("an authority");
        let both = write("both.pem", &format!("\u{feff}{}{}", old.certificate, root.certificate));
        assert!(Authority::read(&both, &key).is_ok(), "it is replaced");
        let user = authority.sign_user("ann", DAY).expect("signed");
        let (user_certificate, user_key) = (write("ann.pem", &user.certificate), write("ann.key", &user.key));
        for (certificate, key, why) in [
            (&certificate, &user_key, "belongs to another certificate"),
            (&user_certificate, &user_key, "belongs to a replica or a user"),
            (&key, &key, "the certificate cannot be decoded"),
            (&certificate, &certificate, "the key cannot be decoded"),
        ] {
            let error = Authority::read(certificate, key).expect_err(why).to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
