//! The busiest callers of the whole cell.

use bramah_cell::PeerReport;
use futures_util::future::join_all;
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Replica;
use crate::admission::callers::{BusyCaller, merged};

/// Follows the status in the report for other members. It is no part of the status, which everybody may read. Its numbers are
/// far above those of the status, so each of the two messages skips the other.
#[derive(Message)]
pub(super) struct Appendix {
    #[prost(message, repeated, tag = "10000")]
    callers: Vec<BusyCaller>,
    /// Older replicas count nothing.
    #[prost(bool, tag = "10001")]
    counts_callers: bool,
}

impl Appendix {
    pub(super) fn of(front: &dyn Replica) -> Appendix {
        Appendix { callers: front.callers().busiest(), counts_callers: true }
    }
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct BusiestCallers {
    pub callers: Vec<BusyCaller>,
    /// The replicas whose calls are missing, because they are down or too old.
    pub missing_replicas: Vec<u64>,
}

impl BusiestCallers {
    /// This checks no permission.
    pub async fn ask(front: &dyn Replica) -> BusiestCallers {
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
        let reports = join_all(asked).await;
        BusiestCallers {
            missing_replicas: reports
                .iter()
                .filter(|(_, it)| !it.counts_callers)
                .map(|(replica, _)| *replica)
                .collect(),
            callers: merged(reports.into_iter().flat_map(|(_, it)| it.callers).collect()),
        }
    }
}
