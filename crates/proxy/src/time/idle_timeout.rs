//! A time limit for bodies and flows in which nothing moves.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use crate::time::timer::poll_until;

/// Ends one body that stands still. It costs nothing as long as no reader has to wait.
#[derive(Debug)]
pub(crate) struct IdleTimeout {
    limit: Duration,
    /// When the reader began to wait for the next bytes.
    waiting_since: Option<Instant>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl IdleTimeout {
    pub(crate) fn new(limit: Duration) -> Self {
        IdleTimeout { limit, waiting_since: None, sleep: None }
    }

    /// Bytes have moved: the time starts again with the next wait.
    pub(crate) fn moved(&mut self) {
        self.waiting_since = None;
    }

    /// Bytes have moved in the other direction at this time. Returns whether that extends the wait.
    pub(crate) fn moved_at(&mut self, time: Instant) -> bool {
        self.waiting_since.as_mut().filter(|since| **since < time).map(|since| *since = time).is_some()
    }

    /// Ready when the reader has waited longer than the limit.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let ends = *self.waiting_since.get_or_insert_with(Instant::now) + self.limit;
        // The timer may still be set for an earlier wait.
        poll_until(self.sleep.get_or_insert_with(|| Box::pin(sleep_until(ends))), ends, cx)
    }
}
