//! The answers on a stream of log entries, and what a full or slow disk changes about them.

use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tonic::Status;

use crate::consensus::TypeConfig;
use crate::storage::log::{Log, Space};

/// How often a stream checks whether a full disk delays its answers.
const SHORTAGE_TICK: Duration = Duration::from_millis(500);

/// How long a message waits for room in the queue of the log.
const CONGESTION_LIMIT: Duration = Duration::from_secs(1);

/// Refuses entries for which there is no space, before openraft sees them. It would have to keep what it has
/// accepted, and the rest of the space is needed for elections (guarantee G-8).
pub(super) fn check_space(log: &Log, rpc: &AppendEntriesRequest<TypeConfig>) -> Result<(), Status> {
    match shortage(log) {
        Some(shortage) if !rpc.entries.is_empty() => Err(shortage),
        _ => Ok(()),
    }
}

/// Holds messages back while the log is congested, and fails if that lasts. The leader then sends them again.
pub(super) fn at_pace_of_disk<T: Send>(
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
pub(super) fn end_when_disk_is_full<T: Send>(
    answers: impl Stream<Item = Result<T, Status>> + Send + Unpin,
    log: Log,
) -> impl Stream<Item = Result<T, Status>> + Send {
    let mut tick = tokio::time::interval(SHORTAGE_TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    futures_util::stream::unfold(Some((answers, tick, true)), move |state| {
        let log = log.clone();
        async move {
            let (mut answers, mut tick, mut answered) = state?;
            loop {
                tokio::select! {
                    answer = answers.next() => return Some((answer?, Some((answers, tick, true)))),
                    _ = tick.tick() => {
                        if let Some(shortage) = shortage(&log).filter(|_| !answered) {
                            return Some((Err(shortage), None));
                        }
                        answered = false;
                    }
                }
            }
        }
    })
}

/// Leaves out answers that repeat how far the log has come. They belong to messages that only told of a
/// commit, and a leader never sends an entry twice on one stream.
pub(super) fn without_repeats<E>(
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
