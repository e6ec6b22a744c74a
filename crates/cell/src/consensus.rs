//! The types that openraft is instantiated with.

use std::fmt;

use bramah_machine::Outcome;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A replica's stable number in its cell.
pub type ReplicaId = u64;

/// A member of the cell and its addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Member {
    /// The peer address, as `host:port`.
    pub peer_address: String,
    /// The client address, as `host:port`.
    pub client_address: String,
}

impl Member {
    /// A member without addresses is leaving the cell for good. One that is being replaced keeps its
    /// addresses.
    pub(crate) fn is_leaving(&self) -> bool {
        self.peer_address.is_empty() && self.client_address.is_empty()
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "peers {}, clients {}", self.peer_address, self.client_address)
    }
}

/// The members, and whether each of them votes.
pub type Members = Vec<(ReplicaId, Member, bool)>;

/// The content of a log entry: an encoded `bramah_machine::Batch`. The log and the network pass it on without
/// decoding it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct EncodedBatch(pub Bytes);

impl fmt::Display for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}

/// The result of applying an entry: one outcome for each request.
pub type Applied = Vec<Outcome>;

openraft::declare_raft_types!(
    /// The cell's instance of openraft.
    #[allow(clippy::exhaustive_structs, reason = "released")]
    pub TypeConfig:
        D = EncodedBatch,
        R = Vec<bramah_machine::internal::Response>,
        NodeId = ReplicaId,
        Node = Member,
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);
