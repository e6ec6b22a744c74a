//! The least busy instance of all.

use std::sync::Arc;

use super::{PickContext, Policy};
use crate::{RandomSource, Set};

/// Picks the instance with the fewest calls in flight in proportion to its weight (guarantee P-4).
///
/// This is the best policy for up to a few dozen instances. It needs no measured latency, and a slow instance
/// automatically gets fewer calls, because its calls stay in flight longer. Each pick compares all instances;
/// ties are broken by a random starting point. Source: join the shortest queue (Winston, *Optimality of the
/// shortest line discipline*, 1977), also known as *least connections*.
///
/// If the weights differ, idle instances are picked at random in proportion to their weights: by the number
/// of calls alone, a light instance would get nothing while a heavy one has little to do.
///
/// A failed call counts for some time after its end ([`LoadSettings::failure_lasts`](crate::LoadSettings)).
#[derive(Debug)]
pub struct LeastRequest {
    set: Arc<Set>,
    random: RandomSource,
}

/// How many times the comparison is repeated if another thread was faster.
const MAX_ATTEMPTS: u32 = 4;

impl LeastRequest {
    /// Creates the policy with no instances.
    pub fn seeded(seed: u64) -> Self {
        LeastRequest { set: Arc::default(), random: RandomSource::seeded(seed) }
    }

    /// The index of the instance to pick, and its number of calls in flight.
    fn candidate(&self, context: &PickContext<'_>) -> Option<(usize, u32)> {
        let is_idle = |place: &usize| self.set[*place].busy(context.now) == 0.0;
        let idle = if self.set.is_uniform() { None } else { self.drawn(context).filter(is_idle) };
        idle.map(|place| (place, 0)).or_else(|| self.least(context))
    }

    /// A random index, with the weights as probabilities.
    fn drawn(&self, context: &PickContext<'_>) -> Option<usize> {
        let weights = || (0..self.set.len()).map(|place| self.set.warm_weight(place, context.now));
        let mut left = self.random.fraction() * weights().sum::<f64>();
        weights().position(|weight| {
            left -= weight;
            left < 0.0
        })
    }

    /// The index of the least busy instance, and its number of calls in flight.
    fn least(&self, context: &PickContext<'_>) -> Option<(usize, u32)> {
        let count = self.set.len();
        let first = self.random.below(count as u64) as usize;
        let mut least: Option<(usize, u32, f64)> = None;
        for place in (first..count).chain(0..first) {
            let in_flight = self.set[place].in_flight();
            let load = self.set.per_weight(self.set[place].busy(context.now) + 1.0, place, context.now);
            if least.is_none_or(|(.., lowest)| load < lowest) {
                least = Some((place, in_flight, load));
            }
        }
        least.map(|(place, in_flight, _)| (place, in_flight))
    }
}

impl Policy for LeastRequest {
    fn over(&self, set: &Arc<Set>) -> Box<dyn Policy> {
        Box::new(LeastRequest { set: set.clone(), random: self.random.fork() })
    }

    fn pick(&self, context: &PickContext<'_>) -> Option<usize> {
        for _ in 0..MAX_ATTEMPTS {
            let (place, in_flight) = self.candidate(context)?;
            // Another thread may have picked the same instance meanwhile, so it may no longer be the least
            // busy.
            if self.set[place].begin_below(in_flight.saturating_add(1)) {
                return Some(place);
            }
        }
        let (place, _) = self.least(context)?;
        self.set[place].begin();
        Some(place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Instance, Outcome, Time};

    /// Guarantee P-4: whatever ends in whatever order, the picked one never had more in flight than another.
    #[test]
    fn never_one_with_more_in_flight_than_another() {
        let set = Set::new((0..20).map(|i| Instance::new(format!("{i:02}"))));
        let policy = LeastRequest::seeded(5).over(&set);
        let random = RandomSource::seeded(9);
        let mut begun = Vec::new();
        for step in 0..20_000 {
            if begun.is_empty() || random.below(100) < 52 {
                let least = set.members().iter().map(|member| member.in_flight()).min();
                let place = policy.pick(&PickContext::default()).unwrap();
                assert_eq!(Some(set[place].in_flight() - 1), least, "step {step}");
                begun.push(place);
            } else {
                let place = begun.swap_remove(random.below(begun.len() as u64) as usize);
                set[place].end(Time::ZERO, Time::ZERO, Outcome::Success);
            }
        }
    }

    #[test]
    fn threads_that_pick_at_once_leave_nobody_behind() {
        let set = Set::new((0..8).map(|i| Instance::new(format!("{i}"))));
        let policy = LeastRequest::seeded(5).over(&set);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    (0..2_000).for_each(|_| assert!(policy.pick(&PickContext::default()).is_some()))
                });
            }
        });
        let counts: Vec<_> = set.members().iter().map(|member| member.in_flight()).collect();
        // Each thread can be wrong by the picks that the others make during its look.
        assert!(counts.iter().all(|&count| count.abs_diff(1_000) <= 4), "{counts:?}");
    }

    #[test]
    fn calls_in_flight_are_as_the_weights() {
        let set = Set::new([1, 3].map(|weight| Instance::new(format!("{weight}")).with_weight(weight)));
        let policy = LeastRequest::seeded(5).over(&set);
        (0..400).for_each(|_| assert!(policy.pick(&PickContext::default()).is_some()));
        assert_eq!([set[0].in_flight(), set[1].in_flight()], [100, 300]);
    }

    /// Calls that come one after another find everybody idle.
    #[test]
    fn a_light_one_has_its_share_of_few_calls() {
        let set = Set::new([1, 9].map(|weight| Instance::new(format!("{weight}")).with_weight(weight)));
        let policy = LeastRequest::seeded(5).over(&set);
        let mut counts = [0_u32; 2];
        for _ in 0..2_000 {
            let place = policy.pick(&PickContext::default()).unwrap();
            set[place].end(Time::ZERO, Time::ZERO, Outcome::Success);
            counts[place] += 1;
        }
        assert!(counts[0].abs_diff(200) < 50, "{counts:?}");
    }

    /// One of ten fails at once, and is asked no more than if each failure took a second.
    #[test]
    fn failures_draw_no_calls() {
        let set = Set::new((0..10).map(|i| Instance::new(format!("{i}"))));
        let policy = LeastRequest::seeded(5).over(&set);
        let mut failed = 0;
        let mut running = std::collections::VecDeque::new();
        for ms in 0..10_000 {
            let now = Time::from_nanos(ms * 1_000_000);
            let place = policy.pick(&PickContext::at(now)).unwrap();
            if place == 0 {
                set[0].end(now, now, Outcome::Failure);
                failed += 1;
            } else {
                running.push_back((place, now));
            }
            // Each good call takes 30 ms, so about three are in flight at each of the nine.
            if running.len() == 30 {
                let (place, begun) = running.pop_front().unwrap();
                set[place].end(begun, now, Outcome::Success);
            }
        }
        assert!((10..100).contains(&failed), "{failed} of 10,000");
    }
}
