//! Where requests and reads enter a replica, from its clients and from other replicas. Here they are counted,
//! and refused if too many wait already (guarantee G-11).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bramah_machine::{SessionId, max_batch_bytes};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use super::barrier::Barrier;
use super::submission::Submission;
use crate::config::Tuning;
use crate::error::ProposeError;

/// Requests that this replica's own tasks may have waiting when no more of the clients' are accepted.
/// Otherwise no session, no lock-delay and no handle would end just when there is most to do.
const INTERNAL_REQUESTS: usize = 8_192;

/// Bytes of such requests.
const INTERNAL_BYTES: usize = 1 << 20;

/// While memory is tight, submissions above this size may fill one part in `TIGHT_PART` of the memory limit.
const LARGE_BYTES: usize = 64 << 10;
const TIGHT_PART: u64 = 16;

/// Accepts requests and reads. Clones share the limits.
#[derive(Clone)]
pub(crate) struct Intake {
    submissions: mpsc::UnboundedSender<Submission>,
    barriers: mpsc::UnboundedSender<BarrierRequest>,
    load: Arc<Load>,
}

/// What waits or is under way. It limits the channels, which have no limit of their own.
#[derive(Default)]
struct Load {
    requests: AtomicUsize,
    bytes: AtomicUsize,
    barriers: AtomicUsize,
    /// The replica stops, and accepts nothing more.
    closed: AtomicBool,
    /// Notified when the last request ends after that.
    finished: Notify,
    max_requests: usize,
    max_bytes: usize,
    /// Large submissions are refused while more bytes than this wait.
    max_bytes_for_large: AtomicUsize,
}

/// Asks that this replica's state be brought up to date, and that sessions get new leases.
pub(crate) struct BarrierRequest {
    /// The sessions whose clients were heard.
    pub(crate) sessions_alive: Vec<SessionId>,
    /// Fails at once if this replica does not lead. Another replica asks, and looks for the leader itself.
    pub(crate) only_if_leading: bool,
    pub(crate) asked: Instant,
    pub(crate) deadline: Instant,
    pub(crate) done: oneshot::Sender<Result<Barrier, ProposeError>>,
    /// Set when the intake accepts the request.
    pub(crate) _place: Option<BarrierPlace>,
}

/// Counts as one waiting barrier until it is dropped.
pub(crate) struct BarrierPlace(Arc<Load>);

impl Drop for BarrierPlace {
    fn drop(&mut self) {
        self.0.barriers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Load {
    fn admit(&self, submission: &Submission) -> Result<(), ProposeError> {
        if self.closed.load(Ordering::Relaxed) {
            return Err(ProposeError::stopping(false));
        }
        let count = submission.count as usize;
        let bytes = submission.requests.len();
        let waiting = self.requests.fetch_add(count, Ordering::Relaxed);
        let waiting_bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let (more_requests, more_bytes) =
            if submission.internal { (INTERNAL_REQUESTS, INTERNAL_BYTES) } else { (0, 0) };
        let full = waiting + count > self.max_requests + more_requests
            || waiting_bytes + bytes > self.max_bytes + more_bytes
            || (bytes > LARGE_BYTES
                && !submission.internal
                && waiting_bytes > self.max_bytes_for_large.load(Ordering::Relaxed));
        if full {
            self.release(count, bytes);
            return Err(ProposeError::Overloaded { waiting, retry_after_ms: 50 });
        }
        Ok(())
    }

    fn release(&self, count: usize, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if self.requests.fetch_sub(count, Ordering::SeqCst) == count && self.closed.load(Ordering::SeqCst) {
            self.finished.notify_one();
        }
    }
}

impl Intake {
    /// Returns the intake, and the channels from which [`Proposer`](super::Proposer) and
    /// [`ReadIndexes`](super::ReadIndexes) take what it accepts.
    pub(crate) fn new(
        tuning: &Tuning,
    ) -> (Self, mpsc::UnboundedReceiver<Submission>, mpsc::UnboundedReceiver<BarrierRequest>) {
        let (submissions, submitted) = mpsc::unbounded_channel();
        let (barriers, asked) = mpsc::unbounded_channel();
        let load = Load {
            max_requests: tuning.queue_requests,
            max_bytes: tuning.queue_bytes,
            max_bytes_for_large: AtomicUsize::new(usize::MAX),
            ..Load::default()
        };
        (Self { submissions, barriers, load: Arc::new(load) }, submitted, asked)
    }

    /// Fits the queue to this memory limit, or restores its size.
    pub(crate) fn save_memory(&self, limit: Option<u64>) {
        let bytes = limit.map_or(usize::MAX, |limit| (limit / TIGHT_PART) as usize);
        self.load.max_bytes_for_large.store(bytes, Ordering::Relaxed);
    }

    /// How many requests wait or are under way.
    pub(crate) fn requests_waiting(&self) -> usize {
        self.load.requests.load(Ordering::Relaxed)
    }

    /// How many requests, and how many bytes of them, may wait or be under way.
    pub(super) fn capacity(&self) -> (usize, usize) {
        (self.load.max_requests, self.load.max_bytes)
    }

    /// Accepts requests or refuses them. Their `done` is called exactly once in any case.
    pub(crate) fn submit(&self, mut submission: Submission) {
        let bytes = submission.requests.len();
        let limit = max_batch_bytes(submission.count as usize);
        if bytes > limit {
            return submission.fail(ProposeError::TooLarge { bytes, limit });
        }
        if let Err(overloaded) = self.load.admit(&submission) {
            return submission.fail(overloaded);
        }
        let load = Arc::clone(&self.load);
        let count = submission.count as usize;
        let bytes = submission.requests.len();
        let done = submission.done;
        submission.done = Box::new(move |outcomes| {
            load.release(count, bytes);
            done(outcomes);
        });
        if let Err(mpsc::error::SendError(submission)) = self.submissions.send(submission) {
            submission.fail(ProposeError::stopping(false));
        }
    }

    /// Accepts no more requests, and waits until all accepted ones have ended, but no longer than `limit`.
    pub(crate) async fn finish(&self, limit: Duration) {
        self.load.closed.store(true, Ordering::SeqCst);
        if self.load.requests.load(Ordering::SeqCst) > 0 {
            let _ = tokio::time::timeout(limit, self.load.finished.notified()).await;
        }
    }

    /// Asks for a barrier. The answer comes through the channel in the request.
    pub(crate) fn barrier(&self, request: BarrierRequest) {
        let waiting = self.load.barriers.fetch_add(1, Ordering::Relaxed);
        let place = BarrierPlace(Arc::clone(&self.load));
        // Reads leave half of the places to requests that keep sessions alive (guarantee S-2).
        if waiting < self.load.max_requests * (1 + usize::from(!request.sessions_alive.is_empty())) {
            // If the request can't be sent, it is dropped together with its channel, which tells the caller.
            let _ = self.barriers.send(BarrierRequest { _place: Some(place), ..request });
        } else {
            let _ = request.done.send(Err(ProposeError::Overloaded { waiting, retry_after_ms: 50 }));
        }
    }
}

#[cfg(test)]
mod tests {
    use bramah_machine::{Command, Identity, Request};

    use super::super::submission::Requests;
    use super::*;

    /// Guarantees S-2, L-5: when no more of the clients' requests are taken, the leader can still end
    /// sessions, lock-delays and handles; that has a bound, too.
    #[tokio::test]
    async fn clients_leave_room_for_the_leaders_own() {
        let (intake, mut submitted, _asked) =
            Intake::new(&Tuning { queue_requests: 10, queue_bytes: 10_000, ..Tuning::default() });
        let submit = |internal| {
            let (done, mut outcomes) = oneshot::channel();
            let mut requests = Requests::default();
            let request = Request { identity: Identity::Anonymous, command: Command::PassTime };
            requests.push(&request).expect("it is small");
            let done = Box::new(move |outcome| drop(done.send(outcome)));
            intake.submit(Submission { internal, ..requests.submission(Instant::now(), done) });
            !matches!(outcomes.try_recv(), Ok(Err(ProposeError::Overloaded { .. })))
        };
        assert!((0..10).all(|_| submit(false)) && !submit(false));
        assert!((0..INTERNAL_REQUESTS).all(|_| submit(true)) && !submit(true));
        while let Ok(submission) = submitted.try_recv() {
            submission.succeed(Vec::new());
        }
        assert!(submit(false) && submit(true), "there is room again");
    }

    /// Guarantee G-12.
    #[tokio::test(start_paused = true)]
    async fn a_replica_that_stops_waits_just_until_its_last_request_ends() {
        let (intake, mut submitted, _asked) = Intake::new(&Tuning::default());
        let (began, second) = (Instant::now(), Duration::from_secs(1));
        for _ in 0..2 {
            intake.submit(Submission { count: 1, ..Requests::default().submission(began, Box::new(drop)) });
        }
        let answering = async {
            while let Ok(submission) = submitted.try_recv() {
                tokio::time::sleep(second).await;
                submission.succeed(Vec::new());
            }
        };
        let finishing = async { (intake.finish(9 * second).await, began.elapsed()).1 };
        assert_eq!(tokio::join!(finishing, answering).0, 2 * second);
    }

    #[tokio::test]
    async fn tight_memory_limits_only_large_submissions() {
        let (intake, _submitted, _asked) = Intake::new(&Tuning::default());
        let admits = |bytes| {
            let empty = Requests::default().submission(Instant::now(), Box::new(drop));
            intake.load.admit(&Submission { requests: vec![0; bytes].into(), ..empty }).is_ok()
        };
        intake.save_memory(Some(1 << 20));
        assert_eq!([100_000, 100_000, 100].map(admits), [true, false, true]);
        intake.save_memory(None);
        assert!(admits(100_000));
    }

    /// Guarantee S-2: when no more reads are taken, KeepAlives still are.
    #[tokio::test]
    async fn reads_leave_room_for_keep_alives() {
        let (intake, _submitted, mut asked) =
            Intake::new(&Tuning { queue_requests: 10, ..Tuning::default() });
        let ask = |sessions_alive: Vec<SessionId>| {
            let (done, mut passed) = oneshot::channel();
            let now = Instant::now();
            let request = BarrierRequest {
                sessions_alive,
                only_if_leading: false,
                asked: now,
                deadline: now,
                done,
                _place: None,
            };
            intake.barrier(request);
            // Refused at once, or waiting.
            !matches!(passed.try_recv(), Ok(Err(ProposeError::Overloaded { .. })))
        };
        assert!((0..10).all(|_| ask(Vec::new())) && !ask(Vec::new()));
        assert!((0..10).all(|_| ask(vec![SessionId(1)])) && !ask(vec![SessionId(1)]));
        while asked.try_recv().is_ok() {}
        assert!(ask(Vec::new()), "those that were passed have left their places");
    }
}
