//! Policies: each picks one instance of a set.

mod round_robin;
mod random;
mod weighted;
mod least_request;
mod two_choices;
mod bounded;
mod maglev;
mod ring;
mod locality;

use std::fmt::Debug;
use std::sync::Arc;

use twox_hash::XxHash3_64;

pub use least_request::LeastRequest;
pub use locality::Locality;
pub use maglev::Maglev;
pub use random::Random;
pub use ring::Ring;
pub use round_robin::RoundRobin;
pub use two_choices::TwoChoices;
pub use weighted::{SmoothWeighted, WeightedRandom};

use crate::{Member, RandomSource, Set, Time};

/// What is known about a call before an instance is picked for it.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct PickContext<'a> {
    /// The current time.
    pub now: Time,
    /// The hash of the key of the call ([`key_of`]), for policies that send the same key to the same
    /// instance.
    pub key: Option<u64>,
    /// Instances to avoid, such as those of earlier attempts. Another one is picked if there is one.
    pub avoid: &'a [&'a str],
}

impl PickContext<'static> {
    /// Creates a context for this time, without a key.
    pub fn at(now: Time) -> Self {
        PickContext { now, key: None, avoid: &[] }
    }
}

impl PickContext<'_> {
    /// Sets the key.
    #[must_use]
    pub fn with_key(self, key: &[u8]) -> Self {
        PickContext { key: Some(key_of(key)), ..self }
    }

    /// The old name of [`with_key`](Self::with_key).
    #[deprecated(note = "renamed to `with_key`")]
    #[must_use]
    pub fn about(self, key: &[u8]) -> Self {
        self.with_key(key)
    }

    /// Whether the call should go to another instance if possible.
    pub fn avoids(&self, member: &Member) -> bool {
        self.avoid.contains(&member.id())
    }
}

/// The hash of a key: 64-bit XXH3. It is the same in every process, and in future versions.
pub fn key_of(key: &[u8]) -> u64 {
    XxHash3_64::oneshot(key)
}

/// Picks an instance for each call.
///
/// The [`Member`](crate::Member) records how calls end (`end`), and all policies see its live state. A policy
/// belongs to one [`Set`]. When the set changes, [`over`](Policy::over) rebuilds the policy for the new set
/// and carries over its state, such as the round-robin position.
///
/// To write your own policy, implement these two methods. Many threads call them at the same time.
pub trait Policy: Debug + Send + Sync {
    /// The same policy for another set. It may build tables here, and take time in proportion to the set.
    fn over(&self, set: &Arc<Set>) -> Box<dyn Policy>;

    /// The index in the set of the instance for this call. The policy [begins](crate::Member::begin) the call
    /// there, so that two threads see each other's picks. `None` if the set is empty.
    fn pick(&self, context: &PickContext<'_>) -> Option<usize>;
}

/// For policies that are chosen at run time.
impl Policy for Box<dyn Policy> {
    fn over(&self, set: &Arc<Set>) -> Box<dyn Policy> {
        (**self).over(set)
    }

    fn pick(&self, context: &PickContext<'_>) -> Option<usize> {
        (**self).pick(context)
    }
}

/// Up to this many instances, each call compares all of them.
const MAX_COMPARED: usize = 32;

/// The default policy for `count` instances: [`LeastRequest`] for up to 32, [`TwoChoices`] by calls in flight
/// for more.
///
/// Comparing 32 instances takes three to four times as long as comparing two, and reduces tail latency. For
/// ten times as many instances it takes ten times as long, while two choices take the same time for any
/// number (`docs/benchmarks.md` has the measurements).
pub fn default_policy(count: usize, seed: u64) -> Box<dyn Policy> {
    if count <= MAX_COMPARED {
        Box::new(LeastRequest::seeded(seed))
    } else {
        Box::new(TwoChoices::least_request(seed))
    }
}

/// [`default_policy`] for the current number of instances.
#[derive(Debug)]
pub struct Automatic {
    random: RandomSource,
    policy: Box<dyn Policy>,
}

impl Automatic {
    /// Creates the policy with no instances.
    pub fn seeded(seed: u64) -> Self {
        Automatic { random: RandomSource::seeded(seed), policy: default_policy(0, seed) }
    }
}

impl Policy for Automatic {
    fn over(&self, set: &Arc<Set>) -> Box<dyn Policy> {
        let policy = default_policy(set.len(), self.random.next()).over(set);
        Box::new(Automatic { random: self.random.fork(), policy })
    }

    fn pick(&self, context: &PickContext<'_>) -> Option<usize> {
        self.policy.pick(context)
    }
}
