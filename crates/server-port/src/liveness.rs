//! Notices that the client of an HTTP/2 connection is gone, because it does not answer pings.
//!
//! A ping waits behind everything that was sent before it, which may be megabytes in the buffers of both kernels. A
//! fixed timeout would therefore cut off a client that reads a large answer slowly.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// How long a client may be silent once it should have read everything. It may stand still in a debugger, and many of
/// etcd's clients do not resume their watches.
const SILENCE_LIMIT: Duration = Duration::from_secs(300);

/// The slowest reader that is waited for takes this long for a byte: 50 kB/s.
const NANOS_PER_BYTE: u64 = 20_000;

/// How long that reader takes for the most that the buffers hold.
const MAX_BACKLOG: Duration = Duration::from_secs(240);

/// The time for a ping after this process has stalled, because it sent none meanwhile.
const GRACE: Duration = Duration::from_secs(10);

pub(crate) struct Liveness {
    /// When the client last sent something, or when the slowest reader will have read everything, if that is later.
    quiet_from: Instant,
    /// May be earlier than the deadline, so that traffic does not have to move it.
    timer: Pin<Box<Sleep>>,
}

impl Liveness {
    pub(crate) fn new() -> Self {
        Self { quiet_from: Instant::now(), timer: Box::pin(sleep(SILENCE_LIMIT)) }
    }

    pub(crate) fn note_received(&mut self) {
        self.quiet_from = self.quiet_from.max(Instant::now());
    }

    /// What is sent to a silent client adds only the time for reading it, so events do not keep its connection open.
    pub(crate) fn note_sent(&mut self, bytes: usize) {
        let reading = Duration::from_nanos(bytes as u64 * NANOS_PER_BYTE);
        self.quiet_from = (self.quiet_from + reading).min(Instant::now() + MAX_BACKLOG);
    }

    /// Ready when the client counts as gone.
    pub(crate) fn poll_gone(&mut self, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.timer.as_mut().poll(context));
            let now = Instant::now();
            let has_stalled = now > self.timer.deadline() + Duration::from_secs(1);
            match self.quiet_from + SILENCE_LIMIT {
                deadline if has_stalled => self.timer.as_mut().reset(deadline.max(now + GRACE)),
                deadline if deadline > now => self.timer.as_mut().reset(deadline),
                _ => return Poll::Ready(()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn seconds_until_gone(mut liveness: Liveness) -> u64 {
        let began = Instant::now();
        std::future::poll_fn(|context| liveness.poll_gone(context)).await;
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_client_has_time_to_read_what_was_sent() {
        for (sent, seconds) in [(0, 300), (5_000_000, 400), (1 << 30, 540)] {
            let mut liveness = Liveness::new();
            liveness.note_sent(sent);
            liveness.note_received();
            assert_eq!(seconds_until_gone(liveness).await, seconds);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_of_the_replica_is_not_blamed_on_the_client() {
        let liveness = Liveness::new();
        tokio::time::advance(2 * SILENCE_LIMIT).await;
        assert_eq!(seconds_until_gone(liveness).await, GRACE.as_secs());
    }
}
