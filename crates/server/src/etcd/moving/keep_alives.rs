//! Answers keep-alives while a switch holds all other calls, so that a slow switch costs no client its lock.
//!
//! Either side may be in charge afterwards, so both renew the lease.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use bramah_cell::internal::{Backoff, until_state};
use bramah_etcd::methods::LEASE_KEEP_ALIVE;
use bramah_etcd::{Status, pb};
use bramah_machine::State;
use bramah_machine::internal::moving::{MoveStep, Phase};
use bramah_machine::keyspace::{Applied, Operation, Reply};
use tokio::time::sleep;

use super::record::OVERTAKEN;
use crate::etcd::service::{Etcd, Handler};
use crate::front::LOOK_EVERY;

/// How long a keep-alive waits for one member of etcd, so that one that hangs costs no lease of a few seconds.
pub(super) const KEEP_ALIVE_LIMIT: Duration = Duration::from_secs(1);

impl Handler {
    /// Completes only for a keep-alive that was answered during a switch. Refusals are left to the side that takes charge.
    pub(super) async fn pass_switch(&self, operation: &Operation) -> Applied {
        let &Operation::Renew(id) = operation else { return pending().await };
        let mut backoff = Backoff::up_to(LOOK_EVERY);
        let renewal = async {
            loop {
                until_state(self.cell(), |state| state.move_phase().is_some_and(Phase::is_switching)).await;
                if self.permit(|access| operation.permit(&access)).await.is_ok()
                    && let Ok(ttl) = self.etcd.renew_at_both_sides(id).await
                {
                    return Applied { revision: self.etcd.revision(), reply: Reply::Lease(ttl) };
                }
                backoff.wait().await;
            }
        };
        tokio::select! {
            biased;
            applied = renewal => applied,
            never = self.stay_in_charge_for(id) => match never {},
        }
    }

    /// Gives a switch back up before it endangers a lease. Clients renew after a third of its time, so this leaves them another.
    async fn stay_in_charge_for(&self, id: i64) -> Infallible {
        let draining = |state: &State| {
            let link = state.etcd_link().filter(|link| link.phase == Phase::Draining)?;
            Some((link.turn, state.keyspace().leases().get(id)?.ttl))
        };
        loop {
            until_state(self.cell(), |state| draining(state).is_some()).await;
            if let Some((turn, ttl)) = self.cell().read(draining) {
                sleep(Duration::from_secs(ttl.unsigned_abs()) / 3).await;
                if self.permit(|access| Operation::Renew(id).permit(&access)).await.is_ok() {
                    let _ = self.etcd.enter(turn, Phase::Leading, "etcd did not renew a lease in time").await;
                }
            }
        }
    }
}

impl Etcd {
    async fn renew_at_both_sides(&self, id: i64) -> Result<i64, Status> {
        let turn = self.link().filter(|link| link.phase.is_switching()).ok_or(OVERTAKEN)?.turn;
        let call = (LEASE_KEEP_ALIVE, &pb::LeaseId { id });
        let ttl = self.connections().await?.inside.call_within(call, KEEP_ALIVE_LIMIT).await?.ttl;
        if ttl <= 0 {
            return Err(OVERTAKEN);
        }
        // A barrier could pass an entry that ends the switch, and whose time is earlier than this keep-alive.
        self.take_step(turn, MoveStep::Renew { id, ttl }).await.map(|()| ttl)
    }
}
