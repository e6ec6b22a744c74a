//! Says in plain words why a connection by TLS failed, and who has to do something about it.

use std::error::Error;
use std::io;

use rustls::{AlertDescription, CertificateError};

/// Why one side rejected the other's TLS connection. A retry does not help until the certificates or settings
/// change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsRefusal(String);

/// All texts about a certificate that the other side did not accept contain this.
const OUR_CERTIFICATE: &str = "our certificate";

impl TlsRefusal {
    /// Whether an error message says that the other side rejected our certificate. HTTP/2 passes on only the
    /// message of such an error, not the error itself.
    #[must_use]
    pub fn is_told_in(text: &str) -> bool {
        text.contains(OUR_CERTIFICATE)
    }

    /// The refusal that led to an error, if one did.
    pub fn behind<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a TlsRefusal> {
        let mut cause = Some(error);
        while let Some(error) = cause {
            // An I/O error shows the text of the error that it contains, but does not name it as its source.
            let contained = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            if let Some(refusal) = contained.and_then(|inner| inner.downcast_ref::<TlsRefusal>()) {
                return Some(refusal);
            }
            cause = error.source();
        }
        None
    }
}

/// Whether the other side closed the connection without a word.
pub(super) fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
}

/// Whether the other side answered a TLS handshake with something else, or not at all.
pub(super) fn speaks_no_tls(error: &io::Error) -> bool {
    is_closed(error) || matches!(of_rustls(error), Some(rustls::Error::InvalidMessage(_)))
}

/// Explains an error of the connection to `other`, an address.
pub(super) fn explain(error: io::Error, other: &str) -> io::Error {
    let text = match of_rustls(&error) {
        Some(rustls::Error::InvalidCertificate(problem)) => {
            format!("the certificate of {other} {}", certificate_problem(problem))
        }
        Some(rustls::Error::AlertReceived(alert)) => match alert_problem(*alert) {
            Some(problem) => format!("{other} {problem}"),
            None => return error,
        },
        Some(rustls::Error::NoCertificatesPresented) => format!("{other} presented no certificate"),
        Some(rustls::Error::PeerMisbehaved(
            rustls::PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme,
        )) => {
            format!("the certificate of {other} has an unsupported key, such as P-521: {NEW_KEY}")
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            format!("{other} does not speak TLS: set up TLS there, or connect in plain text")
        }
        _ => return error,
    };
    io::Error::new(error.kind(), TlsRefusal(text))
}

fn of_rustls(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

pub(super) fn certificate_problem(problem: &CertificateError) -> String {
    match problem {
        CertificateError::Expired => "has expired: renew it".into(),
        CertificateError::ExpiredContext { time, not_after } => {
            let ago = time.as_secs().saturating_sub(not_after.as_secs());
            format!("expired {ago} s ago: renew it")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet: compare the clocks of both machines".into()
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "was signed by another authority, which is not trusted here: check the CA file".into()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().map(|name| plain_name(name)).collect();
            if names.contains(&&*expected.to_str()) {
                let ip = expected.to_str();
                return format!(
                    "has the address {ip} as a DNS name: issue it again with `subjectAltName=IP:{ip}`"
                );
            }
            if names.is_empty() {
                return format!("has no host names, and is not for {}", expected.to_str());
            }
            format!("is for {}, but not for {}", names.join(", "), expected.to_str())
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is for another purpose: a replica needs one for servers and clients, and a user one for clients"
                .into()
        }
        other => {
            // rustls has no variants for most of these, and only passes on the name of the error.
            let name = format!("{other:?}");
            let known = UNSUPPORTED.iter().find(|(part, _)| name.contains(part));
            known.map_or_else(|| format!("cannot be used: {other}"), |(_, problem)| (*problem).to_owned())
        }
    }
}

/// How to create a key that can be used.
pub(super) const NEW_KEY: &str =
    "create a key with `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256`, and have it signed";

/// Certificates that other programs accept: a part of the name of the error, and the problem.
const UNSUPPORTED: [(&str, &str); 3] = [
    (
        "UnsupportedCertVersion",
        "has version 1, because it has no extensions: sign it again with `openssl x509 -req -extfile <(echo \
         basicConstraints=CA:FALSE) …`",
    ),
    (
        "CaUsedAsEndEntity",
        "is that of an authority (CA:TRUE): issue one with `basicConstraints=CA:FALSE`, which `openssl req -x509` takes \
         after `-addext`",
    ),
    (
        "UnsupportedSignatureAlgorithm",
        "is signed with an unsupported algorithm, such as SHA-1, P-521, or ECDSA with SHA-512: sign it again with `openssl \
         x509 -req -sha256 …`, by an authority with an RSA, P-256, P-384 or Ed25519 key",
    ),
];

/// `a` for `DnsName("a")`, as rustls writes it.
fn plain_name(name: &str) -> &str {
    let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    inner.map_or(name, |inner| inner.trim_matches('"'))
}

/// What the other side says about the certificate of this one.
fn alert_problem(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        // The alert has both meanings (RFC 8446 §6.2).
        AlertDescription::CertificateExpired => {
            "refused our certificate, because it has expired or is not valid yet: renew it, or compare the clocks"
        }
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "refused our certificate, because it trusts other authorities: give it the ca.pem of this cell, or use a \
             certificate that one of them signed"
        }
        // Servers written in Go, such as etcd, also send this if they got no certificate.
        AlertDescription::BadCertificate => {
            "refused our certificate, because it is for another name or we presented none: is there one for this cell?"
        }
        AlertDescription::UnsupportedCertificate => {
            "refused our certificate, because it is for another purpose, such as for servers only"
        }
        AlertDescription::CertificateUnknown => {
            "refused our certificate, perhaps because it is that of an authority (CA:TRUE); its log has the cause"
        }
        AlertDescription::CertificateRequired | AlertDescription::NoCertificate => {
            "demands our certificate, but we presented none"
        }
        AlertDescription::NoApplicationProtocol => "speaks TLS, but not HTTP/2: it is not a replica",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_shown_as_people_write_them() {
        assert_eq!(plain_name("DnsName(\"a.b\")"), "a.b");
        assert_eq!(plain_name("IpAddress(10.0.0.1)"), "10.0.0.1");
        assert_eq!(plain_name("strange"), "strange");
    }

    #[test]
    fn a_refusal_is_found_behind_other_errors() {
        let alert = rustls::Error::AlertReceived(AlertDescription::CertificateExpired);
        let error = explain(io::Error::new(io::ErrorKind::InvalidData, alert), "a:1");
        let text = error.to_string();
        assert!(
            text.starts_with("a:1 refused our certificate") && text.contains("compare the clocks"),
            "{text}"
        );
        assert!(TlsRefusal::behind(&error).is_some() && TlsRefusal::is_told_in(&error.to_string()));
        let closed = explain(io::ErrorKind::UnexpectedEof.into(), "a:1");
        assert!(TlsRefusal::behind(&closed).is_none() && speaks_no_tls(&closed));
    }
}
