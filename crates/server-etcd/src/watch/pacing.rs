//! Limits the time that a replica spends on keys with very many watches.
//!
//! A message costs both sides much more than a further event in it. So after a replica has notified many watches, their
//! next events gather for some milliseconds. An event after a quiet time does not wait, nor does one with few watches.

use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;

/// An event with this many watches is paced.
pub(super) const CROWD: usize = 100;

/// The pause for each message, which is about ten times its cost, and the longest pause.
const PAUSE_PER_MESSAGE: Duration = Duration::from_micros(30);
const MAX_PAUSE: Duration = Duration::from_millis(15);

/// Calls `send` whenever events are `waiting` and the pause is over. It returns how many messages it has caused.
pub(super) async fn pace(waiting: &Notify, mut send: impl FnMut() -> usize) {
    loop {
        waiting.notified().await;
        let messages = u32::try_from(send()).unwrap_or(u32::MAX);
        sleep(PAUSE_PER_MESSAGE.saturating_mul(messages).min(MAX_PAUSE)).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_event_does_not_wait_and_the_next_ones_go_together() {
        let (waiting, began, mut sent) = (Notify::new(), Instant::now(), Vec::new());
        let events = async {
            for pause_ms in [1, 1, 1, 47, 50] {
                waiting.notify_one();
                sleep(Duration::from_millis(pause_ms)).await;
            }
        };
        let send = || {
            sent.push(began.elapsed().as_millis());
            1_000_000
        };
        tokio::select! {
            () = events => {}
            () = pace(&waiting, send) => {}
        }
        assert_eq!(sent, [0, 15, 50]);
    }
}
