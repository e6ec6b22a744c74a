//! KeepAlives: the leader extends the lease for each of them, and many share one request to it.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_machine::SessionId;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::completion_queue::CompletionQueue;
use super::replies::Outgoing;
use crate::front::opening::expired;
use crate::metrics::{Arrival, RequestKind, RequestOutcome};

/// How long a KeepAlive waits for the leader. It is answered in any case, because the client takes a second
/// of silence for a dead replica.
const LIMIT: Duration = Duration::from_millis(800);

/// After one request to the leader, further KeepAlives wait this long for others. Otherwise thousands of idle
/// sessions would cause requests to the leader without a pause, and from there to all replicas.
const BATCH_WINDOW: Duration = Duration::from_millis(100);

/// The KeepAlives of all streams.
#[derive(Clone)]
pub(in crate::front) struct KeepAlives {
    cell: Cell,
    completions: CompletionQueue,
    schedule: Arc<RequestSchedule>,
}

/// When the next KeepAlives may ask the leader: the time of the last turn.
#[derive(Default)]
struct RequestSchedule(Mutex<Option<Instant>>);

impl RequestSchedule {
    /// The time for a KeepAlive that arrives now: immediately if there was none for a while.
    fn next(&self, now: Instant) -> Instant {
        let mut last = self.0.lock();
        match *last {
            Some(turn) if turn >= now => turn,
            before => *last.insert(before.map_or(now, |before| now.max(before + BATCH_WINDOW))),
        }
    }
}

impl KeepAlives {
    pub(in crate::front) fn new(cell: Cell, completions: CompletionQueue) -> Self {
        KeepAlives { cell, completions, schedule: Arc::default() }
    }

    /// Has the leader extend the lease, and tells the client the result, or that the session has ended.
    pub(super) async fn answer(self, id: SessionId, out: mpsc::UnboundedSender<Outgoing>, arrival: Arrival) {
        let asked = Instant::now();
        sleep_until(self.schedule.next(asked)).await;
        let renewed = self.cell.renew_leases(vec![id], asked + LIMIT).await;
        let outcome = match &renewed {
            Ok(renewal) if renewal.lapsed.contains(&id) => RequestOutcome::Refused,
            Ok(_) => RequestOutcome::Ok,
            Err(_) => RequestOutcome::Unavailable,
        };
        arrival.count_now(RequestKind::KeepAlive, outcome);
        let answer = match renewed {
            Ok(renewal) if renewal.lapsed.contains(&id) => Outgoing::Ended(expired(id)),
            // The shortest lease of all sessions that were renewed together.
            Ok(renewal) => {
                let own_ms = self.cell.read(|state| state.session(id).map_or(0, |session| session.lease_ms));
                Outgoing::Lease(renewal.granted_ms.max(own_ms))
            }
            // Without a leader, the client continues to ask, here or at other replicas, until its own lease
            // runs out.
            Err(_) => Outgoing::Lease(0),
        };
        // The end of a session is the last message on its stream, so it must not be sent before the outcomes
        // of calls.
        self.completions.after_all(out, answer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guarantees S-2, S-7: who comes alone is answered at once, and thousands together ask the leader few times.
    #[test]
    fn many_share_a_turn_and_one_does_not_wait() {
        let begun = Instant::now();
        let schedule = RequestSchedule::default();
        let mut asked: Vec<Duration> = (0..1_000)
            .map(|count| begun + Duration::from_micros(997) * count)
            .map(|now| {
                let turn = schedule.next(now);
                assert!(turn >= now && turn - now < BATCH_WINDOW);
                turn - begun
            })
            .collect();
        asked.dedup();
        assert_eq!(asked.len(), 11, "{asked:?}");
        let later = begun + Duration::from_secs(5);
        assert_eq!(schedule.next(later), later);
    }
}
