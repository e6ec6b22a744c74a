//! The calls about rights that several protocols share.

use bramah_machine::{Principal, State};
use bramah_wire::access::AuditReply;
use bramah_wire::v1;
use tokio::time::Instant;

use super::Front;
use crate::denial::Denial;
use crate::identity::authenticator::Identity;
use crate::reports::overview::latest_refusals;
use crate::reports::rights::{audit, may_learn_refusals};
use crate::translate::refused;

impl Front {
    /// What a principal may do, and perhaps what it was refused lately.
    pub async fn audit(
        &self,
        caller: &Identity,
        principal: &Principal,
        with_refusals: bool,
        deadline: Instant,
    ) -> Result<AuditReply, v1::Failure> {
        self.read_barrier_for(caller, deadline).await?;
        let asker = caller.principal.clone();
        let subject = principal.clone();
        let reading = self
            .admission
            .long_reads
            .run(&self.cell, deadline, move |state: &State| audit(state, &asker, &subject));
        let mut reply = reading.await?.map_err(|refusal| refused(&refusal))?;
        reply.requires_identity = self.authenticator.requires_identity();
        if with_refusals && self.cell.read(|state| may_learn_refusals(state, &caller.principal, principal)) {
            (reply.refusals, reply.missing_replicas) = latest_refusals(self, principal.name()).await;
        }
        Ok(reply)
    }

    /// Notes a failure that is about to be sent to a caller, if an ACL has caused it.
    pub fn note_failure(&self, caller: &Principal, failure: &v1::Failure) {
        if let Some(denial) = Denial::of_failure(failure) {
            self.refusals.note(caller.name(), &denial);
        }
    }

    /// Notes an outcome that is about to be sent to a caller, if it is such a failure.
    pub fn note_outcome(&self, caller: &Principal, outcome: &v1::Outcome) {
        if let Some(v1::outcome::Outcome::Failure(failure)) = &outcome.outcome {
            self.note_failure(caller, failure);
        }
    }
}
