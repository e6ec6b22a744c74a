//! Asks the replica at a port for peers who it is.

use std::sync::Arc;
use std::time::Duration;

use bramah_machine::OLDEST_VERSION;
use bramah_wire::transport::Transport;
use bramah_wire::v1::IntroduceRequest;
use bramah_wire::v1::introduce_reply::Standing as WireStanding;

use crate::consensus::ReplicaId;
use crate::peers::introduce;

/// A peer's response to a probe: its identity, and the caller's membership status.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerAnswer {
    /// Its cell ID.
    pub cell_id: u64,
    /// Its number.
    pub replica: ReplicaId,
    /// The newest cell version that it supports.
    pub newest_version: u32,
    /// The caller's membership status in the peer's cell.
    pub standing: Standing,
}

/// A replica's membership status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Standing {
    /// Not a member.
    NotMember,
    /// A member without a vote.
    Learner,
    /// A member with a vote.
    Voter,
    /// It was a member, and its number cannot be used again.
    Removed,
}

/// Asks the replica at the peer address `address` for its identity, on behalf of the cell's replica number
/// `replica`. This has no effect on the peer.
///
/// # Errors
/// If nothing answers within `limit`, or the responder is not a replica of this cell; the message says which.
pub async fn ask_peer(
    transport: &Arc<dyn Transport>,
    cell: &str,
    replica: ReplicaId,
    address: &str,
    limit: Duration,
) -> Result<PeerAnswer, String> {
    let request = IntroduceRequest { cell: cell.to_owned(), replica, ..IntroduceRequest::default() };
    let reply = introduce(transport, address, request, limit).await;
    let reply = reply.map_err(|status| status.message().to_owned())?;
    Ok(PeerAnswer {
        cell_id: reply.cell_id,
        replica: reply.replica,
        // The first programs do not say it.
        newest_version: reply.newest_version.max(OLDEST_VERSION),
        standing: match reply.standing() {
            WireStanding::Unspecified | WireStanding::Stranger => Standing::NotMember,
            WireStanding::Learner => Standing::Learner,
            WireStanding::Voter => Standing::Voter,
            WireStanding::Removed => Standing::Removed,
        },
    })
}
