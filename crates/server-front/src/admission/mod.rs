//! What clients may take of a replica: its time, its threads and its memory. All protocols share these limits.

pub mod recent_clients;
pub mod callers;
mod rate_limiter;
mod principal_rates;
mod congestion;
mod pool;
mod memory;
mod brake;
mod revocable;
mod submission;

pub use brake::{Brake, give_way};
pub use congestion::Congestion;
pub use memory::{Budget, Charge, NoMemory, Share};
pub use pool::{Pool, PoolError};
pub use principal_rates::PrincipalRates;
pub use rate_limiter::RateLimiter;
pub use revocable::Revocable;
pub use submission::Submission;

use std::sync::Arc;
use std::time::Duration;

use bramah_cell::Cell;
use bramah_machine::State;
use tokio::time::Instant;

use self::callers::Callers;

/// All clients together may make a replica hold a sixth of its memory limit, within these bounds. The lower one
/// admits the largest request.
const MEMORY_BYTES: (u64, u64) = (96 << 20, 384 << 20);

/// How long a client of any protocol may take to begin its connection, to send a request, or to take data that waits for it.
pub const SLOW_CLIENT_LIMIT: Duration = Duration::from_secs(30);

/// How long work without a deadline waits for its turn, where only a few pieces may run at a time.
pub const TURN_LIMIT: Duration = Duration::from_secs(10);

/// A request takes this many times its size: as it arrives, decoded, and encoded for the log.
pub const REQUEST_COPIES: usize = 3;

/// How many long reads run at the same time.
const LONG_READS: usize = 4;

/// The limits of one replica.
pub struct Admission {
    pub memory: Arc<Budget>,
    /// For reads of many nodes or keys, and for encoding large messages.
    pub long_reads: Pool,
    /// For pages, whose size is limited. They never wait behind the unlimited ranges of etcd.
    pages: Pool,
    pub congestion: Arc<Congestion>,
    pub rates: PrincipalRates,
    pub callers: Callers,
}

impl Admission {
    pub fn new(principal_rates: &[(String, u32)], memory_limit: Option<u64>) -> Self {
        let bytes = memory_limit.map_or(u64::MAX, |limit| limit / 6).clamp(MEMORY_BYTES.0, MEMORY_BYTES.1);
        Self {
            memory: Budget::new(bytes as usize),
            long_reads: Pool::new(LONG_READS),
            pages: Pool::new(LONG_READS),
            congestion: Arc::default(),
            callers: Callers::default(),
            rates: PrincipalRates::new(principal_rates),
        }
    }

    /// Reads one page of a listing on another thread, after a short pause if writes are late.
    pub async fn read_page<R: Send + 'static>(
        &self,
        cell: &Cell,
        deadline: Instant,
        read: impl FnOnce(&State) -> R + Send + 'static,
    ) -> Result<R, PoolError> {
        self.congestion.wait(congestion::MAX_PAUSE).await;
        self.pages.run(cell, deadline, read).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_replica_gives_its_clients_less_memory() {
        let budget = |limit| Admission::new(&[], limit).memory.figures().0 >> 20;
        assert_eq!([Some(128 << 20), Some(768 << 20), Some(8 << 30), None].map(budget), [96, 128, 384, 384]);
    }
}
