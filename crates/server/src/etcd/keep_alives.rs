//! The stream of keep-alives by which a client renews its leases.
//!
//! Requests are read as they arrive, because HTTP/2 ends a connection on which some thousand small messages wait. They are
//! done in turns, and the busy streams of a replica share the size of one turn. A client with very many leases therefore
//! delays neither other streams nor writes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

use bramah_etcd::Status;
use futures_util::{Stream, StreamExt, stream};

/// How many keep-alives of all streams are under way, unless more streams than that are busy.
const TURN: usize = 512;

/// How many keep-alives may wait at a replica. Beyond this, only streams for which none wait are read.
const MAX_WAITING: usize = 4 << 20;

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
        while self.end.is_none() && (self.ids.is_empty() || self.all.waiting.load(Relaxed) < MAX_WAITING) {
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
        let (mut first, mut second) = (turns(&all, 0..2_000), turns(&all, 0..300));
        assert_eq!(next(&mut first), Some((0..512).collect()));
        assert_eq!(next(&mut second), Some((0..256).collect()));
        assert_eq!(next(&mut first), Some((512..768).collect()));
        assert_eq!((next(&mut second), next(&mut second)), (Some((256..300).collect()), None));
        assert_eq!(next(&mut first), Some((768..1_280).collect()));
    }

    #[test]
    fn an_endless_stream_takes_bounded_memory_and_others_go_on() {
        let all: Arc<KeepAlives> = Arc::default();
        let mut endless = turns(&all, 0..);
        next(&mut endless);
        assert_eq!(all.waiting.load(Relaxed), MAX_WAITING - TURN);
        assert_eq!(next(&mut turns(&all, 7..8)), Some(vec![7]));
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
