//! The stream of keep-alives by which a client renews its leases.
//!
//! Requests are read as they arrive, because HTTP/2 ends a connection on which some thousand small messages wait. They are
//! done in turns, and the busy connections of a replica share the size of one turn, as do the busy streams of each. So
//! other clients never wait for all the keep-alives of one with very many leases or streams.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use bramah_etcd::Status;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// How many keep-alives the streams share while they stay busy. Each gets at least one.
const TURN: usize = 512;

/// How many keep-alives may wait at a replica, and for one stream. Beyond this, a stream is read only for its next turn.
const MAX_WAITING: usize = 4 << 20;
const MAX_OF_STREAM: usize = 256 << 10;

/// Requests that are read within this time count as having arrived with the first of them.
const SAME_ARRIVAL: Duration = Duration::from_millis(10);

/// The next ids of a stream, and when the first of them arrived.
pub(crate) struct Turn {
    pub(crate) ids: Vec<i64>,
    pub(crate) arrived: Instant,
}

/// What the streams of a replica have in common.
#[derive(Default)]
pub(crate) struct KeepAlives {
    waiting: AtomicUsize,
    /// How many streams of each connection have a turn under way. No entry is 0.
    busy_streams: Mutex<BTreeMap<Option<SocketAddr>, usize>>,
}

/// The ids that a stream has sent, and that wait for their turn.
struct Queue {
    all: Arc<KeepAlives>,
    connection: Option<SocketAddr>,
    requests: BoxStream<'static, Result<i64, Status>>,
    ids: VecDeque<i64>,
    /// When how many of the ids arrived.
    arrivals: VecDeque<(Instant, usize)>,
    is_busy: bool,
    /// How the requests have ended.
    end: Option<Result<(), Status>>,
}

impl KeepAlives {
    /// The results of `renew` for the ids of a stream, some at a time and in their order. A task of its own reads the ids,
    /// because the results are not polled while the client is slow to take them.
    pub(crate) fn in_turns<T: Send + 'static, F: Future<Output = Result<T, Status>> + Send>(
        self: Arc<Self>,
        connection: Option<SocketAddr>,
        requests: impl Stream<Item = Result<i64, Status>> + Send + 'static,
        mut renew: impl FnMut(Turn) -> F + Send + 'static,
    ) -> impl Stream<Item = Result<T, Status>> {
        let requests = requests.boxed();
        let mut queue = Queue {
            all: self,
            connection,
            requests,
            ids: VecDeque::new(),
            arrivals: VecDeque::new(),
            is_busy: false,
            end: None,
        };
        let (sender, mut results) = mpsc::channel(1);
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            while let Ok(place) = queue.read_during(sender.reserve()).await {
                match poll_fn(|context| queue.poll_turn(context)).await {
                    Some(Ok(turn)) => place.send(queue.read_during(renew(turn)).await),
                    Some(Err(status)) => return place.send(Err(status)),
                    None => return,
                }
                queue.end_turn();
            }
        }));
        stream::poll_fn(move |context| {
            let _ends_with_the_stream = &task;
            results.poll_recv(context)
        })
    }
}

impl Queue {
    async fn read_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            self.read(context);
            work.as_mut().poll(context)
        })
        .await
    }

    fn read(&mut self, context: &mut Context<'_>) {
        while self.end.is_none() && self.has_room() {
            match self.requests.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(id))) => self.push(id),
                Poll::Ready(last) => self.end = Some(last.transpose().map(drop)),
                Poll::Pending => return,
            }
        }
    }

    fn push(&mut self, id: i64) {
        self.all.waiting.fetch_add(1, Relaxed);
        self.ids.push_back(id);
        let now = Instant::now();
        match self.arrivals.back_mut() {
            Some((arrived, count)) if now - *arrived < SAME_ARRIVAL => *count += 1,
            _ => self.arrivals.push_back((now, 1)),
        }
    }

    fn take(&mut self, count: usize) -> Turn {
        self.all.waiting.fetch_sub(count, Relaxed);
        let arrived = self.arrivals[0].0;
        let mut left = count;
        while let Some((_, together)) = self.arrivals.pop_front_if(|(_, together)| *together <= left) {
            left -= together;
        }
        if let Some((_, together)) = self.arrivals.front_mut() {
            *together -= left;
        }
        Turn { ids: self.ids.drain(..count).collect(), arrived }
    }

    fn has_room(&self) -> bool {
        self.ids.len() < if self.all.waiting.load(Relaxed) < MAX_WAITING { MAX_OF_STREAM } else { TURN }
    }

    /// The next ids, and after the last ones how the requests have ended.
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Turn, Status>>> {
        self.read(context);
        if self.ids.is_empty() {
            self.ids.shrink_to(TURN);
            self.arrivals.shrink_to(TURN);
            return self.end.take().map_or(Poll::Pending, |end| Poll::Ready(end.err().map(Err)));
        }
        let share = self.begin_turn().clamp(1, self.ids.len());
        Poll::Ready(Some(Ok(self.take(share))))
    }

    /// Returns the share of this stream.
    fn begin_turn(&mut self) -> usize {
        self.is_busy = true;
        let mut busy = self.all.busy_streams.lock();
        let streams = *busy.entry(self.connection).and_modify(|streams| *streams += 1).or_insert(1);
        TURN / busy.len() / streams
    }

    fn end_turn(&mut self) {
        if std::mem::take(&mut self.is_busy)
            && let Entry::Occupied(mut streams) = self.all.busy_streams.lock().entry(self.connection)
        {
            *streams.get_mut() -= 1;
            if *streams.get() == 0 {
                streams.remove();
            }
        }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.end_turn();
        self.all.waiting.fetch_sub(self.ids.len(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, ready};

    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    type Turns = BoxStream<'static, Result<Vec<i64>, Status>>;

    fn ids_of(turn: Turn) -> Ready<Result<Vec<i64>, Status>> {
        ready(Ok(turn.ids))
    }

    fn turns(all: &Arc<KeepAlives>, ids: impl Iterator<Item = i64> + Send + Unpin + 'static) -> Turns {
        Arc::clone(all).in_turns(None, stream::iter(ids.map(Ok)), ids_of).boxed()
    }

    async fn next(turns: &mut Turns) -> Option<Vec<i64>> {
        turns.next().await.map(|ids| ids.expect("no error"))
    }

    /// Lets all other tasks run until they wait.
    async fn settle() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn busy_streams_share_a_turn() {
        let all = Arc::default();
        let (_unread, mut first) = (turns(&all, 0..9_000), turns(&all, 0..1_400));
        settle().await;
        let busy =
            Arc::clone(&all).in_turns::<(), _>(None, stream::iter([Ok(1)]), |_| std::future::pending());
        assert_eq!(
            next(&mut first).await,
            Some((0..512).collect()),
            "a stream that nobody reads is not busy"
        );
        settle().await;
        drop(busy);
        settle().await;
        assert_eq!(next(&mut first).await, Some((512..768).collect()));
        assert_eq!(next(&mut first).await, Some((768..1_280).collect()));
        assert_eq!((next(&mut first).await, next(&mut first).await), (Some((1_280..1_400).collect()), None));
    }

    #[tokio::test(start_paused = true)]
    async fn many_streams_of_one_connection_leave_another_one_half_of_a_turn() {
        let (all, connection) = (Arc::<KeepAlives>::default(), Some(([127, 0, 0, 1], 1).into()));
        let busy = |_| {
            Arc::clone(&all).in_turns::<(), _>(connection, stream::iter([Ok(1)]), |_| std::future::pending())
        };
        let _busy: Vec<_> = (0..100).map(busy).collect();
        settle().await;
        assert_eq!(next(&mut turns(&all, 0..600)).await, Some((0..256).collect()));
    }

    #[tokio::test(start_paused = true)]
    async fn requests_are_read_although_nobody_takes_the_responses() {
        let (all, (ids, requests)) = (Arc::<KeepAlives>::default(), mpsc::channel(1));
        let _unread = all.in_turns(None, ReceiverStream::new(requests), ids_of);
        for id in 0..20_000 {
            ids.send_timeout(Ok(id), Duration::from_secs(1)).await.expect("it is read");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn endless_streams_take_bounded_memory_and_others_go_on() {
        let all: Arc<KeepAlives> = Arc::default();
        let endless: Vec<_> = (0..20).map(|_| turns(&all, 0..)).collect();
        settle().await;
        assert!((MAX_WAITING..MAX_WAITING + 20 * TURN).contains(&all.waiting.load(Relaxed)));
        assert_eq!(next(&mut turns(&all, 0..600)).await, Some((0..512).collect()));
        drop(endless);
        settle().await;
        assert_eq!((all.waiting.load(Relaxed), all.busy_streams.lock().len()), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_turn_knows_when_its_first_request_arrived() {
        let (all, began, (ids, requests)) =
            (Arc::<KeepAlives>::default(), Instant::now(), mpsc::channel(TURN));
        let seconds = move |turn: Turn| ready(Ok((turn.ids.len(), (turn.arrived - began).as_secs())));
        let turns = all.in_turns(None, ReceiverStream::new(requests), seconds);
        for count in [1, TURN + 1, TURN] {
            for _ in 0..count {
                ids.send(Ok(7)).await.expect("it is read");
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        drop(ids);
        assert_eq!(turns.collect::<Vec<_>>().await, [(1, 0), (TURN, 1), (TURN, 1), (1, 2)].map(Ok));
    }

    #[tokio::test]
    async fn a_bad_request_ends_the_stream_after_those_before_it() {
        let ids = stream::iter([Ok(1), Err(Status::TIMED_OUT), Ok(2)]);
        let all: Arc<KeepAlives> = Arc::default();
        let results: Vec<_> = all.in_turns(None, ids, ids_of).collect().await;
        assert_eq!(results, [Ok(vec![1]), Err(Status::TIMED_OUT)]);
    }
}
