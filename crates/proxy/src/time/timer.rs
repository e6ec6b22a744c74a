//! Timers that are used for one request after another.
//!
//! Nearly every request is answered long before its time limit. A timer that was set for an earlier request fires too
//! early for a later one, and is set again only then. Setting a timer for each request would cost as much as picking
//! its instance.

use std::pin::Pin;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

/// The unused timers of one worker.
#[derive(Debug, Default)]
pub(crate) struct Timers(Mutex<Vec<Pin<Box<Sleep>>>>);

/// A timer in use.
#[derive(Debug)]
pub(crate) struct Timer<'a> {
    ends: Instant,
    /// `None` only while it is dropped.
    sleep: Option<Pin<Box<Sleep>>>,
    timers: &'a Timers,
}

/// How many unused timers are kept.
const MOST: usize = 1_024;

impl Timers {
    pub(crate) fn until(&self, ends: Instant) -> Timer<'_> {
        let mut sleep = self.0.lock().pop().unwrap_or_else(|| Box::pin(sleep_until(ends)));
        if sleep.deadline() > ends {
            sleep.as_mut().reset(ends);
        }
        Timer { ends, sleep: Some(sleep), timers: self }
    }
}

impl Timer<'_> {
    /// Moves the end to a later time.
    pub(crate) fn extend(&mut self, ends: Instant) {
        self.ends = ends;
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.sleep.as_mut().map_or(Poll::Pending, |sleep| poll_until(sleep, self.ends, cx))
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        let mut waiting = self.timers.0.lock();
        if waiting.len() < MOST {
            waiting.extend(self.sleep.take());
        }
    }
}

/// Ready at `ends`. The timer may be set for an earlier time, but not for a later one.
pub(crate) fn poll_until(sleep: &mut Pin<Box<Sleep>>, ends: Instant, cx: &mut Context<'_>) -> Poll<()> {
    loop {
        match sleep.as_mut().poll(cx) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(()) if sleep.deadline() < ends => sleep.as_mut().reset(ends),
            Poll::Ready(()) => return Poll::Ready(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use super::*;

    /// Guarantee F-2: each request has its own time, whatever the timer was set for before.
    #[tokio::test(start_paused = true)]
    async fn a_timer_that_was_used_rings_in_time() {
        let timers = Timers::default();
        let begun = Instant::now();
        let rings = async |after| {
            let mut timer = timers.until(Instant::now() + Duration::from_secs(after));
            poll_fn(|cx| timer.poll(cx)).await;
            begun.elapsed().as_secs()
        };
        drop(timers.until(begun + Duration::from_secs(10)));
        assert_eq!(rings(3).await, 3);
        assert_eq!(rings(20).await, 23);
        drop(timers.until(Instant::now() + Duration::from_secs(5)));
        assert_eq!(rings(9).await, 32);
        assert_eq!(timers.0.lock().len(), 1);
    }
}
