//! Batches unary calls before it hands them to the consensus thread.
//!
//! Waking that thread costs more than parsing a request, and it begins a round of messages for the first call that it
//! sees. So a task lets all connections that are ready have their turn, and then passes on their calls at once. It never
//! waits for calls that have not arrived.

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::{Cell, ProposeError};
use bramah_machine::Request;
use bramah_wire::v1;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::admission::{Congestion, Submission};
use crate::calls::observer::{Observed, Observer};
use crate::translate::{self, propose_failure};

/// A call joins a batch only if that brings its deadline forward by at most this.
const DEADLINE_TOLERANCE: Duration = Duration::from_millis(10);

type Reader = oneshot::Sender<Result<(), v1::Failure>>;
type Writer = oneshot::Sender<v1::Outcome>;

enum Waiting {
    Read(Reader),
    Write(Box<Write>, Writer),
}

pub(crate) struct Write {
    pub(crate) request: Request,
    pub(crate) encoded: Vec<u8>,
    /// It is reported even if its caller goes away.
    pub(crate) observed: Option<Observed>,
}

/// Accepts calls. The queue needs no limit, because the task empties it without waiting for the cell.
pub(crate) struct Batcher(mpsc::UnboundedSender<(Waiting, Instant)>);

impl Batcher {
    /// Starts the task on this runtime. It runs until the batcher is dropped.
    pub(crate) fn spawn(cell: Cell, observer: Observer, congestion: Arc<Congestion>) -> Self {
        let (sender, queue) = mpsc::unbounded_channel();
        tokio::spawn(cell.supervise("single calls", run(cell.clone(), observer, congestion, queue)));
        Self(sender)
    }

    pub(crate) async fn read_barrier(&self, deadline: Instant) -> Result<(), v1::Failure> {
        let (answer, answered) = oneshot::channel();
        let _ = self.0.send((Waiting::Read(answer), deadline));
        answered.await.map_err(|_| stopped(false))?
    }

    pub(crate) async fn propose(&self, write: Write, deadline: Instant) -> Result<v1::Outcome, v1::Failure> {
        let (answer, answered) = oneshot::channel();
        let _ = self.0.send((Waiting::Write(Box::new(write), answer), deadline));
        answered.await.map_err(|_| stopped(true))
    }
}

pub(crate) fn stopped(under_way: bool) -> v1::Failure {
    propose_failure(&ProposeError::Stopping { why: "it was asked to stop".to_owned(), under_way })
}

async fn run(
    cell: Cell,
    observer: Observer,
    congestion: Arc<Congestion>,
    mut queue: mpsc::UnboundedReceiver<(Waiting, Instant)>,
) {
    while let Some((first, deadline)) = queue.recv().await {
        tokio::task::yield_now().await;
        let mut is_alone = may_wait_for_caches(&first, &cell);
        let mut batch = Batch::of(first, deadline);
        while let Ok((call, deadline)) = queue.try_recv() {
            let was_alone = std::mem::replace(&mut is_alone, may_wait_for_caches(&call, &cell));
            if !was_alone && !is_alone && batch.fits(&call, deadline) {
                batch.push(call);
            } else {
                std::mem::replace(&mut batch, Batch::of(call, deadline)).send(&cell, &observer, &congestion);
            }
        }
        batch.send(&cell, &observer, &congestion);
    }
}

/// The leader holds a submission back as a whole, so such a write must not share one with those of other callers.
fn may_wait_for_caches(call: &Waiting, cell: &Cell) -> bool {
    matches!(call, Waiting::Write(write, _) if cell.read(|state| state.may_wait_for_caches(&write.request)))
}

struct Batch {
    deadline: Instant,
    readers: Vec<Reader>,
    writes: Submission<Writer>,
    observed: Vec<Observed>,
    /// Whether the cell may send the requests again. One that it may not would take that from the others.
    retriable: Option<bool>,
}

impl Batch {
    fn of(first: Waiting, deadline: Instant) -> Self {
        let mut batch = Self {
            deadline,
            readers: Vec::new(),
            writes: Submission::default(),
            observed: Vec::new(),
            retriable: None,
        };
        batch.push(first);
        batch
    }

    fn fits(&self, call: &Waiting, deadline: Instant) -> bool {
        let is_alike = match call {
            Waiting::Read(_) => true,
            Waiting::Write(write, _) => {
                self.retriable.is_none_or(|all| all == write.request.identity.recognises_copies())
                    && self.writes.has_room(&write.encoded)
            }
        };
        is_alike && (self.deadline..=self.deadline + DEADLINE_TOLERANCE).contains(&deadline)
    }

    fn push(&mut self, call: Waiting) {
        match call {
            Waiting::Read(answer) => self.readers.push(answer),
            Waiting::Write(write, answer) => {
                self.retriable = Some(write.request.identity.recognises_copies());
                let place = self.writes.push(&write.request, &write.encoded, answer);
                if let Some(observed) = write.observed {
                    observed.submit(place, &mut self.writes.requests, &mut self.observed);
                }
            }
        }
    }

    fn send(self, cell: &Cell, observer: &Observer, congestion: &Arc<Congestion>) {
        let Self { deadline, readers, writes: Submission { requests, calls: writers }, observed, .. } = self;
        if !writers.is_empty() {
            let (done, outcomes) = oneshot::channel();
            let done = observer.report(observed, Box::new(move |outcomes| drop(done.send(outcomes))));
            bramah_cell::internal::submit(cell, requests, deadline, done);
            let congestion = Arc::clone(congestion);
            let submitted = Instant::now();
            // The answers return to this thread together, too.
            tokio::spawn(async move {
                let Ok(outcomes) = outcomes.await else { return };
                if outcomes.is_ok() {
                    congestion.note_answer(submitted.elapsed());
                }
                for (writer, outcome) in writers.into_iter().zip(translate::outcomes(outcomes)) {
                    let _ = writer.send(outcome);
                }
            });
        }
        if !readers.is_empty() {
            let cell = cell.clone();
            tokio::spawn(async move {
                let passed =
                    cell.read_barrier(deadline).await.map(drop).map_err(|error| propose_failure(&error));
                readers.into_iter().for_each(|reader| drop(reader.send(passed.clone())));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use bramah_machine::{Command, Identity};

    use super::*;

    #[test]
    fn no_call_changes_the_deadline_or_the_retries_of_another() {
        let write = |identity| {
            let request = Request { identity, command: Command::PassTime };
            Waiting::Write(
                Box::new(Write { request, encoded: vec![0], observed: None }),
                oneshot::channel().0,
            )
        };
        let (keyed, deadline) = (|| write(Identity::Key(vec![1])), Instant::now() + Duration::from_secs(10));
        let batch = Batch::of(keyed(), deadline);
        assert!(batch.fits(&keyed(), deadline + DEADLINE_TOLERANCE));
        assert!(!batch.fits(&keyed(), deadline + 2 * DEADLINE_TOLERANCE));
        assert!(!batch.fits(&keyed(), deadline - DEADLINE_TOLERANCE));
        assert!(!batch.fits(&write(Identity::Anonymous), deadline));
    }
}
