//! Paces a task that tries something until it works: its attempts, and its messages about them.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The pause after a first failure. What another replica refuses during a leader change often works this soon.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(10);

/// A task that waits for other replicas still tries this often, so that it adds little to their start or election.
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// How often a problem that lasts is mentioned again.
pub(crate) const REMIND_EVERY: Duration = Duration::from_secs(5);

/// Pauses that double with each failure. The default suits waiting for the other replicas of the cell.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
}

impl Default for Backoff {
    fn default() -> Self {
        Self::between(FIRST_PAUSE, LONGEST_PAUSE)
    }
}

impl Backoff {
    /// Pauses that begin with `first`, and never exceed `longest`.
    pub fn between(first: Duration, longest: Duration) -> Self {
        Self { first, longest, failures: 0 }
    }

    /// For a service outside the cell: continues where the default ends.
    pub fn up_to(longest: Duration) -> Self {
        Self::between(LONGEST_PAUSE, longest)
    }

    /// Notes a failure, and returns the pause after it.
    pub fn fail(&mut self) -> Duration {
        let pause = self.first.saturating_mul(2_u32.saturating_pow(self.failures));
        self.failures = self.failures.saturating_add(1);
        pause.min(self.longest)
    }

    /// Notes a failure, and pauses.
    pub async fn wait(&mut self) {
        sleep(self.fail()).await;
    }

    /// Whether there was a failure since the last [`Backoff::reset`].
    pub fn is_failing(&self) -> bool {
        self.failures > 0
    }

    /// Notes a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// Limits how often a lasting problem is mentioned. By default the first time is at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reminder(Option<Instant>);

impl Reminder {
    /// For a problem that is only worth mentioning if it lasts.
    pub(crate) fn later() -> Self {
        Self(Some(Instant::now()))
    }

    /// Whether to mention the problem now.
    pub fn is_due(&mut self) -> bool {
        let is_due = self.0.is_none_or(|last| last.elapsed() >= REMIND_EVERY);
        if is_due {
            *self = Self::later();
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_until_a_success() {
        let mut backoff = Backoff::between(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 4].map(|()| backoff.fail().as_secs()), [1, 2, 4, 5]);
        assert!((0..100).all(|_| backoff.fail().as_secs() == 5) && backoff.is_failing());
        backoff.reset();
        assert!(!backoff.is_failing());
        assert_eq!(backoff.fail().as_secs(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn asking_does_not_postpone_a_reminder() {
        let (mut reminders, mut due) = ([Reminder::default(), Reminder::later()], Vec::new());
        for _ in 0..4 {
            due.push(reminders.each_mut().map(Reminder::is_due));
            sleep(REMIND_EVERY / 2).await;
        }
        assert_eq!(due, [[true, false], [false; 2], [true; 2], [false; 2]]);
    }
}
