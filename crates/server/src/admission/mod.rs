//! What clients may take of a replica: its time, its threads and its memory. All protocols share these limits.

pub(crate) mod recent_clients;
mod rate_limiter;
mod principal_rates;
mod fairness;
mod pool;
mod memory;
mod submission;

pub(crate) use fairness::give_way;
pub(crate) use memory::{Budget, Charge, NoMemory, Pause, Share};
pub(crate) use pool::{Pool, PoolError};
pub(crate) use principal_rates::PrincipalRates;
pub(crate) use rate_limiter::RateLimiter;
pub(crate) use submission::Submission;

use std::sync::Arc;

/// How much memory all clients together may make a replica hold.
const MEMORY_BYTES: usize = 384 << 20;

/// A request takes this many times its size: as it arrives, decoded, and encoded for the log.
pub(crate) const REQUEST_COPIES: usize = 3;

/// How many long reads run at the same time.
const LONG_READS: usize = 4;

/// The limits of one replica.
pub(crate) struct Admission {
    pub(crate) memory: Arc<Budget>,
    /// For reads of many nodes or keys, and for encoding large messages.
    pub(crate) long_reads: Pool,
    pub(crate) rates: PrincipalRates,
}

impl Admission {
    pub(crate) fn new(principal_rates: &[(String, u32)]) -> Self {
        Self {
            memory: Budget::new(MEMORY_BYTES),
            long_reads: Pool::new(LONG_READS),
            rates: PrincipalRates::new(principal_rates),
        }
    }
}
