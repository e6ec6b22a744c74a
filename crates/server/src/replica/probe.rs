//! Checks that can run before a replica starts, or alongside a running replica.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bramah_cell::{ReplicaId, StartError};
use bramah_wire::transport::Transport;

pub use bramah_cell::probe::{MAX_SYNCS, PeerAnswer, Standing, inspect_folder, sync_times};

use crate::options::ServerOptions;

/// Asks other replicas for their identity, connecting in the same way as a replica with these settings.
pub struct PeerProbe {
    transport: Arc<dyn Transport>,
    cell: String,
    replica: ReplicaId,
}

impl fmt::Debug for PeerProbe {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "probe of the cell {} for replica {}", self.cell, self.replica)
    }
}

impl PeerProbe {
    /// Creates a probe for the replica with this number. Blocks while it reads the TLS files.
    ///
    /// # Errors
    /// If a certificate cannot be used.
    pub fn new(options: &ServerOptions, cell: &str, replica: ReplicaId) -> Result<Self, StartError> {
        Ok(Self { transport: options.peer_transport(cell)?, cell: cell.to_owned(), replica })
    }

    /// Queries the replica whose peer port is at `address`. The query has no effect on that replica.
    ///
    /// # Errors
    /// If there is no response within `limit`, or the responder is not a replica of this cell. The message says which.
    pub async fn ask(&self, address: &str, limit: Duration) -> Result<PeerAnswer, String> {
        bramah_cell::probe::ask_peer(&self.transport, &self.cell, self.replica, address, limit).await
    }
}
