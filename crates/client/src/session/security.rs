//! Whether the client encrypts its connections to the cell, and how it proves who it is.

use std::sync::Arc;

#[cfg(feature = "tls")]
use bramah_wire::tls::{ConnectSettings, TlsRefusal, TlsTransport};
use bramah_wire::transport::{TLS_ONLY, Transport};

use crate::error::Error;

/// The settings of a client for TLS.
#[derive(Clone, Default)]
pub(crate) struct Security {
    /// Whether connections are encrypted.
    pub(crate) is_on: bool,
    #[cfg(feature = "tls")]
    pub(crate) settings: ConnectSettings,
}

impl Security {
    /// What `https://` alone asks for.
    pub(crate) fn with_system_roots() -> Self {
        Self {
            is_on: true,
            #[cfg(feature = "tls")]
            settings: ConnectSettings::default(),
        }
    }

    /// The settings for another cell, if these demand the name that the members of their own cell have.
    #[cfg(feature = "tls")]
    pub(crate) fn for_cell(&self, cell: &str) -> Option<Self> {
        self.settings.name.as_ref()?.strip_prefix("member.")?.strip_suffix(".bramah")?;
        let name = Some(format!("member.{cell}.bramah"));
        Some(Self { is_on: true, settings: ConnectSettings { name, ..self.settings.clone() } })
    }

    #[cfg(not(feature = "tls"))]
    pub(crate) fn for_cell(&self, _cell: &str) -> Option<Self> {
        None
    }

    /// The transport that makes the connections of `transport` secure, if that is wanted.
    #[cfg(feature = "tls")]
    pub(crate) async fn secure(&self, transport: Arc<dyn Transport>) -> Result<Arc<dyn Transport>, Error> {
        if !self.is_on {
            return Ok(transport);
        }
        let settings = self.settings.clone();
        let read = move || TlsTransport::new(transport, Some(&settings), None);
        match tokio::task::spawn_blocking(read).await {
            Ok(Ok(secured)) => Ok(Arc::new(secured)),
            Ok(Err(error)) => Err(invalid(error.to_string())),
            Err(error) => Err(invalid(format!("cannot read the TLS files: {error}"))),
        }
    }

    #[cfg(not(feature = "tls"))]
    pub(crate) async fn secure(&self, transport: Arc<dyn Transport>) -> Result<Arc<dyn Transport>, Error> {
        match self.is_on {
            false => Ok(transport),
            true => Err(invalid("https:// needs the `tls` feature of the bramah-client crate".into())),
        }
    }
}

fn invalid(message: String) -> Error {
    Error::InvalidArgument { message }
}

/// Splits off `https://`, which asks for TLS. Returns the address, and whether it had that scheme.
pub(crate) fn split_scheme(address: &str) -> (&str, bool) {
    const SCHEME: &str = "https://";
    match address.split_at_checked(SCHEME.len()) {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case(SCHEME) => (rest.trim_end_matches('/'), true),
        _ => (address, false),
    }
}

/// Whether an error says that a replica and this client will not accept each other before somebody changes a
/// certificate or the settings.
pub(crate) fn is_refusal(error: &(dyn std::error::Error + 'static), text: &str) -> bool {
    #[cfg(feature = "tls")]
    if TlsRefusal::behind(error).is_some() || TlsRefusal::is_told_in(text) {
        return true;
    }
    let _ = error;
    text.contains(TLS_ONLY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_asks_for_encryption() {
        assert_eq!(split_scheme("https://a:1"), ("a:1", true));
        assert_eq!(split_scheme("HTTPS://a:1/"), ("a:1", true));
        for address in ["a:1", "http://a:1", "ä:1", "https"] {
            assert_eq!(split_scheme(address), (address, false));
        }
    }
}
