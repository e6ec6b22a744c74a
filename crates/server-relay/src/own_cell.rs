//! The cell with which a proxy stays, whoever gets the addresses of its replicas (guarantee S-9).

use std::sync::OnceLock;

use bramah_server_front::expected_cell::{HEADER, mismatch};
use tonic::Request;

/// The name from the settings, or else the first one that a replica tells.
pub(crate) struct OwnCell(OnceLock<String>);

impl OwnCell {
    pub(crate) fn named(name: Option<String>) -> Self {
        Self(name.map(OnceLock::from).unwrap_or_default())
    }

    /// Refuses a replica that tells another name.
    pub(crate) fn admit(&self, name: &str) -> Result<(), String> {
        let own = self.0.get_or_init(|| name.to_owned());
        if own == name { Ok(()) } else { Err(mismatch(name, own)) }
    }

    /// Refuses a client that expects another cell. One that names none accepts any.
    pub(crate) fn check_client(&self, expected: &str) -> Result<(), String> {
        let other = self.0.get().filter(|own| !expected.is_empty() && *own != expected);
        other.map_or(Ok(()), |own| Err(mismatch(own, expected)))
    }

    /// A request that a replica of another cell refuses. A check for each connection would not do, because a channel
    /// connects again by itself.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(name) = self.0.get().and_then(|name| name.parse().ok()) {
            request.metadata_mut().insert(HEADER, name);
        }
        request
    }
}
