//! Answers the KeepAlives of streams.

use std::pin::pin;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_cell::internal::serving;
use bramah_machine::SessionId;
use bramah_machine::planted::{self, Bug};
use bramah_server_front::opening::expired;
use bramah_server_front::reports::metrics::{Arrival, RequestKind};
use bramah_server_front::translate::failure;
use bramah_wire::v1::failure::Code;
use tokio::time::timeout;

use super::completion_queue::CompletionQueue;
use super::replies::{Outbox, Outgoing};
use crate::renewals;

/// A client takes 0.9 s of silence for a dead replica, and its KeepAlive may have waited 0.1 s for the batch.
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_millis(700);

const THROTTLED: &str = "this replica cannot renew leases in time near its memory limit; use another replica";

pub(super) struct KeepAlive {
    pub(super) session: SessionId,
    pub(super) out: Outbox,
    pub(super) arrival: Arrival,
}

/// Has the leader extend the leases, and tells each client the result, or that its session has ended.
pub(super) async fn answer_all(cell: Cell, completions: CompletionQueue, batch: Vec<KeepAlive>) {
    let mut leases = renew(&cell, &batch).await.into_iter().flatten();
    let is_unreliable = serving(&cell).sheds_sessions;
    for KeepAlive { session, out, arrival } in batch {
        let lease_ms = leases.next();
        arrival.count_now(RequestKind::KeepAlive, renewals::outcome(lease_ms));
        match lease_ms {
            Some(Some(lease_ms)) => out.send(Outgoing::Lease(lease_ms)),
            // The end of a session is the last message on its stream, so it must not overtake the outcomes of calls.
            Some(None) => completions.after_all(out, Outgoing::Ended(expired(&cell, session))),
            None if is_unreliable => {
                out.send(Outgoing::Ended(failure(Code::Unavailable, THROTTLED.to_owned())))
            }
            // Without a leader, the client continues to ask, here or at other replicas, until its own lease runs out.
            None => out.send(Outgoing::Lease(0)),
        }
    }
}

/// Shows the clients that this replica is alive while it waits for the leader. `None` if it gets no leases.
async fn renew(cell: &Cell, batch: &[KeepAlive]) -> Option<Vec<Option<u32>>> {
    let sessions: Vec<_> = batch.iter().map(|keep_alive| keep_alive.session).collect();
    let mut renewing = pin!(renewals::renew(cell, &sessions));
    loop {
        match timeout(SIGN_OF_LIFE_EVERY, &mut renewing).await {
            Ok(leases) => return leases.ok(),
            Err(_) if serving(cell).sheds_sessions || planted::is(Bug::SlowRenewalFails) => return None,
            Err(_) => batch.iter().for_each(|keep_alive| keep_alive.out.send(Outgoing::SignOfLife)),
        }
    }
}
