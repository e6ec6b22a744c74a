//! Shows and ends the sessions of other clients, for operators.

use std::sync::Arc;

use bramah_cell::internal::{revoke, until_state};
use bramah_machine::internal::{LAPSE_VERSION, is_revoked};
use bramah_machine::planted::{self, Bug};
use bramah_machine::{Place, Principal, Refusal, SessionId, State};
use bramah_wire::limits::MAX_LEASE;
use bramah_wire::sessions::{OpenHandle, SessionDetails};
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use tokio::time::{Instant, sleep_until};

use crate::audit::{Change, Sender};
use crate::calls::Front;
use crate::identity::authenticator::Identity;
use crate::sessions::opening::expire;
use crate::translate;

/// How many handles are shown.
const MAX_HANDLES: usize = 1_000;

impl Front {
    pub async fn show_session(
        &self,
        identity: &Identity,
        id: SessionId,
        deadline: Instant,
    ) -> Result<SessionDetails, v1::Failure> {
        self.read_barrier_for(identity, deadline).await?;
        let principal = identity.principal.clone();
        let reading = self.admission.long_reads.run(&self.cell, deadline, move |state| {
            Some((details(state, &principal, id)?, permit_ending(state, &principal, id).is_ok()))
        });
        let missing =
            || translate::failure(Code::NotFound, format!("there is no session {id}; it may have ended"));
        let (mut details, may_end) = reading.await?.ok_or_else(missing)?;
        let address = self.session_addresses.of(id).filter(|_| may_end);
        details.address = address.map(|address| address.to_string()).unwrap_or_default();
        details.connected = self.cell.is_followed(id);
        Ok(details)
    }

    /// Revokes a session, and waits until its client has given it up or its lease has run out, which may be after the
    /// deadline (guarantee S-12). Returns what the session had.
    pub async fn end_session(
        &self,
        identity: &Identity,
        sender: Sender,
        id: SessionId,
        deadline: Instant,
    ) -> Result<SessionDetails, v1::Failure> {
        let details = self.show_session(identity, id, deadline).await?;
        let permitted = self.cell.read(|state| permit_ending(state, &identity.principal, id));
        permitted.map_err(|refusal| translate::refused(&refusal))?;
        match self.cell.read(State::version) >= LAPSE_VERSION && !planted::is(Bug::RevocationEndsAtOnce) {
            // It is refused only if the session has ended.
            true => {
                drop(revoke(&self.cell, id, deadline).await.map_err(|it| translate::propose_failure(&it))?)
            }
            false => self.end_at_once(id, deadline).await?,
        }
        let change = Change { operation: "expire_session", ..Change::default() };
        self.observer.done(&Arc::new(Sender { session: Some(id.0), ..sender }), change);
        let ended = until_state(&self.cell, |state| state.session(id).is_none());
        tokio::select! {
            biased;
            () = ended => return Ok(details),
            () = sleep_until(deadline + MAX_LEASE) => {}
            () = self.stopped() => {}
        }
        let why = format!(
            "session {id} is revoked, and ends when its lease has run out; repeat the command to wait for that"
        );
        Err(v1::Failure { may_have_been_done: true, ..translate::failure(Code::DeadlineExceeded, why) })
    }

    /// All that a cell can do until its last replica is upgraded. The client learns of it too late to stop relying on a
    /// lock or a cache, so a session that has either must run out.
    async fn end_at_once(&self, id: SessionId, deadline: Instant) -> Result<(), v1::Failure> {
        let is_relied_on = |state: &State| {
            !state.subtrees_of(id).is_empty()
                || state.handles_of(id).any(|(_, handle)| handle.place != Place::Apart)
        };
        if self.cell.read(is_relied_on) && !planted::is(Bug::RevocationEndsAtOnce) {
            let why = format!(
                "session {id} has a lock or a cache, and ending it safely needs cell version {LAPSE_VERSION}: stop its \
                 client, or upgrade all replicas"
            );
            return Err(translate::failure(Code::PermissionDenied, why));
        }
        expire(&self.cell, id, deadline).await
    }
}

fn permit_ending(state: &State, principal: &Principal, id: SessionId) -> Result<(), Refusal> {
    let is_own = state.session(id).is_some_and(|session| session.principal == *principal);
    // Anonymous callers have nothing in common.
    if is_own && !principal.name().is_empty() {
        Ok(())
    } else {
        state.permissions(principal).permit_administration()
    }
}

fn details(state: &State, principal: &Principal, id: SessionId) -> Option<SessionDetails> {
    let session = state.session(id)?;
    let mut visible: Vec<_> = state.permissions(principal).handles_of(id).collect();
    visible.sort_by_key(|handle| handle.place == Place::Apart);
    let handles = visible.iter().take(MAX_HANDLES).map(|handle| OpenHandle {
        path: handle.path.as_str().to_owned(),
        holding: matches!(handle.place, Place::Holding { .. }),
        waiting: matches!(handle.place, Place::Waiting { .. }),
        ephemeral: state
            .stat(&handle.path)
            .is_ok_and(|stat| stat.ephemeral && stat.instance == handle.instance),
    });
    Some(SessionDetails {
        session: id.0,
        client: session.client.to_string(),
        principal: session.principal.name().to_owned(),
        lease_ms: session.lease_ms,
        open_for_ms: state.time_ms().saturating_sub(session.opened_ms),
        handles: handles.collect(),
        more: visible.len() > MAX_HANDLES,
        revoked: is_revoked(state, id),
        ..SessionDetails::default()
    })
}
