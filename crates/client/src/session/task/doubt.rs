//! Decides when calls have waited so long that the leader may have been replaced.

use std::time::Duration;

use tokio::time::Instant;

/// A leader that leaves calls unanswered for this long, plus twice the usual wait, may have been replaced. The other
/// replicas take a little longer to elect a successor.
const DOUBT_AFTER: Duration = Duration::from_millis(150);
/// A longer wait is an outage, and says nothing about the usual one.
const LONGEST_USUAL_WAIT: Duration = Duration::from_millis(900);

/// How long calls wait on the current connection.
#[derive(Default)]
pub(super) struct Doubt {
    /// How long calls have recently waited for answers. It rises at once, and falls by an eighth with each answer.
    usual_wait: Duration,
    /// Since when calls have waited without any answer.
    calls_wait_since: Option<Instant>,
}

impl Doubt {
    pub(super) fn new(round_trip: Duration) -> Self {
        Self { usual_wait: round_trip, calls_wait_since: None }
    }

    pub(super) fn set_waiting(&mut self, calls_wait: bool, now: Instant) {
        self.calls_wait_since = calls_wait.then(|| self.calls_wait_since.unwrap_or(now));
    }

    /// To be called for each reply with answers.
    pub(super) fn answered(&mut self, now: Instant) {
        if let Some(since) = &mut self.calls_wait_since {
            self.usual_wait = (now - *since).min(LONGEST_USUAL_WAIT).max(self.usual_wait * 7 / 8);
            *since = now;
        }
    }

    /// When to ask another replica who leads, if the connection last brought something at `heard`. `None`: no calls wait.
    pub(super) fn at(&self, heard: Instant) -> Option<Instant> {
        Some(self.calls_wait_since?.max(heard) + DOUBT_AFTER + self.usual_wait * 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_how_long_answers_take() {
        let (mut doubt, mut now) = (Doubt::default(), Instant::now());
        let mut limit_after = |calls, millis| {
            for _ in 0..calls {
                doubt.set_waiting(true, now);
                now += Duration::from_millis(millis);
                doubt.answered(now);
            }
            (doubt.at(now).unwrap() - now).as_millis()
        };
        assert_eq!([limit_after(1, 1), limit_after(1, 600), limit_after(50, 1)], [152, 1_350, 152]);
    }
}
