//! The callers of the whole cell: the busiest, and those that were refused.

use bramah_wire::access::Refusal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Replica;
use super::appendix::Appendix;
use crate::admission::callers::{BusyCaller, merged};
use crate::reports::rights::latest_of;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct BusiestCallers {
    pub callers: Vec<BusyCaller>,
    /// The replicas whose calls are missing, because they are down or too old.
    pub missing_replicas: Vec<u64>,
}

impl BusiestCallers {
    /// This checks no permission.
    pub async fn ask(front: &dyn Replica) -> BusiestCallers {
        let reports = Appendix::of_members(front).await;
        BusiestCallers {
            missing_replicas: lacking(&reports, |it| it.counts_callers),
            callers: merged(reports.into_iter().flat_map(|(_, it)| it.callers).collect()),
        }
    }
}

/// The latest refusals of a principal, and the replicas whose part is missing. This checks no permission.
pub(crate) async fn latest_refusals(front: &dyn Replica, principal: &str) -> (Vec<Refusal>, Vec<u64>) {
    let reports = Appendix::of_members(front).await;
    let missing = lacking(&reports, |it| it.keeps_refusals);
    (latest_of(principal, reports.into_iter().flat_map(|(_, it)| it.refusals)), missing)
}

fn lacking(reports: &[(u64, Appendix)], has: fn(&Appendix) -> bool) -> Vec<u64> {
    reports.iter().filter(|(_, it)| !has(it)).map(|(replica, _)| *replica).collect()
}
