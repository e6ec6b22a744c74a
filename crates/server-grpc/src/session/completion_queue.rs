//! Passes outcomes from the thread of consensus to the thread of the fronts.
//!
//! Waking another thread needs a system call, and a log entry completes the calls of many streams. So all
//! their outcomes go to the other thread together, where a task passes them on to the streams.

use std::sync::Arc;

use bramah_cell::internal::Respond;
use bramah_server_front::admission::Congestion;
use bramah_server_front::reports::metrics::Arrival;
use tokio::sync::mpsc;

use super::Call;
use super::replies::{Outbox, Outgoing};

/// How many outcomes the task passes on before other tasks get their turn.
const AT_ONCE: usize = 256;

/// A stream with the outcomes of the calls in one of its messages, or with the end of its session.
type Completion = (Outbox, Outgoing);

/// Accepts outcomes. Clones share the queue. It needs no limit of its own, because each stream limits its
/// calls in flight.
#[derive(Clone)]
pub(super) struct CompletionQueue(mpsc::UnboundedSender<Completion>);

impl CompletionQueue {
    /// Starts the task on this runtime. It runs until all clones are dropped.
    pub(super) fn spawn(congestion: Arc<Congestion>) -> Self {
        let (completions, queued) = mpsc::unbounded_channel();
        tokio::spawn(forward(queued, congestion));
        Self(completions)
    }

    /// Accepts the outcomes of these calls.
    pub(super) fn callback(&self, stream: Outbox, calls: Vec<Call>, arrival: Arrival) -> Respond {
        let completions = self.clone();
        Box::new(move |outcomes| {
            // What the answers wait for the client is not counted.
            let took = arrival.elapsed();
            completions.after_all(stream, Outgoing::Outcomes(calls, arrival, took, outcomes));
        })
    }

    /// Sends this to the stream after all outcomes that are already in the queue.
    pub(super) fn after_all(&self, stream: Outbox, out: Outgoing) {
        // If the task has ended, the fronts and their streams have, too.
        let _ = self.0.send((stream, out));
    }
}

async fn forward(mut queued: mpsc::UnboundedReceiver<Completion>, congestion: Arc<Congestion>) {
    let mut gathered = Vec::new();
    while queued.recv_many(&mut gathered, AT_ONCE).await > 0 {
        let latencies = gathered.iter().filter_map(|(_, out)| match *out {
            Outgoing::Outcomes(_, _, took, Ok(_)) => Some(took),
            _ => None,
        });
        if let Some(longest) = latencies.max() {
            congestion.note_answer(longest);
        }
        for (stream, out) in gathered.drain(..) {
            stream.send(out);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bramah_machine::{Command, EndSession, Identity, Principal, Request};
    use bramah_server_front::testing::{alone, connection, front};
    use bramah_server_front::translate::{Caller, Work, work_for};
    use bramah_wire::v1;
    use tokio::time::Instant;

    use super::*;
    use crate::session::{Session, StreamContext, begin};

    /// A session that has written a file, and the receiver of what its stream sends.
    async fn after_a_call(
        context: &Arc<StreamContext>,
        end: bool,
    ) -> (Session, futures_channel::mpsc::UnboundedReceiver<Box<Outgoing>>) {
        let open = v1::OpenSession { nonce: vec![7; 16].into(), ..v1::OpenSession::default() };
        let open = v1::SessionRequest { open: Some(open), ..v1::SessionRequest::default() };
        let (out, told) = Outbox::new();
        let connection = connection(1);
        let identity = connection.certified.clone().map_err(|_| unreachable!());
        let begun = begin(context, &connection, identity, &open, out, &Arc::default()).await;
        let (mut session, _) = begun.expect("a session opens");
        let set = v1::SetContents { path: "/f".to_owned(), ..v1::SetContents::default() };
        let operation = Some(v1::operation::Operation::SetContents(set));
        let call =
            v1::SessionCall { number: 1, operation: Some(v1::Operation { operation }), ..Default::default() };
        let message = v1::SessionRequest { calls: vec![call], end, ..v1::SessionRequest::default() };
        assert_eq!(session.process(message), end);
        (session, told)
    }

    /// Guarantee S-3: the end of a session is sent after the outcomes of its calls, even if these are still in
    /// the queue. This applies both if the client ends the session and if a KeepAlive finds that it has ended.
    #[tokio::test]
    async fn an_end_does_not_overtake_outcomes() {
        for as_asked in [true, false] {
            let folder = tempfile::tempdir().expect("a folder");
            let (completions, queued) = mpsc::unbounded_channel();
            let (cell, completions) = (alone(folder.path()).await, CompletionQueue(completions));
            let context = StreamContext::with(front(cell), completions);
            let (mut session, mut told) = after_a_call(&context, as_asked).await;
            if as_asked {
                session.client.finish().await;
            } else {
                let end = Command::EndSession(EndSession { session: session.client.session });
                let request = Request { identity: Identity::Anonymous, command: end };
                let deadline = Instant::now() + Duration::from_secs(30);
                let ended = context.front.cell.propose(&request, deadline).await.expect("it is proposed");
                ended.expect("it is ended");
                session.process(v1::SessionRequest { keep_alive: true, ..v1::SessionRequest::default() });
            }
            let both = async {
                while queued.len() < 2 {
                    // Like a client, ask again if the cell was too slow for the KeepAlive.
                    if told.try_recv().is_ok_and(|out| matches!(*out, Outgoing::Lease(0))) {
                        session.process(v1::SessionRequest { keep_alive: true, ..Default::default() });
                    }
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(30), both).await.expect("the end goes their way");
            // Only now does the task forward anything.
            tokio::spawn(forward(queued, Arc::default()));
            let mut said = Vec::new();
            while said.last() != Some(&"the end") {
                match *told.recv().await.expect("it ends with the end") {
                    Outgoing::Outcomes(..) => said.push("outcomes"),
                    Outgoing::Ended(_) => said.push("the end"),
                    _ => {}
                }
            }
            assert_eq!(said, ["outcomes", "the end"]);
            context.front.cell.stop().await;
        }
    }

    #[tokio::test]
    async fn a_listing_of_the_tree_pauses_after_a_late_write() {
        let folder = tempfile::tempdir().expect("a folder");
        let front = front(alone(folder.path()).await);
        let completions = CompletionQueue::spawn(Arc::clone(&front.admission.congestion));
        let (out, mut told) = Outbox::new();
        tokio::time::pause();
        for (latency_ms, pauses) in [(1, false), (50, true)] {
            let outcomes = Ok(bramah_cell::internal::Responses { list: Vec::new(), tried_before: false });
            let (arrival, took) = (front.observer.arrival(), Duration::from_millis(latency_ms));
            completions.after_all(out.clone(), Outgoing::Outcomes(Vec::new(), arrival, took, outcomes));
            told.recv().await.unwrap();
            let page =
                v1::ReadDirectory { path: "/".to_owned(), after: "a".to_owned(), ..Default::default() };
            let operation = v1::Operation { operation: Some(v1::operation::Operation::ReadDirectory(page)) };
            let Ok(Work::Read(read)) = work_for(&front.cell, Some(operation)) else { panic!("it is a read") };
            assert!(read.is_long());
            let (caller, began) =
                (Caller { principal: Principal::anonymous(), session: None }, Instant::now());
            front.read_long(caller, read, began + Duration::from_secs(60)).await;
            assert_eq!(!began.elapsed().is_zero(), pauses);
        }
    }
}
