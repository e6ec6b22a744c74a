//! Uniform random choice.

use std::sync::Arc;

use super::{PickContext, Policy};
use crate::{RandomSource, Set};

/// Picks each instance with the same probability (guarantee P-2), whatever its weight.
///
/// Use it if callers must not be synchronised, or for comparison. With `n` calls for `n` instances, the
/// busiest instance gets about `ln n / ln ln n` of them (Raab and Steger, *Balls into bins*, 1998), which is
/// why two choices are better.
#[derive(Debug)]
pub struct Random {
    set: Arc<Set>,
    random: RandomSource,
}

impl Random {
    /// Creates the policy with no instances.
    pub fn seeded(seed: u64) -> Self {
        Random { set: Arc::default(), random: RandomSource::seeded(seed) }
    }
}

impl Policy for Random {
    fn over(&self, set: &Arc<Set>) -> Box<dyn Policy> {
        Box::new(Random { set: set.clone(), random: self.random.fork() })
    }

    fn pick(&self, context: &PickContext<'_>) -> Option<usize> {
        if self.set.is_empty() {
            return None;
        }
        let place =
            admitted(&self.set, context, &self.random, || self.random.below(self.set.len() as u64) as usize);
        self.set[place].begin();
        Some(place)
    }
}

/// How many times another instance is drawn in place of one in slow start, before that one is accepted.
const MAX_DRAWS: u32 = 8;

/// Returns the result of `draw`, which is repeated for instances in slow start, so that they get their
/// reduced share.
pub(super) fn admitted(
    set: &Set,
    context: &PickContext<'_>,
    random: &RandomSource,
    draw: impl Fn() -> usize,
) -> usize {
    let mut place = draw();
    for _ in 0..MAX_DRAWS {
        if set.admits(place, context.now, random) {
            break;
        }
        place = draw();
    }
    place
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Instance;

    /// Guarantee P-2: chi-squared with 99 degrees of freedom is below 148.2 in 99.9 % of cases, and above 61.1 in as many.
    #[test]
    fn picks_are_uniform() {
        let set = Set::new((0..100).map(|i| Instance::new(format!("{i:02}"))));
        let policy = Random::seeded(42).over(&set);
        (0..100_000).for_each(|_| assert!(policy.pick(&PickContext::default()).is_some()));
        let squares = set.members().iter().map(|member| (f64::from(member.in_flight()) - 1_000.0).powi(2));
        let chi_squared = squares.sum::<f64>() / 1_000.0;
        assert!((61.1..148.2).contains(&chi_squared), "{chi_squared}");
    }
}
