//! Whether and when to retry a failed call, and how long each try may take.

use std::time::Duration;

use crate::{RandomSource, RetryBudget, Time};

/// Settings for retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct TrySettings {
    /// Maximum number of attempts, including the first. Default: 3.
    pub tries: u32,
    /// Timeout of each attempt. Default: 1 s; set it to a few times the usual duration of a call.
    pub each: Duration,
    /// The initial backoff. The pause before the second attempt is random and at most this long. The bound
    /// doubles for each later attempt. The default is 25 ms, as in Envoy. Zero disables the pause, which
    /// suits retries that go to another instance and are likely to succeed.
    pub first_pause: Duration,
    /// The maximum backoff. The default is 250 ms, as in Envoy.
    pub longest_pause: Duration,
}

impl Default for TrySettings {
    fn default() -> Self {
        TrySettings {
            tries: 3,
            each: Duration::from_secs(1),
            first_pause: Duration::from_millis(25),
            longest_pause: Duration::from_millis(250),
        }
    }
}

/// The retry state of one call (guarantee P-8). It only decides, and sends nothing. Retry only calls that are
/// safe to repeat.
///
/// Source of the pauses: Brooker, *Exponential backoff and jitter*, AWS 2015 ("full jitter").
#[derive(Clone, Copy, Debug)]
pub struct RetryState {
    settings: TrySettings,
    made: u32,
    deadline: Time,
}

/// When to retry a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Retry {
    /// Begin the try at this time.
    pub begin: Time,
    /// If there is no response by then, the try has failed.
    pub deadline: Time,
}

/// Why a call is not retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum GiveUp {
    /// The call has used all its attempts.
    #[error("all {tries} attempts of the call failed; see the last error")]
    Tries {
        /// The number of attempts.
        tries: u32,
    },
    /// Its deadline has passed, or would pass before the next attempt.
    #[error("the call's deadline has passed; allow more time, or check why its attempts failed")]
    Deadline,
    /// The retry budget is exhausted.
    #[error(
        "the call failed and was not retried: the retry budget is exhausted, so the whole service seems to be failing"
    )]
    Budget,
}

impl RetryState {
    /// Creates the state for a call that must end by `deadline`. Record the call in the budget, too
    /// ([`RetryBudget::earn`]).
    pub fn of_call(settings: TrySettings, deadline: Time) -> Self {
        RetryState { settings, made: 1, deadline }
    }

    /// The deadline of an attempt that begins at `begin`.
    pub fn deadline(&self, begin: Time) -> Time {
        (begin + self.settings.each).min(self.deadline)
    }

    /// Decides after a failed attempt whether and when to retry.
    ///
    /// # Errors
    ///
    /// If the attempts, the time or the budget are used up.
    pub fn again(&mut self, now: Time, budget: &RetryBudget, random: &RandomSource) -> Result<Retry, GiveUp> {
        if self.made >= self.settings.tries {
            return Err(GiveUp::Tries { tries: self.made });
        }
        let begin = now + self.pause(random);
        if begin >= self.deadline {
            return Err(GiveUp::Deadline);
        }
        if !budget.take(now) {
            return Err(GiveUp::Budget);
        }
        self.made += 1;
        Ok(Retry { begin, deadline: self.deadline(begin) })
    }

    fn pause(&self, random: &RandomSource) -> Duration {
        let doublings = (self.made - 1).min(31);
        let most = self.settings.first_pause.saturating_mul(1 << doublings).min(self.settings.longest_pause);
        Duration::from_nanos(random.below(u64::try_from(most.as_nanos()).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BudgetSettings;

    fn at(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    fn budget() -> RetryBudget {
        RetryBudget::new(BudgetSettings::default())
    }

    /// Guarantee P-8.
    #[test]
    fn each_try_has_its_deadline_and_there_are_so_many() {
        let (budget, random) = (budget(), RandomSource::seeded(1));
        let mut tries = RetryState::of_call(TrySettings::default(), at(2_500));
        assert_eq!(tries.deadline(at(0)), at(1_000));
        let second = tries.again(at(1_000), &budget, &random).unwrap();
        assert!(second.begin >= at(1_000) && second.begin < at(1_025));
        assert_eq!(second.deadline, second.begin + Duration::from_secs(1));
        let third = tries.again(at(2_030), &budget, &random).unwrap();
        assert!(third.begin < at(2_080));
        assert_eq!(third.deadline, at(2_500), "the call's own");
        assert_eq!(tries.again(at(2_400), &budget, &random), Err(GiveUp::Tries { tries: 3 }));
    }

    #[test]
    fn time_and_budget_end_it() {
        let (budget, random) = (budget(), RandomSource::seeded(1));
        let mut tries = RetryState::of_call(TrySettings::default(), at(100));
        assert_eq!(tries.again(at(100), &budget, &random), Err(GiveUp::Deadline));
        while budget.take(at(0)) {}
        assert_eq!(tries.again(at(10), &budget, &random), Err(GiveUp::Budget));
    }

    #[test]
    fn pauses_double_up_to_a_bound() {
        let random = RandomSource::seeded(1);
        let longest = |made| {
            let tries = RetryState { made, ..RetryState::of_call(TrySettings::default(), Time::NEVER) };
            (0..1_000).map(|_| tries.pause(&random)).max().unwrap().as_secs_f64() * 1e3
        };
        for (made, most) in [(1, 25.0), (2, 50.0), (3, 100.0), (5, 250.0), (u32::MAX, 250.0)] {
            assert!((most * 0.98..most).contains(&longest(made)), "{made}");
        }
    }
}
