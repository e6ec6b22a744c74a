//! Checks the fence while the cell is in charge, and stops one side if it is gone (guarantees V-7 and V-8).

use bramah_etcd::Status;
use bramah_etcd::moving::{Standing, block_writes, fence, standing};
use bramah_machine::internal::moving::{Link, Phase};
use bramah_machine::planted::{self, Bug};
use tokio::time::sleep;

use super::leases::LEASE_PAUSE;
use super::record::explained;
use crate::service::Etcd;

pub(super) const LOST_FENCE: &str = "it has lost its fence";

const BLOCKED: &str = "etcd runs without a fence, so the cell has blocked its writes with the alarm CORRUPT: stop etcd, which still answers reads";

impl Etcd {
    /// Also records new replicas in the fence. These calls tell `bramah etcd unfence` that the cell runs.
    pub(super) async fn check_fence(&self) -> Result<Standing, Status> {
        let etcd = self.connections().await?;
        let (_, standing) =
            tokio::try_join!(biased; self.revision_of_etcd(&etcd), standing(&etcd.inside, etcd.id))?;
        if let Standing::Closed(known) = &standing {
            fence::extend(&etcd.inside, known, &self.reliance()).await?;
        }
        Ok(standing)
    }

    pub(super) async fn return_from_restart(&self, link: &Link) -> Result<(), Status> {
        let (phase, why) = match self.check_fence().await? {
            Standing::Closed(_) | Standing::Blocked if link.why.is_empty() => (Phase::Leading, ""),
            Standing::Closed(_) | Standing::Blocked => (Phase::Alone, &*link.why),
            _ if planted::is(Bug::AbandonedCellServes) => (Phase::Leading, ""),
            // An operator may have replaced the stopped cell by a restored etcd.
            Standing::Open | Standing::Abandoned | Standing::Foreign => (Phase::Unfenced, ""),
        };
        self.enter(link.turn, phase, why).await
    }

    /// The fence matters without a standby too. No switch back can follow, so etcd may be blocked for good.
    pub(super) async fn watch_fence(&self, turn: u64) -> Result<(), Status> {
        loop {
            match self.check_fence().await {
                Ok(Standing::Abandoned | Standing::Foreign) => {
                    return self.enter(turn, Phase::Unfenced, "").await;
                }
                Ok(Standing::Open) => {
                    if let Err(status) = self.block_etcd(turn).await {
                        let trouble = format!("etcd accepts writes, so stop it: {}", explained(&status));
                        let _ = self.report(None, trouble).await;
                    }
                }
                Ok(Standing::Blocked) => _ = self.report(None, BLOCKED.to_owned()).await,
                Ok(Standing::Closed(_)) | Err(_) => _ = self.report(None, String::new()).await,
            }
            sleep(LEASE_PAUSE).await;
        }
    }

    async fn block_etcd(&self, turn: u64) -> Result<(), Status> {
        let etcd = self.connections().await?;
        self.confirm_turn(turn).await?;
        block_writes(&etcd.inside, etcd.id).await
    }
}
