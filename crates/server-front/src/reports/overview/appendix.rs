//! What a replica tells only the other members.

use bramah_cell::PeerReport;
use bramah_wire::access::Refusal;
use futures_util::future::join_all;
use prost::Message;
use tokio::time::Instant;

use super::Replica;
use crate::admission::callers::BusyCaller;
use crate::identity::expiring::CredentialUse;

/// Follows the status in the report for other members. It is no part of the status, which everybody may read. Its numbers are
/// far above those of the status, so each of the two messages skips the other.
#[derive(Message)]
pub(super) struct Appendix {
    #[prost(message, repeated, tag = "10000")]
    pub(super) callers: Vec<BusyCaller>,
    /// Older replicas count nothing.
    #[prost(bool, tag = "10001")]
    pub(super) counts_callers: bool,
    #[prost(message, repeated, tag = "10002")]
    pub(super) refusals: Vec<Refusal>,
    /// Older replicas remember none.
    #[prost(bool, tag = "10003")]
    pub(super) keeps_refusals: bool,
    #[prost(message, repeated, tag = "10004")]
    pub(super) credentials: Vec<CredentialUse>,
}

impl Appendix {
    pub(super) fn of(front: &dyn Replica) -> Appendix {
        Appendix {
            callers: front.callers().busiest(),
            counts_callers: true,
            refusals: front.refusals().all(),
            keeps_refusals: true,
            credentials: front.credentials().all(),
        }
    }

    /// Asks all members. One that does not answer has an empty appendix.
    pub(super) async fn of_members(front: &dyn Replica) -> Vec<(u64, Appendix)> {
        let deadline = Instant::now() + super::INTERVAL;
        let asked = front.cell().members().into_iter().map(|(replica, member, _)| async move {
            if replica == front.cell().replica() {
                return (replica, Appendix::of(front));
            }
            match front.cell().report_of(replica, &member, deadline).await {
                PeerReport::Given(report) => (replica, Appendix::decode(report).unwrap_or_default()),
                PeerReport::Unsupported | PeerReport::Unreachable => (replica, Appendix::default()),
            }
        });
        join_all(asked).await
    }
}
