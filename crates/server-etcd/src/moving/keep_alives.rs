//! Passes keep-alives on to etcd, also while a switch holds all other calls, so that a slow switch costs no client its lock.
//!
//! Either side may be in charge after a switch, so both renew the lease then.

use std::future::pending;
use std::time::Duration;

use bramah_etcd::Status;
use bramah_etcd::methods::LEASE_KEEP_ALIVE;
use bramah_etcd::moving::Failed;
use bramah_etcd::pb;
use bramah_machine::internal::moving::{Link, MoveCause, MoveStep, Phase};
use bramah_machine::keyspace::{Applied, Reply};
use tokio::time::{Instant, sleep, timeout_at};

use super::messages;
use super::passage::Passage;
use super::record::OVERTAKEN;
use crate::service::Etcd;

impl Etcd {
    /// Renews a lease for a caller that may do so. `None` if the turn has ended first.
    pub(super) async fn renew_at_etcd(
        &self,
        link: &Link,
        id: i64,
        passage: &mut Passage,
    ) -> Result<Option<Applied>, Status> {
        let renewal = async {
            while self.link().is_some_and(|now| now.turn == link.turn) {
                match self.try_renewal(link, id, passage).await {
                    Ok(applied) => return Ok(Some(applied)),
                    // During a switch, refusals are left to the side that takes charge.
                    Err(Failed::Refused(status)) if !link.phase.is_switching() => return Err(status),
                    Err(failed) => self.pause(link, passage, failed.into()).await?,
                }
            }
            Ok(None)
        };
        tokio::select! {
            biased;
            result = renewal => result,
            () = self.until_turn_ends(link.turn) => Ok(None),
            () = self.stay_in_charge_for(link, id) => Ok(None),
        }
    }

    async fn try_renewal(&self, link: &Link, id: i64, passage: &mut Passage) -> Result<Applied, Failed> {
        let etcd = self.connections().await.map_err(Failed::NotDone)?;
        let request = pb::LeaseId { id };
        let limit = passage.limit_for_member();
        let renewing =
            timeout_at(passage.deadline, etcd.renewing.call_within((LEASE_KEEP_ALIVE, &request), limit));
        let began = Instant::now();
        let result = renewing.await.unwrap_or(Err(Failed::Unknown(Status::TIMED_OUT)));
        passage.note_wait(began);
        passage.is_repeated |= !matches!(result, Err(Failed::NotDone(_)));
        let pb::LeaseResponse { header, ttl, .. } = result?;
        let confirmed = match link.phase.is_switching() {
            false => self.confirm_turn(link.turn).await,
            true if ttl <= 0 => Err(OVERTAKEN),
            // A barrier could pass an entry that ends the switch, and whose time is earlier than this keep-alive.
            true => self.take_step(link.turn, MoveStep::Renew { id, ttl }).await,
        };
        confirmed.map_err(Failed::Unknown)?;
        Ok(Applied {
            revision: messages::revision(header).max(self.revision()),
            reply: Reply::Lease(ttl.max(0)),
        })
    }

    /// Gives a switch back up before it endangers a lease. Clients renew after a third of its time, so this leaves them another.
    async fn stay_in_charge_for(&self, link: &Link, id: i64) {
        let ttl = self.front.cell.read(|state| Some(state.keyspace().leases().get(id)?.ttl));
        let Some(ttl) = ttl.filter(|_| link.phase == Phase::Draining) else { return pending().await };
        sleep(Duration::from_secs(ttl.unsigned_abs()) / 3).await;
        let _ = self.enter(link.turn, Phase::Leading, Some(MoveCause::LateRenewal)).await;
    }
}
