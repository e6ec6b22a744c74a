//! Answers the KeepAlives of streams.

use bramah_cell::Cell;
use bramah_cell::internal::serving;
use bramah_machine::SessionId;
use bramah_wire::v1::failure::Code;

use super::completion_queue::CompletionQueue;
use super::replies::{Outbox, Outgoing};
use crate::front::opening::expired;
use crate::front::translate::failure;
use crate::grpc::renewals;
use crate::metrics::{Arrival, RequestKind};

const THROTTLED: &str = "this replica cannot renew leases in time near its memory limit; use another replica";

pub(super) struct KeepAlive {
    pub(super) session: SessionId,
    pub(super) out: Outbox,
    pub(super) arrival: Arrival,
}

/// Has the leader extend the leases, and tells each client the result, or that its session has ended.
pub(super) async fn answer_all(cell: Cell, completions: CompletionQueue, batch: Vec<KeepAlive>) {
    let sessions: Vec<_> = batch.iter().map(|keep_alive| keep_alive.session).collect();
    let mut leases = renewals::renew(&cell, &sessions).await.into_iter().flatten();
    let is_unreliable = serving(&cell).sheds_sessions;
    for KeepAlive { session, out, arrival } in batch {
        let lease_ms = leases.next();
        arrival.count_now(RequestKind::KeepAlive, renewals::outcome(lease_ms));
        match lease_ms {
            Some(Some(lease_ms)) => out.send(Outgoing::Lease(lease_ms)),
            // The end of a session is the last message on its stream, so it must not overtake the outcomes of calls.
            Some(None) => completions.after_all(out, Outgoing::Ended(expired(session))),
            None if is_unreliable => {
                out.send(Outgoing::Ended(failure(Code::Unavailable, THROTTLED.to_owned())))
            }
            // Without a leader, the client continues to ask, here or at other replicas, until its own lease runs out.
            None => out.send(Outgoing::Lease(0)),
        }
    }
}
