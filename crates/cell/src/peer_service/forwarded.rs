//! The leader's end of the streams on which followers forward requests and reads (`requests::forward`).
//! Submits what arrives, and answers in messages of limited size, each request as soon as it is done.

use std::collections::VecDeque;
use std::task::{Poll, ready};
use std::time::Duration;

use bramah_machine::internal::{Response, encode_responses};
use bramah_machine::planted::{self, Bug};
use bramah_machine::{SessionId, check_requests};
use bramah_wire::v1::{self, ForwardReply, ForwardRequest, ForwardedBatch, ForwardedOutcomes};
use bytes::Bytes;
use futures_util::Stream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::{Status, Streaming};

use super::PeerService;
use crate::error::ProposeError;
use crate::peers::Body;
use crate::peers::codec::{MAX_MESSAGE_BYTES, encode};
use crate::requests::{BarrierRequest, Intake, Responses, Submission, Traced};

/// How long the leader tries to execute requests from a follower. The follower knows the deadline of the
/// caller.
const LEADER_LIMIT: Duration = Duration::from_secs(60);

/// Answers share a message up to this size. A longer answer has a message of its own.
const REPLY_BYTES: usize = 1 << 20;

/// How many outcomes one part contains. Each may name two nodes, with 4 KiB each, so a part stays far below
/// the limit of a message.
const OUTCOMES_PER_PART: usize = 256;

/// The longest outcomes for a follower that does not accept them in parts. The rest of the message is for the
/// fields around them.
const MAX_WHOLE_BYTES: usize = MAX_MESSAGE_BYTES - (64 << 10);

/// About how many bytes the numbers and tags of one answer take.
const ANSWER_BYTES: usize = 40;

enum Answer {
    Batch(ForwardedOutcomes),
    Barrier(v1::BarrierAnswer),
}

impl Answer {
    /// About how many bytes of a message it takes.
    fn bytes(&self) -> usize {
        ANSWER_BYTES
            + match self {
                Answer::Batch(outcomes) => outcomes.outcomes.len() + outcomes.failure.len(),
                Answer::Barrier(barrier) => 8 * barrier.lapsed.len() + barrier.failure.len(),
            }
    }
}

impl PeerService {
    /// The read index, if the follower's vote is enough to confirm it.
    async fn confirm_by_vote(&self, barrier: &v1::Barrier) -> Option<u64> {
        // Leases are renewed by the task behind the intake.
        if barrier.vote.is_empty() || !barrier.sessions_alive.is_empty() || !self.elections.leads() {
            return None;
        }
        let vote = Body::from_body(&barrier.vote).ok()?;
        let index = self.network.confirmations.read_index_with(&self.raft, barrier.follower, vote);
        self.unless_stopped(index).await.ok()?
    }
}

/// Submits what arrives, and answers in lists.
pub(super) fn answer_forwarded(
    leader: PeerService,
    requests: Streaming<ForwardRequest>,
) -> impl Stream<Item = Result<ForwardReply, Status>> + Send {
    // The intake of the follower limits how much can wait here, because it counts each request until that is
    // answered.
    let (answers, mut answered) = mpsc::unbounded_channel();
    tokio::spawn(submit_all(leader, requests, answers));
    let mut gathered = Vec::new();
    let mut waiting = VecDeque::new();
    futures_util::stream::poll_fn(move |cx| {
        if waiting.is_empty() {
            ready!(answered.poll_recv_many(cx, &mut gathered, 1_024));
            waiting.extend(gathered.drain(..));
        }
        Poll::Ready((!waiting.is_empty()).then(|| Ok(next_reply(&mut waiting))))
    })
}

/// A message with the first waiting answer, and as many of the following ones as fit.
fn next_reply(waiting: &mut VecDeque<Answer>) -> ForwardReply {
    let mut reply = ForwardReply::default();
    let mut bytes = 0;
    while let Some(answer) = waiting.pop_front_if(|answer| {
        let is_first = bytes == 0;
        bytes += answer.bytes();
        is_first || bytes <= REPLY_BYTES
    }) {
        match answer {
            Answer::Batch(outcomes) => reply.outcomes.push(outcomes),
            Answer::Barrier(barrier) => reply.barriers.push(barrier),
        }
    }
    reply
}

async fn submit_all(
    leader: PeerService,
    mut requests: Streaming<ForwardRequest>,
    answers: mpsc::UnboundedSender<Answer>,
) {
    let log_end = |status: &Status| tracing::debug!(%status, "a follower's forwarding stream ended");
    while let Ok(Some(message)) = requests.message().await.inspect_err(log_end) {
        if message.cell_id != leader.network.cell_id {
            tracing::warn!(
                theirs = message.cell_id,
                "refused requests that a replica of another cell forwarded to this one"
            );
            return;
        }
        for batch in message.batches {
            submit_batch(&leader.intake, batch, answers.clone());
        }
        for barrier in message.barriers {
            if let Ok(handover) = postcard::from_bytes(&barrier.handover) {
                leader.leases.receive(handover);
            }
            if let Some(index) = leader.confirm_by_vote(&barrier).await {
                let answer = v1::BarrierAnswer { id: barrier.id, index, ..v1::BarrierAnswer::default() };
                let _ = answers.send(Answer::Barrier(answer));
            } else {
                tokio::spawn(answer_barrier(leader.intake.clone(), barrier, answers.clone()));
            }
        }
    }
}

fn submit_batch(intake: &Intake, batch: ForwardedBatch, answers: mpsc::UnboundedSender<Answer>) {
    let id = batch.id;
    let in_parts = batch.in_parts;
    if let Err(error) = check_requests(batch.count as usize, &batch.requests) {
        // It must not get into the log, where it would stop every replica.
        tracing::error!(%error, "a follower forwarded requests that cannot be decoded: they are not proposed");
        let _ = answers.send(Answer::Batch(failed(id, &ProposeError::Unreadable { why: error.to_string() })));
        return;
    }
    let submitted = Instant::now();
    intake.submit(Submission {
        requests: batch.requests,
        count: batch.count,
        // The follower decides whether to try again.
        retriable: false,
        only_if_leading: true,
        internal: false,
        submitted,
        deadline: submitted + LEADER_LIMIT,
        tried_before: false,
        traced: Traced::parse(&batch.traceparents),
        done: Box::new(move |result| {
            let outcomes = match result {
                Ok(Responses { list, .. }) if in_parts => in_bounded_parts(id, &list),
                Ok(Responses { list, .. }) => vec![whole(id, &list, submitted)],
                Err(error) => vec![failed(id, &error)],
            };
            outcomes.into_iter().for_each(|part| drop(answers.send(Answer::Batch(part))));
        }),
    });
}

fn failed(id: u64, error: &ProposeError) -> ForwardedOutcomes {
    let failure = encode(error).unwrap_or_default();
    ForwardedOutcomes { id, failure, ..ForwardedOutcomes::default() }
}

fn in_bounded_parts(id: u64, list: &[Response]) -> Vec<ForwardedOutcomes> {
    let mut parts = Vec::new();
    let mut rest = list;
    loop {
        let most = if planted::is(Bug::OutcomesUnbounded) { usize::MAX } else { OUTCOMES_PER_PART };
        let (part, following) = rest.split_at(rest.len().min(most));
        let Ok(outcomes) = encode_responses(part) else {
            return vec![failed(id, &ProposeError::LeaderLost)];
        };
        let more = !following.is_empty();
        parts.push(ForwardedOutcomes { id, outcomes: Bytes::from(outcomes), more, ..Default::default() });
        if !more {
            return parts;
        }
        rest = following;
    }
}

/// For a follower of an earlier version, which accepts no parts. Outcomes that are too long for it would end
/// its stream, with the requests of all other callers, again at each new try. So it is told that the deadline
/// has passed: of the errors that it knows, only this one says that the requests may have been executed and
/// also ends the tries.
fn whole(id: u64, list: &[Response], submitted: Instant) -> ForwardedOutcomes {
    match encode_responses(list) {
        Ok(outcomes) if outcomes.len() <= MAX_WHOLE_BYTES => {
            ForwardedOutcomes { id, outcomes: Bytes::from(outcomes), ..Default::default() }
        }
        Ok(outcomes) => {
            let members = format!(
                "(none: the responses total {} bytes, more than the forwarding replica's version can accept)",
                outcomes.len()
            );
            failed(id, &ProposeError::Deadline { waited: submitted.elapsed(), members })
        }
        Err(_) => failed(id, &ProposeError::LeaderLost),
    }
}

async fn answer_barrier(intake: Intake, barrier: v1::Barrier, answers: mpsc::UnboundedSender<Answer>) {
    let (done, passed) = oneshot::channel();
    intake.barrier(BarrierRequest {
        sessions_alive: barrier.sessions_alive.into_iter().map(SessionId).collect(),
        only_if_leading: true,
        asked: Instant::now(),
        deadline: Instant::now() + LEADER_LIMIT,
        done,
        _place: None,
    });
    let mut answer = v1::BarrierAnswer { id: barrier.id, ..v1::BarrierAnswer::default() };
    match passed.await.unwrap_or(Err(ProposeError::NotLeader)) {
        Ok(passed) => {
            (answer.index, answer.granted_ms) = (passed.index, passed.granted_ms);
            answer.lapsed = passed.lapsed.into_iter().map(|id| id.0).collect();
        }
        Err(error) => answer.failure = encode(&error).unwrap_or_default(),
    }
    let _ = answers.send(Answer::Barrier(answer));
}

#[cfg(test)]
mod tests {
    use bramah_machine::internal::{Reply, decode_responses};
    use bramah_machine::{Answer as Done, Path, Refusal};

    use super::*;
    use crate::peers::codec::decode;

    /// The longest possible outcomes.
    fn long_refusals(count: usize) -> Vec<Response> {
        let path = Path::parse(&format!("/{}", "x".repeat(255)).repeat(16)).expect("the longest name");
        vec![Err(Refusal::ParentNotFound { path: path.clone(), parent: path }.into()); count]
    }

    /// All messages that carry these answers.
    fn replies(answers: impl IntoIterator<Item = ForwardedOutcomes>) -> Vec<ForwardReply> {
        let mut waiting = answers.into_iter().map(Answer::Batch).collect();
        std::iter::from_fn(|| (!VecDeque::is_empty(&waiting)).then(|| next_reply(&mut waiting))).collect()
    }

    fn bytes(reply: &ForwardReply) -> usize {
        reply.outcomes.iter().map(|part| ANSWER_BYTES + part.outcomes.len() + part.failure.len()).sum()
    }

    /// Guarantee G-11: however long outcomes are, they travel in messages of a few megabytes, in their order.
    #[test]
    fn long_outcomes_travel_in_parts() {
        let list = long_refusals(bramah_machine::MAX_BATCH_REQUESTS);
        let replies = replies(in_bounded_parts(7, &list));
        assert!(replies.iter().all(|reply| bytes(reply) < MAX_MESSAGE_BYTES / 4));
        let parts: Vec<_> = replies.iter().flat_map(|reply| &reply.outcomes).collect();
        assert!(
            parts.iter().rev().skip(1).all(|part| part.id == 7 && part.more) && !parts[parts.len() - 1].more
        );
        let told = parts.iter().flat_map(|part| decode_responses(&part.outcomes).expect("a list"));
        assert!(told.eq(list));
    }

    /// Guarantee G-3: short answers share a message, and each answer has at least one part.
    #[test]
    fn short_outcomes_share_a_message() {
        let one = in_bounded_parts(1, &[Ok(Reply::Plain(Done::Done))]);
        assert_eq!((one.len(), in_bounded_parts(2, &[]).len()), (1, 1));
        assert_eq!(
            replies((0..1_000).flat_map(|id| in_bounded_parts(id, &[Ok(Reply::Plain(Done::Done))]))).len(),
            1
        );
    }

    /// A follower of an earlier version gets all outcomes at once. If they are too long for it, it is told
    /// that the requests may have been executed, by an error after which it neither ends the stream nor tries
    /// again.
    #[test]
    fn a_follower_of_an_earlier_version_gets_no_message_that_it_cannot_take() {
        let list = long_refusals(1_000);
        let sent = whole(3, &list, Instant::now());
        assert_eq!((decode_responses(&sent.outcomes), sent.more), (Ok(list), false));
        let sent = whole(3, &long_refusals(4_000), Instant::now());
        let failure: ProposeError = decode(&sent.failure).expect("an error");
        assert!(sent.outcomes.is_empty() && matches!(failure, ProposeError::Deadline { .. }), "{failure}");
        assert!(failure.may_have_been_done() && failure.to_string().contains("can accept"), "{failure}");
        let first = whole(1, &long_refusals(1_900), Instant::now());
        let second = whole(2, &long_refusals(1_900), Instant::now());
        assert_eq!(replies([first, second]).len(), 2);
    }
}
