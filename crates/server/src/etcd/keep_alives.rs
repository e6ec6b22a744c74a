//! The stream of keep-alives by which a client renews its leases.
//!
//! Requests are read as they arrive, because HTTP/2 ends a connection on which some thousand small messages wait. They are
//! done in turns, and the busy streams of a replica share the size of one turn. So other streams and writes never wait
//! for all the keep-alives of a client with very many leases.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

use bramah_etcd::Status;
use futures_util::{Stream, StreamExt, stream};

/// How many keep-alives of all streams are under way, unless more streams than that are busy.
const TURN: usize = 512;

/// How many keep-alives may wait at a replica, and for one stream. Beyond this, a stream is read only for its next turn.
const MAX_WAITING: usize = 4 << 20;
const MAX_OF_STREAM: usize = 256 << 10;

/// What the streams of a replica have in common.
#[derive(Default)]
pub(super) struct KeepAlives {
    waiting: AtomicUsize,
    busy_streams: AtomicUsize,
}

/// The ids that a stream has sent, and that wait for their turn.
struct Queue {
    all: Arc<KeepAlives>,
    ids: VecDeque<i64>,
    is_busy: bool,
    /// How the requests have ended.
    end: Option<Result<(), Status>>,
}

impl KeepAlives {
    /// The results of `renew` for the ids of a stream, some at a time and in their order.
    pub(super) fn in_turns<T, F: Future<Output = Result<T, Status>>>(
        self: Arc<Self>,
        mut ids: impl Stream<Item = Result<i64, Status>> + Unpin,
        renew: impl Fn(Vec<i64>) -> F,
    ) -> impl Stream<Item = Result<T, Status>> {
        let mut queue = Queue { all: self, ids: VecDeque::new(), is_busy: false, end: None };
        let mut renewing = None;
        stream::poll_fn(move |context| {
            queue.read(&mut ids, context);
            if renewing.is_none() {
                renewing = queue.next_turn().map(|ids| Box::pin(renew(ids)));
            }
            match (&mut renewing, &mut queue.end) {
                (Some(turn), _) => turn.as_mut().poll(context).map(|result| {
                    renewing = None;
                    // If the client takes no responses, the stream is not polled again.
                    queue.set_busy(false);
                    Some(result)
                }),
                (None, Some(end)) => Poll::Ready(std::mem::replace(end, Ok(())).err().map(Err)),
                (None, None) => Poll::Pending,
            }
        })
    }
}

impl Queue {
    fn read(
        &mut self,
        ids: &mut (impl Stream<Item = Result<i64, Status>> + Unpin),
        context: &mut Context<'_>,
    ) {
        while self.end.is_none() && self.has_room() {
            match ids.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(id))) => {
                    self.all.waiting.fetch_add(1, Relaxed);
                    self.ids.push_back(id);
                }
                Poll::Ready(last) => self.end = Some(last.transpose().map(drop)),
                Poll::Pending => return,
            }
        }
    }

    fn has_room(&self) -> bool {
        self.ids.len() < if self.all.waiting.load(Relaxed) < MAX_WAITING { MAX_OF_STREAM } else { TURN }
    }

    fn next_turn(&mut self) -> Option<Vec<i64>> {
        self.set_busy(!self.ids.is_empty());
        if self.ids.is_empty() {
            self.ids.shrink_to(TURN);
            return None;
        }
        let share = (TURN / self.all.busy_streams.load(Relaxed)).clamp(1, self.ids.len());
        self.all.waiting.fetch_sub(share, Relaxed);
        Some(self.ids.drain(..share).collect())
    }

    fn set_busy(&mut self, is_busy: bool) {
        match (std::mem::replace(&mut self.is_busy, is_busy), is_busy) {
            (false, true) => _ = self.all.busy_streams.fetch_add(1, Relaxed),
            (true, false) => _ = self.all.busy_streams.fetch_sub(1, Relaxed),
            _ => {}
        }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.set_busy(false);
        self.all.waiting.fetch_sub(self.ids.len(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    type Turns = stream::BoxStream<'static, Result<Vec<i64>, Status>>;

    fn turns(all: &Arc<KeepAlives>, ids: impl Iterator<Item = i64> + Send + Unpin + 'static) -> Turns {
        Arc::clone(all).in_turns(stream::iter(ids.map(Ok)), |ids| std::future::ready(Ok(ids))).boxed()
    }

    fn next(turns: &mut Turns) -> Option<Vec<i64>> {
        turns.next().now_or_never().expect("nothing waits").map(|ids| ids.expect("no error"))
    }

    #[test]
    fn busy_streams_share_a_turn() {
        let all = Arc::default();
        let (mut first, mut unread) = (turns(&all, 0..1_400), turns(&all, 0..9_000));
        next(&mut unread);
        assert_eq!(next(&mut first), Some((0..512).collect()), "a stream that nobody reads is not busy");
        let mut busy = Arc::clone(&all).in_turns(stream::iter([Ok(1)]), |_| std::future::pending()).boxed();
        assert_eq!(busy.next().now_or_never(), None::<Option<Result<(), Status>>>);
        assert_eq!(next(&mut first), Some((512..768).collect()));
        drop(busy);
        assert_eq!(next(&mut first), Some((768..1_280).collect()));
        assert_eq!((next(&mut first), next(&mut first)), (Some((1_280..1_400).collect()), None));
    }

    #[test]
    fn endless_streams_take_bounded_memory_and_others_go_on() {
        let all: Arc<KeepAlives> = Arc::default();
        let mut endless: Vec<_> = (0..20).map(|_| turns(&all, 0..)).collect();
        endless.iter_mut().for_each(|stream| _ = next(stream));
        assert_eq!(all.waiting.load(Relaxed), MAX_WAITING - TURN);
        assert_eq!(next(&mut turns(&all, 0..600)), Some((0..512).collect()));
        drop(endless);
        assert_eq!((all.waiting.load(Relaxed), all.busy_streams.load(Relaxed)), (0, 0));
    }

    #[tokio::test]
    async fn a_bad_request_ends_the_stream_after_those_before_it() {
        let ids = stream::iter([Ok(1), Err(Status::TIMED_OUT), Ok(2)]);
        let all: Arc<KeepAlives> = Arc::default();
        let results: Vec<_> = all.in_turns(ids, |ids| std::future::ready(Ok(ids))).collect().await;
        assert_eq!(results, [Ok(vec![1]), Err(Status::TIMED_OUT)]);
    }
}
