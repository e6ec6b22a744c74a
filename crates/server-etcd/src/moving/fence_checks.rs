//! Checks the fence while the cell is in charge, and stops one side if it is gone (guarantees V-7 and V-8).

use std::time::Duration;

use bramah_etcd::Status;
use bramah_etcd::moving::{Standing, block_writes, fence, standing};
use bramah_machine::internal::RESTART_WAIT_MS;
use bramah_machine::internal::moving::{Link, MoveCause, Phase};
use bramah_machine::planted::{self, Bug};
use tokio::time::{Instant, sleep, timeout_at};

use super::leases::LEASE_PAUSE;
use super::record::explained;
use crate::service::Etcd;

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

    /// An etcd that does not answer in time is taken to be fenced. The duties of the next phase warn, and keep looking.
    pub(super) async fn return_from_restart(&self, link: &Link, began: Instant) -> Result<(), Status> {
        let until = began + Duration::from_millis(RESTART_WAIT_MS);
        let is_given_up = match timeout_at(until, self.check_fence()).await {
            Ok(Ok(Standing::Closed(_) | Standing::Blocked)) => false,
            // An operator may have replaced the stopped cell by a restored etcd.
            Ok(Ok(Standing::Open | Standing::Abandoned | Standing::Foreign)) => {
                !planted::is(Bug::AbandonedCellServes)
            }
            Ok(Err(status)) if Instant::now() < until => return Err(status),
            Ok(Err(_)) | Err(_) => {
                tracing::warn!(
                    "the standby etcd has not answered since all replicas restarted, so the cell serves without it"
                );
                false
            }
        };
        match (is_given_up, self.front.cell.read(bramah_machine::State::returns_alone)) {
            (true, _) => self.enter(link.turn, Phase::Unfenced, None).await,
            (false, true) => self.enter(link.turn, Phase::Alone, link.why.clone()).await,
            (false, false) => self.enter(link.turn, Phase::Leading, None).await,
        }
    }

    /// The fence matters without a standby too. No switch back can follow, so etcd may be blocked for good.
    pub(super) async fn watch_fence(&self, turn: u64) -> Result<(), Status> {
        loop {
            match self.check_fence().await {
                Ok(Standing::Abandoned | Standing::Foreign) => {
                    return self.enter(turn, Phase::Unfenced, None).await;
                }
                Ok(Standing::Open) => {
                    if let Err(status) = self.block_etcd(turn).await {
                        let trouble = Some(MoveCause::Writable(explained(&status)));
                        let _ = self.report(None, trouble).await;
                    }
                }
                Ok(Standing::Blocked) => _ = self.report(None, Some(MoveCause::Blocked)).await,
                Ok(Standing::Closed(_)) | Err(_) => _ = self.report(None, None).await,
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
