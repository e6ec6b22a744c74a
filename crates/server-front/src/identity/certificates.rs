//! What a certificate says, once TLS has verified it.

use std::path::Path;

use bramah_wire::tls::{TlsError, certificates};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// A certificate should be renewed this long before its end, or when a third of its time is left, if that is less.
const RENEW_BEFORE: u64 = 14 * 86_400;

/// The names and the validity period of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The last common name in the subject, or empty if there is none.
    pub common_name: String,
    /// The subject alternative names: e-mail addresses, DNS names, IP addresses and URIs.
    pub alternative_names: Vec<String>,
    /// The start of the validity period, in seconds since 1970.
    pub begins: u64,
    /// The end of the validity period, in seconds since 1970.
    pub expires: u64,
    /// Whether this is a CA certificate.
    pub is_authority: bool,
}

impl CertificateInfo {
    /// Decodes a DER certificate. Returns `None` if the bytes are not a certificate.
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(certificate).ok()?;
        // The last one is the most specific, as in `CN=Users/CN=alice`.
        let common_name = parsed.subject().iter_common_name().filter_map(|name| name.as_str().ok()).last();
        Some(Self {
            common_name: common_name.unwrap_or_default().to_owned(),
            alternative_names: alternative_names(&parsed),
            begins: parsed.validity().not_before.timestamp().try_into().unwrap_or(0),
            expires: parsed.validity().not_after.timestamp().try_into().unwrap_or(0),
            is_authority: parsed.is_ca(),
        })
    }

    /// Reads the first certificate in a PEM file, which is the leaf certificate.
    ///
    /// # Errors
    /// If the file cannot be read, or contains no certificate.
    pub fn read(file: &Path) -> Result<Self, TlsError> {
        Self::read_all(file).map(|mut all| all.swap_remove(0))
    }

    /// Reads all certificates in a PEM file. The result is never empty.
    ///
    /// # Errors
    /// If the file cannot be read, or contains no certificate.
    pub fn read_all(file: &Path) -> Result<Vec<Self>, TlsError> {
        let all = certificates(file, "certificates")?;
        let all: Option<Vec<Self>> = all.iter().map(|one| Self::of(one)).collect();
        all.ok_or_else(|| TlsError::NoCertificate { path: file.to_owned() })
    }

    /// Whether the certificate is valid at `now`, in seconds since 1970.
    pub fn is_valid(&self, now: u64) -> bool {
        (self.begins..self.expires).contains(&now)
    }

    /// Describes any problem with the validity period at `now`, such as `expires in 9 days`, and what to do about it.
    pub fn problem(&self, now: u64) -> Option<(String, &'static str)> {
        let left = self.expires.saturating_sub(now);
        let renew_before = RENEW_BEFORE.min(self.expires.saturating_sub(self.begins) / 3);
        if left == 0 {
            Some(("has expired".into(), "renew it, because it is no longer accepted"))
        } else if now < self.begins {
            Some(("is not valid yet".into(), "check the clock of this machine, or wait"))
        } else if left > renew_before {
            None
        } else {
            let days = left / 86_400;
            let hours = left / 3_600;
            let left = if days > 1 { format!("{days} days") } else { format!("{hours} hours") };
            Some((format!("expires in {left}"), "renew it; the replica reloads the file automatically"))
        }
    }

    /// The user name: the common name or, if there is none, the first alternative name.
    pub fn user(&self) -> Option<&str> {
        let common = Some(self.common_name.as_str()).filter(|name| !name.is_empty());
        common.or_else(|| self.alternative_names.first().map(String::as_str))
    }
}

fn alternative_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::RFC822Name(name) | GeneralName::DNSName(name) | GeneralName::URI(name) => {
            Some((*name).to_owned())
        }
        GeneralName::IPAddress(bytes) => address(bytes),
        _ => None,
    };
    names.value.general_names.iter().filter_map(text).collect()
}

fn address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(std::net::IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(std::net::IpAddr::from));
    address.ok().map(|address| address.to_string())
}

#[cfg(test)]
mod tests {
    use bramah_fuzz::{fuzz, within_bytes};

    use super::*;

    #[test]
    fn certificates_are_to_be_renewed_in_time() {
        const DAY: u64 = 86_400;
        let says = |lifetime: u64, left: u64| {
            let mut info = CertificateInfo::default();
            (info.begins, info.expires) = (1_000 * DAY, 1_000 * DAY + lifetime);
            info.problem(info.expires - left).map(|(what, _)| what)
        };
        assert_eq!(says(365 * DAY, 15 * DAY), None);
        assert_eq!(says(365 * DAY, 13 * DAY).as_deref(), Some("expires in 13 days"));
        assert_eq!(says(DAY, DAY / 2), None, "it is renewed every day");
        assert_eq!(says(DAY, DAY / 4).as_deref(), Some("expires in 6 hours"));
        assert_eq!(says(DAY, 0).as_deref(), Some("has expired"));
        assert_eq!(says(DAY, 2 * DAY).as_deref(), Some("is not valid yet"));
    }

    /// TLS decodes a certificate first, and may accept what this decoder does not.
    #[test]
    fn certificates_from_the_network() {
        fuzz!("certificates", |bytes| {
            within_bytes((64 << 10) + 1_024 * bytes.len(), || {
                let Some(info) = CertificateInfo::of(bytes) else { return };
                assert_eq!(
                    info.user().is_some(),
                    !info.common_name.is_empty() || !info.alternative_names.is_empty()
                );
            });
        });
    }

    #[test]
    fn a_user_has_a_common_name_or_another_one() {
        let user = |certificate: &[u8]| {
            CertificateInfo::of(certificate).and_then(|info| info.user().map(str::to_owned))
        };
        assert_eq!(user(include_bytes!("../../__fuzz__/certificates/corpus/user")).as_deref(), Some("ann"));
        let nameless = user(include_bytes!("../../__fuzz__/certificates/corpus/nameless"));
        assert_eq!(nameless.as_deref(), Some("spiffe://a.example/b"));
        assert_eq!(user(include_bytes!("../../__fuzz__/certificates/corpus/claims-more")), None);
    }
}
