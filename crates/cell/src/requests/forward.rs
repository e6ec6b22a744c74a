//! Forwards the requests and reads of a follower's clients to the leader, on streams whose messages carry
//! lists both ways. `peer_service::forwarded` is the leader's end.

use std::collections::HashMap;
use std::sync::Arc;

use bramah_machine::SessionId;
use bramah_machine::internal::{Response, decode_responses};
use bramah_wire::v1::{self, ForwardReply, ForwardRequest, ForwardedBatch, ForwardedOutcomes};
use parking_lot::Mutex;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::Status;

use super::barrier::Barrier;
use super::deadline_timer::{DEADLINE_GRAIN, DeadlineTimer};
use super::leases::Handover;
use super::submission::Submission;
use crate::consensus::ReplicaId;
use crate::error::ProposeError;
use crate::peers::codec::{decode, encode};
use crate::peers::{Body, Lane, PeerAddresses, PeerNetwork};
use crate::spans::{OpenSpan, SpanRecorder};

/// Bytes gathered into one message to the leader, above which the next message begins.
const MESSAGE_BYTES: usize = 1 << 20;

enum Forwarded {
    Submissions(Vec<Submission>),
    /// The channel closes without an answer if the leader refuses, or the stream ends.
    Barrier(v1::Barrier, oneshot::Sender<Barrier>),
}

/// The sending end of a stream. Dropping it ends the stream.
struct Forwarder {
    leader: ReplicaId,
    lane: Lane,
    outbox: mpsc::UnboundedSender<Forwarded>,
    /// Also ends a stream that the leader has not accepted yet.
    _wanted: oneshot::Sender<()>,
}

/// The streams to the leader. New ones are made when the leader changes and when a stream breaks.
#[derive(Clone)]
pub(crate) struct Forwarders {
    network: PeerNetwork,
    returned: mpsc::UnboundedSender<Vec<Submission>>,
    spans: SpanRecorder,
    /// One stream for writes, and one for read indexes and leases.
    streams: Arc<Mutex<Vec<Forwarder>>>,
}

impl Forwarders {
    /// `returned` receives the requests that were not executed, or may safely be proposed again.
    pub(crate) fn new(
        network: PeerNetwork,
        returned: mpsc::UnboundedSender<Vec<Submission>>,
        spans: SpanRecorder,
    ) -> Self {
        Self { network, returned, spans, streams: Arc::default() }
    }

    /// Sends this on a stream to the leader, or returns it if the stream has just ended. Called on the runtime of consensus.
    fn send(&self, leader: ReplicaId, lane: Lane, forwarded: Forwarded) -> Result<(), SendError<Forwarded>> {
        let mut streams = self.streams.lock();
        streams.retain(|stream| stream.leader == leader && !stream.outbox.is_closed());
        if let Some(stream) = streams.iter().find(|stream| stream.lane == lane) {
            return stream.outbox.send(forwarded);
        }
        let (outbox, inbox) = mpsc::unbounded_channel();
        let (_wanted, left) = oneshot::channel();
        let sent = outbox.send(forwarded);
        tokio::spawn(self.clone().run(leader, lane, inbox, left));
        streams.push(Forwarder { leader, lane, outbox, _wanted });
        sent
    }

    /// Sends them, or returns them if the stream has ended.
    pub(super) fn submit(
        &self,
        leader: ReplicaId,
        submissions: Vec<Submission>,
    ) -> Result<(), Vec<Submission>> {
        match self.send(leader, Lane::Data, Forwarded::Submissions(submissions)) {
            Err(SendError(Forwarded::Submissions(submissions))) => Err(submissions),
            _ => Ok(()),
        }
    }

    /// Asks the leader for a read index and for leases.
    pub(crate) async fn barrier(
        &self,
        leader: ReplicaId,
        sessions: Vec<SessionId>,
        handover: Option<&Handover>,
    ) -> Option<Barrier> {
        let barrier = v1::Barrier {
            id: 0,
            sessions_alive: sessions.into_iter().map(|id| id.0).collect(),
            follower: self.network.replica,
            vote: self.network.log.vote().map(|vote| vote.to_body()).unwrap_or_default(),
            handover: handover.and_then(|it| encode(it).ok()).unwrap_or_default(),
        };
        let (done, answered) = oneshot::channel();
        let _ = self.send(leader, Lane::Sessions, Forwarded::Barrier(barrier, done));
        answered.await.ok()
    }

    /// Ends the streams to every replica but this one. The requests on them come back.
    pub(crate) fn leave_unless(&self, leader: Option<ReplicaId>) {
        self.streams.lock().retain(|stream| Some(stream.leader) == leader);
    }

    async fn run(
        self,
        leader: ReplicaId,
        lane: Lane,
        mut inbox: mpsc::UnboundedReceiver<Forwarded>,
        left: oneshot::Receiver<()>,
    ) {
        let mut stream = Unanswered { spans: self.spans.clone(), ..Unanswered::default() };
        if let Err(status) = self.carry(leader, lane, &mut inbox, left, &mut stream).await {
            tracing::info!(leader, code = ?status.code(), status = status.message(), "the stream to the leader ended");
        }
        // From here on nobody can add anything, and what is in the channel goes back.
        inbox.close();
        let mut again = stream.end();
        while let Ok(forwarded) = inbox.try_recv() {
            if let Forwarded::Submissions(submissions) = forwarded {
                again.extend(submissions);
            }
        }
        if let Err(SendError(again)) = self.returned.send(again) {
            again.into_iter().for_each(|submission| submission.fail(ProposeError::stopping(true)));
        }
    }

    async fn carry(
        &self,
        leader: ReplicaId,
        lane: Lane,
        inbox: &mut mpsc::UnboundedReceiver<Forwarded>,
        left: oneshot::Receiver<()>,
        stream: &mut Unanswered,
    ) -> Result<(), Status> {
        let (messages, outbound) = mpsc::channel(16);
        let outbound = tokio_stream::wrappers::ReceiverStream::new(outbound);
        let opening = async { self.network.client(leader, lane).await?.forward(outbound).await };
        let mut replies = tokio::select! {
            biased;
            _ = left => return Ok(()),
            opened = self.network.answer_of(leader, opening) => opened?.into_inner(),
        };
        let mut gathered = Vec::new();
        loop {
            tokio::select! {
                count = inbox.recv_many(&mut gathered, 256) => {
                    if count == 0 {
                        return Ok(());
                    }
                    for message in stream.pack(self.network.cell_id, gathered.drain(..)) {
                        messages.send(message).await.map_err(|_| Status::cancelled("the leader closed the connection"))?;
                    }
                }
                reply = replies.message() => match reply? {
                    Some(reply) => stream.settle(reply)?,
                    None => return Ok(()),
                },
                () = stream.timer.due() => stream.expire(&self.network.addresses),
            }
        }
    }
}

/// A submission that the leader has, and the outcomes that have arrived for it.
struct Sent {
    submission: Submission,
    outcomes: Vec<Response>,
    /// The spans of traced requests. They end when this is dropped.
    _spans: Vec<OpenSpan>,
}

/// What was sent and is not answered yet. The intake limits how much this can be.
#[derive(Default)]
struct Unanswered {
    next_id: u64,
    batches: HashMap<u64, Sent>,
    barriers: HashMap<u64, oneshot::Sender<Barrier>>,
    /// Submissions that the leader did not execute, to be sent to another one.
    refused: Vec<Submission>,
    timer: DeadlineTimer,
    spans: SpanRecorder,
}

impl Unanswered {
    /// Messages that carry all of it.
    fn pack(&mut self, cell_id: u64, gathered: impl Iterator<Item = Forwarded>) -> Vec<ForwardRequest> {
        let mut messages = vec![ForwardRequest { cell_id, ..ForwardRequest::default() }];
        let mut bytes = 0;
        for forwarded in gathered {
            match forwarded {
                Forwarded::Submissions(submissions) => {
                    for submission in submissions {
                        bytes += submission.requests.len();
                        if bytes > MESSAGE_BYTES {
                            bytes = submission.requests.len();
                            messages.push(ForwardRequest { cell_id, ..ForwardRequest::default() });
                        }
                        let batch = self.send_batch(submission);
                        messages.last_mut().expect("there is always one").batches.push(batch);
                    }
                }
                Forwarded::Barrier(barrier, done) => {
                    self.next_id += 1;
                    self.barriers.insert(self.next_id, done);
                    let barrier = v1::Barrier { id: self.next_id, ..barrier };
                    messages.last_mut().expect("there is always one").barriers.push(barrier);
                }
            }
        }
        messages
    }

    fn send_batch(&mut self, submission: Submission) -> ForwardedBatch {
        self.next_id += 1;
        self.timer.set(submission.deadline);
        let (spans, traceparents) = submission.traced.forward(&self.spans);
        let batch = ForwardedBatch {
            id: self.next_id,
            count: submission.count,
            requests: submission.requests.clone(),
            in_parts: true,
            traceparents,
        };
        self.batches.insert(self.next_id, Sent { submission, outcomes: Vec::new(), _spans: spans });
        batch
    }

    fn settle(&mut self, reply: ForwardReply) -> Result<(), Status> {
        reply.barriers.into_iter().try_for_each(|answer| self.settle_barrier(answer))?;
        reply.outcomes.into_iter().try_for_each(|answer| self.settle_batch(answer))?;
        if self.refused.is_empty() {
            return Ok(());
        }
        // That replica does not lead any more. This ends the stream, and the proposer finds out who leads
        // now.
        Err(Status::failed_precondition("the replica is no longer the leader"))
    }

    fn settle_barrier(&mut self, answer: v1::BarrierAnswer) -> Result<(), Status> {
        let Some(done) = self.barriers.remove(&answer.id) else { return Ok(()) };
        if !answer.failure.is_empty() {
            return decode::<ProposeError>(&answer.failure).map(drop);
        }
        let lapsed = answer.lapsed.into_iter().map(SessionId).collect();
        let _ = done.send(Barrier { index: answer.index, lapsed, granted_ms: answer.granted_ms });
        Ok(())
    }

    fn settle_batch(&mut self, answer: ForwardedOutcomes) -> Result<(), Status> {
        let Some(sent) = self.batches.remove(&answer.id) else { return Ok(()) };
        if answer.failure.is_empty() {
            return self.take_outcomes(sent, &answer);
        }
        let submission = sent.submission;
        match decode(&answer.failure) {
            Ok(ProposeError::NotLeader | ProposeError::Stopping { under_way: false, .. }) => {
                self.refused.push(submission)
            }
            Ok(error @ (ProposeError::LeaderLost | ProposeError::Stopping { .. })) => {
                self.refused.extend(submission.retry_or_fail(error))
            }
            Ok(error) => submission.fail(error),
            Err(status) => {
                submission.fail(ProposeError::LeaderLost);
                return Err(status);
            }
        }
        Ok(())
    }

    /// Answers the callers of a submission once the outcomes of all its requests have arrived.
    fn take_outcomes(&mut self, mut sent: Sent, answer: &ForwardedOutcomes) -> Result<(), Status> {
        let count = sent.submission.count as usize;
        let list = decode_responses(&answer.outcomes).unwrap_or_default();
        let came = list.len();
        sent.outcomes.extend(list);
        match answer.more {
            true if came > 0 && sent.outcomes.len() < count => drop(self.batches.insert(answer.id, sent)),
            false if sent.outcomes.len() == count => sent.submission.succeed(sent.outcomes),
            _ => {
                sent.submission.fail(ProposeError::LeaderLost);
                return Err(Status::invalid_argument("the leader's response cannot be decoded"));
            }
        }
        Ok(())
    }

    fn expire(&mut self, addresses: &PeerAddresses) {
        let now = Instant::now();
        let overdue = self.batches.extract_if(|_, sent| sent.submission.deadline <= now);
        for submission in overdue.map(|(_, sent)| sent.submission) {
            let waited = now - submission.submitted;
            submission.fail(ProposeError::Deadline { waited, members: addresses.describe() });
        }
        if let Some(next) = self.batches.values().map(|sent| sent.submission.deadline).min() {
            self.timer.set(next.max(now + DEADLINE_GRAIN));
        }
    }

    /// Called when the stream has ended. Returns what may be proposed again, oldest first. The callers of the
    /// rest are told that it may have been executed.
    fn end(self) -> Vec<Submission> {
        let mut left: Vec<_> = self.batches.into_iter().collect();
        left.sort_by_key(|(id, _)| *id);
        let again =
            left.into_iter().filter_map(|(_, sent)| sent.submission.retry_or_fail(ProposeError::LeaderLost));
        self.refused.into_iter().chain(again).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bramah_machine::{Answer, Identity, Principal, encode_outcomes};

    use super::super::submission::{Outcomes, Requests};
    use super::*;

    type Told = oneshot::Receiver<Result<Outcomes, ProposeError>>;

    /// Sends so many requests of one caller.
    fn send(stream: &mut Unanswered, identity: &Identity, count: usize) -> (ForwardedBatch, Told) {
        let (done, told) = oneshot::channel();
        let mut requests = Requests::default();
        for _ in 0..count {
            let command = bramah_machine::Command::PassTime;
            let request = bramah_machine::Request { identity: identity.clone(), command };
            requests.push(&request).expect("it is small");
        }
        let done = Box::new(move |outcomes| drop(done.send(outcomes)));
        let submission = requests.submission(Instant::now() + Duration::from_secs(60), done);
        (stream.send_batch(submission), told)
    }

    fn part(id: u64, outcomes: usize, more: bool) -> ForwardedOutcomes {
        let outcomes = encode_outcomes(&vec![Ok(Answer::Done); outcomes]).expect("it is encoded").into();
        ForwardedOutcomes { id, outcomes, more, ..ForwardedOutcomes::default() }
    }

    /// Guarantee S-6: what the leader may have done comes back to be sent again only if a copy of it is
    /// recognised.
    #[test]
    fn only_what_is_recognised_is_sent_again() {
        let ann = Principal::named("ann").expect("a name");
        for (identity, again) in [
            (Identity::Anonymous, false),
            (Identity::sessionless(ann.clone(), None), false),
            (Identity::sessionless(ann, Some(b"key".to_vec())), true),
            (Identity::Key(b"key".to_vec()), true),
            (Identity::Session { session: SessionId(1), number: 1, confirmed: 0 }, true),
        ] {
            let mut stream = Unanswered::default();
            let (_, mut told) = send(&mut stream, &identity, 1);
            let back = stream.end();
            assert_eq!(back.len(), usize::from(again), "{identity:?}");
            if !again {
                assert_eq!(
                    told.try_recv().expect("it is told"),
                    Err(ProposeError::LeaderLost),
                    "{identity:?}"
                );
            }
        }
    }

    /// Outcomes may come in parts, with others' between them, or all at once as from a leader of an earlier
    /// version.
    #[test]
    fn outcomes_are_told_when_all_are_here() {
        let mut stream = Unanswered::default();
        let (sent, mut told) = send(&mut stream, &Identity::Anonymous, 3);
        let (other, mut other_told) = send(&mut stream, &Identity::Anonymous, 2);
        assert!(sent.in_parts);
        stream.settle_batch(part(sent.id, 2, true)).expect("a part");
        stream.settle_batch(part(other.id, 2, false)).expect("all of it");
        assert_eq!(other_told.try_recv().expect("it is told").expect("it was done").list.len(), 2);
        assert!(told.try_recv().is_err());
        stream.settle_batch(part(sent.id, 1, false)).expect("the rest");
        assert_eq!(told.try_recv().expect("it is told").expect("it was done").list.len(), 3);
    }

    /// Too few, too many, or none at a time: no answer, and no waiting for ever.
    #[test]
    fn parts_that_make_no_answer_end_the_stream() {
        for parts in [vec![(2, false)], vec![(4, false)], vec![(2, true), (0, true)], vec![(3, true)]] {
            let mut stream = Unanswered::default();
            let (sent, mut told) = send(&mut stream, &Identity::Anonymous, 3);
            let settled: Result<Vec<_>, _> =
                parts.iter().map(|(count, more)| stream.settle_batch(part(sent.id, *count, *more))).collect();
            assert!(settled.is_err(), "{parts:?}");
            assert_eq!(told.try_recv().expect("it is told"), Err(ProposeError::LeaderLost), "{parts:?}");
        }
    }
}
