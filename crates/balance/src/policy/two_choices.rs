//! The better of two random instances.

use std::sync::Arc;

use super::{PickContext, Policy, WeightedRandom};
use crate::random_source::scaled;
use crate::{RandomSource, Set, Time};

/// Picks the less loaded of two random instances (guarantee P-5), in constant time.
///
/// Use it for many instances. It is nearly as even as comparing all of them: the busiest of `n` has about `ln
/// ln n` calls more than the mean, not `ln n / ln ln n` (Mitzenmacher, *The power of two choices in
/// randomized load balancing*, 2001). And callers that do not know of each other do not all choose the same
/// instance.
///
/// If the weights differ, instances with little to do are picked at random in proportion to their weights, as
/// with [`LeastRequest`](super::LeastRequest).
#[derive(Debug)]
pub struct TwoChoices {
    set: Arc<Set>,
    random: RandomSource,
    load: Load,
    /// `None` if all instances should get the same number of calls.
    by_weight: Option<WeightedRandom>,
}

/// How the load of an instance is measured.
#[derive(Clone, Copy, Debug)]
enum Load {
    Requests,
    PeakEwma,
}

/// The assumed latency of an instance that has a call in flight but has never answered: one hour in
/// nanoseconds.
///
/// As in Finagle, a new instance gets one call, and no second one until it has shown how fast it is.
const UNKNOWN: f64 = 3.6e12;

impl TwoChoices {
    /// Measures load as the number of calls in flight, relative to the weight.
    pub fn least_request(seed: u64) -> Self {
        TwoChoices::by(Load::Requests, seed)
    }

    /// Measures load as the moving average latency times the number of calls in flight (including this one),
    /// relative to the weight.
    ///
    /// Source: Finagle's `PeakEwma`. The average follows slower responses immediately and faster ones
    /// gradually. Without responses, it decays, so that a slow instance is tried again after a few decay
    /// periods ([`LoadSettings::latency_decay`](crate::LoadSettings)). It distinguishes instances of
    /// different speed better than [`least_request`](Self::least_request), but each such trial is a slow
    /// call, which shows in p99.9.
    pub fn peak_ewma(seed: u64) -> Self {
        TwoChoices::by(Load::PeakEwma, seed)
    }

    fn by(load: Load, seed: u64) -> Self {
        TwoChoices { set: Arc::default(), random: RandomSource::seeded(seed), load, by_weight: None }
    }

    /// Two different random indexes, if there are at least two instances.
    fn two(&self) -> (usize, usize) {
        let count = self.set.len() as u64;
        let drawn = self.random.next();
        let one = scaled(drawn, count);
        let other = scaled(drawn.wrapping_mul(count), count - 1);
        (one as usize, (other + u64::from(other >= one)) as usize)
    }

    /// The cost of a call at this instance if `busy` calls are in flight there.
    fn cost(&self, place: usize, busy: f64, now: Time) -> f64 {
        match (self.load, self.set[place].latency(now)) {
            (Load::Requests, _) => busy + 1.0,
            (Load::PeakEwma, Some(latency)) => latency * (busy + 1.0),
            (Load::PeakEwma, None) if busy == 0.0 => 0.0,
            (Load::PeakEwma, None) => UNKNOWN * (busy + 1.0),
        }
    }

    fn load(&self, place: usize, now: Time) -> f64 {
        self.set.per_weight(self.cost(place, self.set[place].busy(now), now), place, now)
    }

    /// The less loaded of two instances, each drawn in proportion to its weight. The weight is already in
    /// these probabilities, so only the calls in flight are compared in proportion to it.
    fn less_loaded_by_weight(&self, context: &PickContext<'_>, by_weight: &WeightedRandom) -> usize {
        let mean = self.set.total_weight() as f64 / self.set.len() as f64;
        let load = |place: usize| {
            let busy = self.set.per_weight(self.set[place].busy(context.now) * mean, place, context.now);
            self.cost(place, busy, context.now)
        };
        let one = by_weight.drawn(context);
        let other = by_weight.drawn(context);
        if load(other) < load(one) { other } else { one }
    }

    fn less_loaded(&self, context: &PickContext<'_>) -> usize {
        let (one, other) = self.two();
        if self.load(other, context.now) < self.load(one, context.now) { other } else { one }
    }
}

impl Policy for TwoChoices {
    fn over(&self, set: &Arc<Set>) -> Box<dyn Policy> {
        let by_weight = (!set.is_uniform()).then(|| WeightedRandom::of(set, self.random.fork()));
        Box::new(TwoChoices { set: set.clone(), random: self.random.fork(), load: self.load, by_weight })
    }

    fn pick(&self, context: &PickContext<'_>) -> Option<usize> {
        let place = match (self.set.len(), self.load, &self.by_weight) {
            (0, ..) => return None,
            (1, ..) => 0,
            (.., None) => self.less_loaded(context),
            (_, Load::PeakEwma, Some(by_weight)) => self.less_loaded_by_weight(context, by_weight),
            (_, Load::Requests, Some(by_weight)) => {
                let drawn = by_weight.drawn(context);
                if self.set[drawn].busy(context.now) == 0.0 { drawn } else { self.less_loaded(context) }
            }
        };
        self.set[place].begin();
        Some(place)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Instance, Outcome};

    fn set(count: usize) -> Arc<Set> {
        Set::new((0..count).map(|i| Instance::new(format!("{i:03}"))))
    }

    #[test]
    fn the_two_are_different_and_each_pair_is_as_likely() {
        let policy = TwoChoices { set: set(5), ..TwoChoices::least_request(1) };
        let mut counts = [[0_u32; 5]; 5];
        for _ in 0..200_000 {
            let (one, other) = policy.two();
            counts[one][other] += 1;
        }
        for (one, row) in counts.iter().enumerate() {
            for (other, &count) in row.iter().enumerate() {
                let expected = if one == other { 0_u32 } else { 10_000 };
                assert!(count.abs_diff(expected) < 500, "{counts:?}");
            }
        }
    }

    #[test]
    fn two_choices_are_far_more_even_than_one() {
        let set = set(1_000);
        let policy = TwoChoices::least_request(1).over(&set);
        (0..1_000).for_each(|_| assert!(policy.pick(&PickContext::default()).is_some()));
        let most = set.members().iter().map(|member| member.in_flight()).max();
        assert!(most <= Some(4), "{most:?}: ln ln 1,000 is 1.9; of one choice 5 to 7 are to be expected");
    }

    /// One call at a time for each 10 ms of `seconds`, of which `slow` are ten times slower; how many the first instance got.
    fn shares(
        policy: &dyn Policy,
        set: &Set,
        from: Time,
        seconds: u64,
        latency: impl Fn(usize) -> u64,
    ) -> Vec<u32> {
        let mut counts = vec![0; set.len()];
        for step in 0..seconds * 100 {
            let begun = from + Duration::from_millis(step * 10);
            let place = policy.pick(&PickContext::at(begun)).unwrap();
            set[place].end(begun, begun + Duration::from_millis(latency(place)), Outcome::Success);
            counts[place] += 1;
        }
        counts
    }

    /// Guarantee P-5: it is shed with its first slow answer, and back within its decay time once it is fast again.
    #[test]
    fn a_slow_instance_is_shed_and_comes_back() {
        let set = set(10);
        let policy = TwoChoices::peak_ewma(1).over(&set);
        let at = |seconds| Time::ZERO + Duration::from_secs(seconds);
        let healthy = shares(&*policy, &set, at(0), 10, |_| 5);
        assert!(healthy.iter().all(|&count| count > 40), "{healthy:?}");
        let slow = shares(&*policy, &set, at(10), 10, |place| if place == 0 { 50 } else { 5 });
        assert!(slow[0] <= 2, "{slow:?}: within one decay time");
        let back = shares(&*policy, &set, at(20), 60, |_| 5);
        assert!(back[0] > 100, "{back:?}: after 10 s · ln 10 it is tried again");
    }

    /// Calls that come one after another find everybody idle.
    #[test]
    fn a_light_one_has_its_share_of_few_calls() {
        // Whoever answers the least bit sooner is preferred by latency: of two draws of a tenth, both or either.
        for (policy, wanted) in
            [(TwoChoices::least_request(1), 100..300), (TwoChoices::peak_ewma(1), 10..450)]
        {
            let set = Set::new([1, 9].map(|weight| Instance::new(format!("{weight}")).with_weight(weight)));
            let counts = shares(&*policy.over(&set), &set, Time::from_nanos(1), 20, |_| 5);
            assert!(wanted.contains(&counts[0]), "{counts:?} is not within {wanted:?}");
        }
    }

    #[test]
    fn one_without_an_answer_gets_one_call() {
        let set = set(2);
        let policy = TwoChoices::peak_ewma(1).over(&set);
        let now = Time::from_nanos(1);
        set[0].begin();
        set[0].end(Time::ZERO, now, Outcome::Success);
        assert_eq!(policy.pick(&PickContext::at(now)), Some(1), "to see how fast it is");
        assert_eq!(
            (0..100).map(|_| policy.pick(&PickContext::at(now))).filter(|&place| place == Some(1)).count(),
            0
        );
    }

    #[test]
    fn failures_draw_no_calls() {
        for policy in [TwoChoices::least_request(1), TwoChoices::peak_ewma(1)] {
            let set = set(10);
            let policy = policy.over(&set);
            let mut failed = 0;
            for ms in 0..10_000 {
                let now = Time::from_nanos(ms * 1_000_000);
                let place = policy.pick(&PickContext::at(now)).unwrap();
                let outcome = if place == 0 { Outcome::Failure } else { Outcome::Success };
                set[place].end(now, now + Duration::from_micros(if place == 0 { 10 } else { 900 }), outcome);
                failed += u32::from(place == 0);
            }
            assert!((3..100).contains(&failed), "{failed} of 10,000");
        }
    }
}
