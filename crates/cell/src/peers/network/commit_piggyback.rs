//! When messages with log entries leave for a member (guarantee G-3).
//!
//! The message with the next entry can also tell that the one before is committed. If many requests share an
//! entry, the next entry follows soon. The news of the commit then waits for it, a moment at most. This saves
//! a message to each member, and its answer. A member whose clients wait for the news is not delayed: a read
//! index ends the wait, and so does an entry with forwarded requests that no other follows at once.
//!
//! A member without clients says so in its answers. The news then waits for the next entry after a lone request, too.
//!
//! A member answers a message when all of it is on its disk. Its openraft accepts 64 messages that wait for
//! this, and no more. A slow disk soon causes that many. Further messages would then queue on the way, each
//! with little in it. So the leader counts the messages without an answer. If there are many, the next
//! message waits a while, and contains all that came meanwhile.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use bramah_machine::Batch;
use futures_util::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::consensus::TypeConfig;
use crate::storage::log::LogProgress;

/// After an entry with this many requests, the next one follows soon.
pub(crate) const MANY_REQUESTS: usize = 8;

/// How long the news of a commit waits for an entry. The runtime's clock ticks in milliseconds, so it may be
/// one more.
const PIGGYBACK_LIMIT: Duration = Duration::from_millis(1);

/// How long after an entry a member without clients goes without news at most.
const UNAWAITED_LIMIT: Duration = Duration::from_millis(10);

/// How long the news of earlier commits waits for an entry to be committed.
const COMMIT_LIMIT: Duration = Duration::from_millis(50);

/// Up to this many messages may be without an answer before the next one is delayed.
const AT_ONCE: usize = 16;

/// How long a further message waits for an answer. A message waits for two syncs at most. If each takes half
/// a second, about 50 messages are under way.
const UNANSWERED_PAUSE: Duration = Duration::from_millis(30);

/// With this many messages without an answer, nothing more is sent until one comes.
const MOST_UNANSWERED: usize = 56;

/// The last answer of the member. The sender lives as long as somebody reads the answers.
#[derive(Clone, Copy, Default)]
pub(super) struct Answered {
    /// The last entry that the member has.
    pub(super) index: u64,
    pub(super) commit_may_wait: bool,
}

/// What the last message has told the member, if it ended with a batch.
#[derive(Clone, Copy)]
struct Told {
    progress: LogProgress,
    /// Whether many requests share that batch.
    is_shared: bool,
}

/// Passes the messages of `input` on at the right times. `input` makes each message only when it is asked for
/// one, and then includes everything that there is to send. The stream ends when nobody reads the answers any
/// more, because a message taken from `input` after that would be missing in the next stream. `awaited` is
/// the highest index that a caller at a follower waits for.
pub(super) fn piggyback_commits<S>(
    input: S,
    reached: watch::Receiver<LogProgress>,
    awaited: watch::Receiver<u64>,
    answered: watch::Receiver<Answered>,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    let unanswered = Unanswered { messages: VecDeque::new(), answered, last_other: 0 };
    let begin = (input, reached, awaited, unanswered, None::<Told>);
    futures_util::stream::unfold(begin, |state| async move {
        let (mut input, mut reached, mut awaited, mut unanswered, told) = state;
        if let Some(Told { progress, is_shared }) = told {
            let next_entry = async {
                if unanswered.wait_while_unawaited(&mut reached, progress).await && is_shared {
                    wait_for_next_entry(&mut reached, progress).await;
                }
            };
            tokio::select! {
                biased;
                Ok(_) = awaited.wait_for(|index| *index > progress.committed) => {}
                () = next_entry => {}
            }
        }
        unanswered.become_few().await;
        if !unanswered.are_heard() {
            return None;
        }
        let message = input.next().await?;
        unanswered.add(&message);
        let told = told_by(&message);
        Some((message, (input, reached, awaited, unanswered, told)))
    })
}

/// The messages that the member has not answered.
struct Unanswered {
    /// Index of the last entry that each message contains or refers to.
    messages: VecDeque<u64>,
    answered: watch::Receiver<Answered>,
    /// The last entry that was sent and is no batch. A member that such an entry removes gets no later messages.
    last_other: u64,
}

impl Unanswered {
    fn add(&mut self, message: &AppendEntriesRequest<TypeConfig>) {
        let other = message.entries.iter().rfind(|entry| !matches!(entry.payload, EntryPayload::Normal(_)));
        self.last_other = other.map_or(self.last_other, |entry| entry.log_id.index);
        let last = message.entries.last().map(|entry| entry.log_id).or(message.prev_log_id);
        self.messages.push_back(last.map_or(0, |log_id| log_id.index));
    }

    fn are_heard(&self) -> bool {
        self.answered.has_changed().is_ok()
    }

    /// Waits for the next entry while the member has no clients. Returns true as soon as it may have some.
    async fn wait_while_unawaited(
        &mut self,
        reached: &mut watch::Receiver<LogProgress>,
        told: LogProgress,
    ) -> bool {
        if told.committed < self.last_other {
            return true;
        }
        tokio::select! {
            biased;
            _ = self.answered.wait_for(|answered| !answered.commit_may_wait) => true,
            _ = timeout(UNAWAITED_LIMIT, reached.wait_for(|now| now.last > told.last)) => false,
        }
    }

    /// Waits while there are many; for a limited time, unless there are as many as the member accepts.
    async fn become_few(&mut self) {
        let mut pause = pin!(sleep(UNANSWERED_PAUSE));
        loop {
            let answered = self.answered.borrow_and_update().index;
            while self.messages.front().is_some_and(|last| *last <= answered) {
                self.messages.pop_front();
            }
            if self.messages.len() < AT_ONCE {
                return;
            }
            tokio::select! {
                changed = self.answered.changed() => if changed.is_err() { return },
                () = &mut pause, if self.messages.len() < MOST_UNANSWERED => return,
            }
        }
    }
}

fn told_by(message: &AppendEntriesRequest<TypeConfig>) -> Option<Told> {
    let last = message.entries.last()?;
    let EntryPayload::Normal(batch) = &last.payload else { return None };
    let committed = message.leader_commit.map_or(0, |log_id| log_id.index);
    let progress = LogProgress { last: last.log_id.index, committed };
    Some(Told { progress, is_shared: Batch::count(&batch.0) >= MANY_REQUESTS })
}

/// Waits for an entry after those that the member knows. Once there is a commit to report, waits only a
/// moment longer.
async fn wait_for_next_entry(reached: &mut watch::Receiver<LogProgress>, told: LogProgress) {
    let settled = reached.wait_for(|now| now.last > told.last || now.committed > told.committed);
    if let Ok(Ok(now)) = timeout(COMMIT_LIMIT, settled).await.map(|settled| settled.map(|now| *now))
        && now.last <= told.last
    {
        let _ = timeout(PIGGYBACK_LIMIT, reached.wait_for(|now| now.last > told.last)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use bramah_machine::BatchBuilder;
    use futures_util::FutureExt;
    use openraft::vote::leader_id_adv::LeaderId;
    use openraft::{Entry, LogId, Vote};
    use tokio::sync::mpsc;
    use tokio::time::Instant;

    use super::*;
    use crate::consensus::EncodedBatch;

    fn message(index: u64, requests: usize) -> AppendEntriesRequest<TypeConfig> {
        let mut batch = BatchBuilder::new();
        (0..requests).for_each(|_| batch.push_encoded(b"a request").expect("there is room"));
        let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
        let payload = EntryPayload::Normal(EncodedBatch(batch.finish(1)));
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: vec![Entry { log_id, payload }],
            leader_commit: Some(LogId { index: 4, ..log_id }),
        }
    }

    fn word_of_a_commit() -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest { entries: Vec::new(), ..message(1, 0) }
    }

    struct Made {
        reached: watch::Sender<LogProgress>,
        input: mpsc::UnboundedSender<AppendEntriesRequest<TypeConfig>>,
        answered: watch::Sender<Answered>,
        awaited: watch::Sender<u64>,
    }

    /// Messages, of which the first has entry 5 with this many requests and was taken, and the second is
    /// ready.
    async fn after_an_entry(requests: usize) -> (Made, impl Stream<Item = AppendEntriesRequest<TypeConfig>>) {
        let reached = watch::Sender::new(LogProgress { last: 5, committed: 4 });
        let (input, messages) = mpsc::unbounded_channel();
        let messages = tokio_stream::wrappers::UnboundedReceiverStream::new(messages);
        let (answered, awaited) = (watch::Sender::default(), watch::Sender::new(4));
        let output =
            piggyback_commits(messages, reached.subscribe(), awaited.subscribe(), answered.subscribe());
        let mut output = Box::pin(output);
        input.send(message(5, requests)).expect("it is received");
        assert_eq!(output.next().await.map(|message| message.entries.len()), Some(1));
        input.send(word_of_a_commit()).expect("it is received");
        (Made { reached, input, answered, awaited }, output)
    }

    /// Guarantee G-3: the news of a commit waits for the next entry, and that entry waits for nothing.
    #[tokio::test(start_paused = true)]
    async fn a_commit_is_told_with_the_next_entry() {
        let (made, output) = after_an_entry(MANY_REQUESTS).await;
        let mut output = pin!(output);
        assert!(output.next().now_or_never().is_none(), "it is not committed");
        made.reached.send_modify(|reached| reached.committed = 5);
        assert!(output.next().now_or_never().is_none(), "the next entry may come");
        let began = Instant::now();
        made.reached.send_modify(|reached| reached.last = 6);
        assert!(output.next().await.is_some());
        assert!(began.elapsed().is_zero());
        drop(made.input);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_that_a_read_waits_for_is_told_at_once() {
        let (made, mut output) = after_an_entry(MANY_REQUESTS).await;
        made.reached.send_modify(|reached| reached.committed = 5);
        assert!(output.next().now_or_never().is_none());
        made.awaited.send_replace(5);
        assert!(output.next().now_or_never().is_some());
    }

    /// Guarantee G-3: the news of an earlier commit does not wait until the newest entry is committed.
    #[tokio::test(start_paused = true)]
    async fn a_commit_is_told_while_others_are_under_way() {
        let (made, mut output) = after_an_entry(MANY_REQUESTS).await;
        made.input.send(message(7, MANY_REQUESTS)).expect("it is received");
        made.reached.send_modify(|reached| reached.last = 7);
        assert!(output.next().await.is_some() && output.next().await.is_some());
        made.input.send(word_of_a_commit()).expect("it is received");
        made.reached.send_modify(|reached| reached.committed = 5);
        let began = Instant::now();
        assert!(output.next().await.is_some());
        assert_eq!(began.elapsed(), PIGGYBACK_LIMIT);
    }

    /// Guarantee G-3: a stream whose answers nobody reads takes no more messages. They belong to the next
    /// stream.
    #[tokio::test(start_paused = true)]
    async fn nothing_is_taken_when_nobody_hears_the_answers() {
        let (made, mut output) = after_an_entry(MANY_REQUESTS).await;
        drop(made.answered);
        made.reached.send_modify(|reached| reached.last = 6);
        assert!(output.next().await.is_none());
    }

    /// Guarantee G-3: the news of a commit does not wait for long.
    #[tokio::test(start_paused = true)]
    async fn a_commit_is_told_after_a_moment_in_any_case() {
        let (made, output) = after_an_entry(MANY_REQUESTS).await;
        let mut output = pin!(output);
        made.reached.send_modify(|reached| reached.committed = 5);
        let began = Instant::now();
        assert!(output.next().await.is_some());
        assert_eq!(began.elapsed(), PIGGYBACK_LIMIT);
    }

    /// Guarantee G-3: entries with few requests are reported at once, and an entry that is never committed
    /// delays nothing.
    #[tokio::test(start_paused = true)]
    async fn nothing_else_waits() {
        let (_made, output) = after_an_entry(MANY_REQUESTS - 1).await;
        assert!(pin!(output).next().now_or_never().is_some());
        let (_made, output) = after_an_entry(MANY_REQUESTS).await;
        let began = Instant::now();
        assert!(pin!(output).next().await.is_some());
        assert_eq!(began.elapsed(), COMMIT_LIMIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_without_clients_waits_for_the_next_entry_but_not_for_a_change_of_members() {
        let (made, mut output) = after_an_entry(1).await;
        made.answered.send_modify(|answered| answered.commit_may_wait = true);
        assert!(output.next().now_or_never().is_none());
        made.reached.send_modify(|reached| reached.last = 6);
        assert!(output.next().now_or_never().is_some());
        let mut change = message(6, 1);
        change.entries[0].payload = EntryPayload::Membership(Default::default());
        for message in [change, message(7, 1), word_of_a_commit()] {
            made.input.send(message).expect("it is received");
            assert!(output.next().now_or_never().is_some());
        }
    }

    /// Guarantee G-8: a member that answers late gets fewer messages, and each contains more.
    #[tokio::test(start_paused = true)]
    async fn messages_to_a_slow_member_wait_for_each_other() {
        let (made, mut output) = after_an_entry(1).await;
        assert!(output.next().await.is_some());
        (6..100).for_each(|index| made.input.send(message(index, 1)).expect("it is received"));
        let began = Instant::now();
        for _ in 2..AT_ONCE {
            assert!(output.next().await.is_some());
        }
        assert!(began.elapsed().is_zero());
        assert!(output.next().await.is_some());
        assert!(began.elapsed() >= UNANSWERED_PAUSE);
        let began = Instant::now();
        made.answered.send_modify(|answered| answered.index = 100);
        assert!(output.next().await.is_some());
        assert!(began.elapsed().is_zero());
    }

    /// Guarantee G-8: a member that does not answer at all gets no more messages than its openraft accepts.
    #[tokio::test(start_paused = true)]
    async fn too_many_messages_are_never_under_way() {
        let (made, mut output) = after_an_entry(1).await;
        (6..100).for_each(|index| made.input.send(message(index, 1)).expect("it is received"));
        for _ in 1..MOST_UNANSWERED {
            assert!(output.next().await.is_some());
        }
        assert!(timeout(UNANSWERED_PAUSE * 100, output.next()).await.is_err());
        made.answered.send_modify(|answered| answered.index = 5);
        assert!(output.next().await.is_some());
    }
}
