//! Load balancing: decides which instance of a service gets a call. The crate does no I/O, and can be used
//! alone.
//!
//! The crate has no clock, thread or source of randomness of its own. The caller passes the time as [`Time`],
//! and a seed for random numbers ([`RandomSource`]). The same calls therefore give the same picks, and tests and
//! simulations need nothing else.
//!
//! ```
//! use std::time::Duration;
//! use bramah_balance::{Balancer, Instance, Outcome, PickContext, Settings, Time};
//!
//! let balancer = Balancer::new(Settings::default(), Time::ZERO);
//! balancer.update(Time::ZERO, ["a", "b", "c"].map(Instance::new));
//!
//! let call = balancer.pick(&PickContext::at(Time::ZERO))?;
//! println!("speak to {}", call.id());
//! call.end(Time::ZERO + Duration::from_millis(7), Outcome::Success);
//! # Ok::<(), bramah_balance::PickError>(())
//! ```
//!
//! # Overview
//!
//! * A [`Policy`] picks one of a [`Set`] of instances. It sees those that can be picked, with their weights,
//!   zones and live state ([`Member`]): calls in flight, latency, failures. `docs/balancing.md` says which
//!   policy to choose, with measurements.
//! * A [`Balancer`] wraps a policy with the features needed in production. It keeps the state of instances
//!   that stay when the set changes, excludes unhealthy ones, ejects outliers, ramps up new ones gradually,
//!   and ignores health if too few instances are healthy.
//! * [`RetryState`] and a [`RetryBudget`] decide whether to retry a failed call, and how long each attempt
//!   may take. [`Hedging`] decides when to send a second attempt while the first is still running.
//!
//! All types can be used from many threads. No lock is held during a call, and a pick takes a lock only where
//! the documentation says so.

mod time;
mod random_source;
mod decaying;
mod slow_start;
mod member;
mod set;
mod policy;
mod outliers;
mod balancer;
mod budget;
mod retries;
mod hedging;

pub use balancer::{Balancer, Call, PickError, Settings};
pub use budget::{BudgetSettings, RetryBudget};
pub use hedging::{HedgeSettings, Hedging};
pub use member::{Instance, LoadSettings, Member, Outcome};
pub use outliers::OutlierSettings;
pub use policy::{
    Automatic, LeastRequest, Locality, Maglev, PickContext, Policy, Random, Ring, RoundRobin, SmoothWeighted,
    TwoChoices, WeightedRandom, default_policy, key_of,
};
pub use random_source::RandomSource;
pub use retries::{GiveUp, Retry, RetryState, TrySettings};
pub use set::Set;
pub use slow_start::SlowStart;
pub use time::Time;

/// The old name of [`PickContext`].
#[deprecated(note = "renamed to `PickContext`")]
pub type Ask<'a> = PickContext<'a>;
/// The old name of [`RandomSource`].
#[deprecated(note = "renamed to `RandomSource`")]
pub type Chance = RandomSource;
/// The old name of [`RetryState`].
#[deprecated(note = "renamed to `RetryState`")]
pub type Tries = RetryState;
