//! What the session's task shows to the rest of the client.

use tokio::time::Instant;
use tonic::transport::Channel;

/// The current state of the session.
#[derive(Default)]
pub(crate) struct SessionView {
    pub(crate) session: u64,
    pub(crate) cell: String,
    pub(crate) cell_version: u32,
    /// Whether the cell has announced that it knows other cells.
    pub(crate) has_map: bool,
    pub(crate) replica: u64,
    pub(crate) address: String,
    pub(crate) lease_until: Option<Instant>,
    /// Why the last session expired.
    pub(crate) expiry_reason: Option<String>,
    /// For calls outside of the stream; none while there is no connection.
    pub(crate) channel: Option<Channel>,
    /// Further addresses, which the list of another cell gives for this one.
    pub(crate) listed: Vec<String>,
}

impl SessionView {
    /// The session is over. The cell stays the same for as long as the client exists.
    pub(crate) fn clear(&mut self) {
        *self = Self {
            cell: std::mem::take(&mut self.cell),
            expiry_reason: self.expiry_reason.take(),
            ..Self::default()
        };
    }
}
