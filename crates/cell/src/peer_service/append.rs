//! The answers on a stream of log entries, and what a full or slow disk changes about them.

use std::time::Duration;

use bramah_wire::v1::PeerMessage;
use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::{PeerService, Replies};
use crate::consensus::TypeConfig;
use crate::peers::codec::internal;
use crate::storage::log::{Log, Reserve, Space, weight};

/// How often a stream checks whether a full disk delays its answers.
const SHORTAGE_TICK: Duration = Duration::from_millis(500);

/// How long a message waits for room in the queue of the log.
const CONGESTION_LIMIT: Duration = Duration::from_secs(1);

impl PeerService {
    pub(super) fn answer_entries(&self, messages: Streaming<PeerMessage>) -> Replies<PeerMessage> {
        let open = self.elections.vitals.open_stream();
        let service = self.clone();
        let stream = Some(open.id);
        let (refuse, refusal) = mpsc::channel(1);
        // A message that is refused ends the stream, and the leader begins another one.
        let requests = at_pace_of_disk(messages, self.network.log.clone()).scan((), move |(), message| {
            let rpc = message.and_then(|message| service.hear_leader(&message, stream));
            let rpc = rpc.and_then(|rpc| check_space(&service.network.log, &rpc).map(|()| rpc));
            let rpc = rpc.inspect_err(log_refusal).map_err(|status| refuse.try_send(Err(status)));
            std::future::ready(rpc.ok())
        });
        let service = self.clone();
        // Both directions end before openraft stops, because it logs an error for each message that it cannot answer.
        let answers = self.raft.stream_append(requests.take_until(self.stopped())).take_until(self.stopped());
        let answers = without_repeats(answers).map(move |answer| {
            let message = service.reply(&answer.map_err(internal)?);
            Ok(PeerMessage { commit_may_wait: !service.network.links.local.machine.is_awaited(), ..message })
        });
        // The reason for the refusal comes last. It tells the leader that nothing more is under way on this
        // stream.
        let answers = answers.chain(ReceiverStream::new(refusal)).boxed();
        open.during(end_when_disk_is_full(answers, self.network.log.clone())).boxed()
    }
}

fn log_refusal(status: &Status) {
    match status.code() {
        // These recur ten times a second while the disk is full or this replica waits to be let in, and the log has
        // already said so.
        Code::ResourceExhausted | Code::Unavailable => {
            tracing::debug!(%status, "the replication stream from a peer ended")
        }
        code => tracing::warn!(?code, status = status.message(), "the replication stream from a peer ended"),
    }
}

/// Refuses entries for which there is no space, before openraft sees them. It would have to keep what it has
/// accepted, and the rest of the space is needed for elections (guarantee G-8).
fn check_space(log: &Log, rpc: &AppendEntriesRequest<TypeConfig>) -> Result<(), Status> {
    let bytes = || rpc.entries.iter().map(weight).sum();
    match shortage(log) {
        Some(shortage) if !rpc.entries.is_empty() && !log.has_reserve(bytes(), Reserve::Following) => {
            Err(shortage)
        }
        _ => Ok(()),
    }
}

/// Holds messages back while the log is congested, and fails if that lasts. The leader then sends them again.
fn at_pace_of_disk<T: Send>(
    messages: impl Stream<Item = Result<T, Status>> + Send,
    log: Log,
) -> impl Stream<Item = Result<T, Status>> + Send {
    messages.then(move |message| {
        let congested = log.is_congested().then(|| log.clone());
        async move {
            let Some(log) = congested else { return message };
            let waited = tokio::time::timeout(CONGESTION_LIMIT, log.wait_while_congested()).await;
            waited.map_err(|_| {
                Status::resource_exhausted("the disk is slow, and there is no memory for more entries")
            })?;
            message
        }
    })
}

fn shortage(log: &Log) -> Option<Status> {
    match log.space() {
        Space::Enough => None,
        Space::Short { free, needed } => {
            let message = format!("the disk has {free} bytes free and needs {needed}");
            Some(Status::resource_exhausted(message))
        }
    }
}

/// Passes answers on, and ends the stream when a full disk delays them. The leader deletes no part of its log
/// that it believes to be under way (openraft's `try_purge_log`). If it waited for these answers, its own
/// disk would soon be full, too.
fn end_when_disk_is_full<T: Send>(
    answers: impl Stream<Item = Result<T, Status>> + Send + Unpin,
    log: Log,
) -> impl Stream<Item = Result<T, Status>> + Send {
    let mut tick = tokio::time::interval(SHORTAGE_TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    futures_util::stream::unfold(Some((answers, tick, log)), |state| async move {
        let (mut answers, mut tick, log) = state?;
        let mut answered = true;
        loop {
            tokio::select! {
                answer = answers.next() => return Some((answer?, Some((answers, tick, log)))),
                _ = tick.tick() => match shortage(&log) {
                    Some(shortage) if !answered => return Some((Err(shortage), None)),
                    _ => answered = false,
                },
            }
        }
    })
}

/// Leaves out answers that repeat how far the log has come. They belong to messages that only told of a
/// commit, and a leader never sends an entry twice on one stream.
fn without_repeats<E>(
    answers: impl Stream<Item = Result<AppendResult<TypeConfig>, E>>,
) -> impl Stream<Item = Result<AppendResult<TypeConfig>, E>> {
    let mut said = None;
    answers.filter(move |answer| {
        let Ok(Ok(has)) = answer else { return std::future::ready(true) };
        std::future::ready(said.replace(*has) != Some(*has))
    })
}

#[cfg(test)]
mod tests {
    use openraft::vote::leader_id_adv::LeaderId;
    use openraft::{LogId, raft::AppendError};

    use super::*;

    /// Guarantee G-3: news of a commit needs no answer. Everything else gets one, and so does the first
    /// message of a stream.
    #[tokio::test]
    async fn nothing_is_answered_twice() {
        let at = |index| LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
        let conflict = Err(AppendError::Conflict { log_id: at(5), hint: None });
        let answers =
            [Ok(None), Ok(None), Ok(Some(at(5))), Ok(Some(at(5))), Ok(Some(at(6))), conflict.clone()];
        let answers = futures_util::stream::iter(answers.map(Ok::<_, ()>));
        let left: Vec<_> = without_repeats(answers).map(|answer| answer.expect("no error")).collect().await;
        assert_eq!(left, [Ok(None), Ok(Some(at(5))), Ok(Some(at(6))), conflict]);
    }
}
