//! Lets writes go before bulk work: long lists, watches that catch up, and the steps of a compaction.
//!
//! Bulk work runs at full speed until writes take longer than usual, whether they lack CPU time or bandwidth. What is
//! usual depends on the disks and the network, so it is the shortest recent latency, as in LEDBAT (RFC 6817).

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bramah_etcd::Status;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// A write is late if it takes this much longer than twice the usual latency.
const TOLERANCE: Duration = Duration::from_millis(10);

/// The usual latency is the shortest one of the last one or two windows. After that, bulk work no longer waits for a
/// load that keeps all writes slow.
const WINDOW: Duration = Duration::from_secs(10);

/// How long a late write counts if no other one follows.
const MEMORY: Duration = Duration::from_millis(100);

/// A response pauses after this many bytes, for at most this long. So it still gets about 50 MB/s.
const TURN_BYTES: usize = 512 << 10;
pub(super) const MAX_PAUSE: Duration = Duration::from_millis(8);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

type Pieces = BoxStream<'static, Result<Bytes, Status>>;

/// Whether the writes of this replica's clients are late, in whichever protocol.
#[derive(Default)]
pub(crate) struct Congestion(Mutex<Option<Latencies>>);

struct Latencies {
    /// The shortest ones of the previous window and of the current one.
    shortest: [Duration; 2],
    window_ends: Instant,
    late_until: Instant,
}

impl Congestion {
    /// Notes that a write has its answer after this time.
    pub(crate) fn note_answer(&self, latency: Duration) {
        let (now, mut latencies) = (Instant::now(), self.0.lock());
        let Latencies { shortest: [previous, current], window_ends, late_until } =
            latencies.get_or_insert(Latencies { shortest: [latency; 2], window_ends: now, late_until: now });
        if now >= *window_ends {
            (*previous, *current, *window_ends) = (*current, latency, now + WINDOW);
        }
        *current = latency.min(*current);
        *late_until = if latency > 2 * *previous.min(current) + TOLERANCE { now + MEMORY } else { now };
    }

    fn is_congested(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|latencies| Instant::now() < latencies.late_until)
    }

    /// Waits while writes are late, for at most `limit`.
    pub(crate) async fn wait(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        while self.is_congested() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The same response with pauses. A watch that keeps up with its events never pauses.
    pub(crate) fn pace(self: &Arc<Self>, mut pieces: Pieces) -> Pieces {
        let (congestion, mut turn_bytes) = (Arc::clone(self), 0);
        let mut pause: Option<BoxFuture<'static, ()>> = None;
        Box::pin(stream::poll_fn(move |context| {
            if turn_bytes >= TURN_BYTES {
                let congestion = Arc::clone(&congestion);
                let waiting =
                    pause.get_or_insert_with(|| Box::pin(async move { congestion.wait(MAX_PAUSE).await }));
                ready!(waiting.poll_unpin(context));
                (pause, turn_bytes) = (None, 0);
            }
            let next = pieces.poll_next_unpin(context);
            turn_bytes = if let Poll::Ready(Some(Ok(piece))) = &next { turn_bytes + piece.len() } else { 0 };
            next
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How long a response of two and a half turns pauses after writes with these latencies.
    async fn pauses_after(latencies_ms: &[u64]) -> Duration {
        let congestion = Arc::new(Congestion::default());
        for latency in latencies_ms {
            let arrived = Instant::now();
            sleep(Duration::from_millis(*latency)).await;
            congestion.note_answer(arrived.elapsed());
        }
        let (began, pieces) = (Instant::now(), stream::repeat(Ok(vec![0; TURN_BYTES / 2].into())).take(5));
        assert_eq!(congestion.pace(pieces.boxed()).count().await, 5);
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_response_pauses_only_while_writes_are_slower_than_usual() {
        assert_eq!(pauses_after(&[2, 30]).await, 2 * MAX_PAUSE);
        for usual in [&[][..], &[2, 12], &[2, 30, 2], &[80, 150], &[2, 11_000, 11_000]] {
            assert_eq!(pauses_after(usual).await, Duration::ZERO, "{usual:?}");
        }
    }
}
