//! Answers the KeepAlives of streams.

use bramah_cell::Cell;
use bramah_cell::internal::serving;
use bramah_machine::SessionId;
use bramah_wire::v1::failure::Code;

use super::completion_queue::CompletionQueue;
use super::replies::{Outbox, Outgoing};
use crate::front::keep_alive_batcher::KeepAliveBatcher;
use crate::front::opening::expired;
use crate::front::translate::failure;
use crate::grpc::renewals;
use crate::metrics::{Arrival, RequestKind};

const THROTTLED: &str = "this replica cannot renew leases in time near its memory limit; use another replica";

/// The KeepAlives of all streams.
#[derive(Clone)]
pub(in crate::grpc) struct KeepAlives(KeepAliveBatcher<KeepAlive>);

struct KeepAlive {
    session: SessionId,
    out: Outbox,
    arrival: Arrival,
}

impl KeepAlives {
    /// Starts their task on this runtime.
    pub(in crate::grpc) fn new(cell: Cell, completions: CompletionQueue) -> Self {
        KeepAlives(KeepAliveBatcher::spawn(move |batch| answer_all(cell.clone(), completions.clone(), batch)))
    }

    /// Has the leader extend the lease, and tells the client the result, or that the session has ended.
    pub(super) fn answer(&self, session: SessionId, out: Outbox, arrival: Arrival) {
        self.0.push(KeepAlive { session, out, arrival });
    }
}

async fn answer_all(cell: Cell, completions: CompletionQueue, batch: Vec<KeepAlive>) {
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
