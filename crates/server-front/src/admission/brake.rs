//! Keeps a long response from delaying the other calls of its thread, from delaying writes, and from filling the memory of
//! its connection.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::congestion::{Congestion, MAX_PAUSE};
use super::memory::Share;

/// A response lets other calls run after this many bytes. With the longest pauses it still gets about 50 MB/s.
const TURN_BYTES: usize = 256 << 10;

/// Decides when a response may produce its next bytes.
pub struct Brake {
    pub memory: Share,
    /// Only bulk responses pause for late writes.
    congestion: Option<Arc<Congestion>>,
    /// What was produced since the response last waited. So a watch that keeps up with its events never pauses.
    turn_bytes: usize,
    pause: Option<BoxFuture<'static, ()>>,
}

impl Brake {
    pub fn new(memory: Share, congestion: Option<Arc<Congestion>>) -> Self {
        Self { memory, congestion, turn_bytes: 0, pause: None }
    }

    /// Polls `produce` unless the response has to pause. `length` tells how many bytes it has produced.
    pub fn poll_next<T>(
        &mut self,
        context: &mut Context<'_>,
        produce: impl FnOnce(&mut Context<'_>) -> Poll<T>,
        length: impl FnOnce(&T) -> usize,
    ) -> Poll<T> {
        let mut produced = std::mem::take(&mut self.turn_bytes);
        if self.pause.is_none() && (produced >= TURN_BYTES || self.memory.is_backed_up()) {
            self.pause = Some(pause(self.memory.clone(), self.congestion.clone()).boxed());
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.poll_unpin(context));
            (self.pause, produced) = (None, 0);
        }
        let next = ready!(produce(context));
        self.turn_bytes = produced + length(&next);
        Poll::Ready(next)
    }
}

async fn pause(memory: Share, congestion: Option<Arc<Congestion>>) {
    tokio::task::yield_now().await;
    if let Some(congestion) = congestion {
        congestion.wait(MAX_PAUSE / 2).await;
    }
    memory.until_drained().await;
}

/// Has the task polled again after the runtime has checked its sockets. A task that only wakes itself runs dozens of
/// times before a new request is read.
pub fn give_way<T>(context: &mut Context<'_>) -> Poll<T> {
    if pin!(tokio::task::yield_now()).poll(context).is_ready() {
        context.waker().wake_by_ref();
    }
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::super::memory::Budget;
    use super::*;

    async fn produce(brake: &mut Brake, bytes: usize) {
        std::future::poll_fn(|context| brake.poll_next(context, |_| Poll::Ready(()), |()| bytes)).await;
    }

    /// How long a response of a little over a mebibyte pauses after writes with these latencies.
    async fn pauses_after(latencies_ms: &[u64]) -> Duration {
        let congestion = Arc::new(Congestion::default());
        for latency in latencies_ms {
            let arrived = Instant::now();
            sleep(Duration::from_millis(*latency)).await;
            congestion.note_answer(arrived.elapsed());
        }
        let (began, mut brake) = (Instant::now(), Brake::new(Budget::new(1 << 30).share(), Some(congestion)));
        for _ in 0..9 {
            produce(&mut brake, 128 << 10).await;
        }
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_response_pauses_only_while_writes_are_slower_than_usual() {
        assert_eq!(pauses_after(&[2, 30]).await, 2 * MAX_PAUSE);
        for usual in [&[][..], &[2, 12], &[2, 30, 2], &[80, 150], &[2, 11_000, 11_000]] {
            assert_eq!(pauses_after(usual).await, Duration::ZERO, "{usual:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn streams_pause_until_responses_are_sent() {
        let share = Budget::new(8 << 20).share();
        let response = share.until_sent(vec![0; 1 << 20].into()).expect("there is room");
        let stream = tokio::spawn(async move { produce(&mut Brake::new(share, None), 1).await });
        sleep(Duration::from_secs(1)).await;
        assert!(!stream.is_finished());
        drop(response);
        stream.await.expect("it is woken");
    }

    #[tokio::test]
    async fn a_request_is_noticed_before_the_next_turn() {
        let (mut client, server) = UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        let (server, mut turns) = (tokio::net::UnixStream::from_std(server).unwrap(), 0);
        let response = std::future::poll_fn(move |context| {
            client.write_all(b"request").unwrap();
            turns += 1;
            if server.try_read(&mut [0]).is_ok() { Poll::Ready(turns) } else { give_way(context) }
        });
        assert_eq!(tokio::spawn(response).await.unwrap(), 2);
    }
}
