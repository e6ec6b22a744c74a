//! Runs long work on other threads than the front end, and only a few pieces at a time.

use std::sync::Arc;

use bramah_cell::Cell;
use bramah_machine::State;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// When a client should retry after a refusal, in milliseconds.
const RETRY_AFTER_MS: u32 = 100;

/// Work waits for its turn in the order of arrival. What waits counts towards the memory of its connection.
pub struct Pool(Arc<Semaphore>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolError {
    /// It was not the turn of the work until its deadline.
    Busy,
    Stopping,
}

impl Pool {
    pub fn new(threads: usize) -> Self {
        Self(Arc::new(Semaphore::new(threads)))
    }

    /// `work` gets the state that the replica has when it begins.
    pub async fn run<R: Send + 'static>(
        &self,
        cell: &Cell,
        deadline: Instant,
        work: impl FnOnce(&State) -> R + Send + 'static,
    ) -> Result<R, PoolError> {
        let Ok(Ok(place)) = timeout_at(deadline, Arc::clone(&self.0).acquire_owned()).await else {
            return Err(PoolError::Busy);
        };
        let working = cell.read_long(move |state| {
            let _place = place;
            work(state)
        });
        working.await.map_err(|_| PoolError::Stopping)
    }
}

impl From<PoolError> for v1::Failure {
    fn from(error: PoolError) -> Self {
        let (code, message) = match error {
            PoolError::Busy => {
                (Code::Overloaded, "too many long reads are in progress on this replica; try again")
            }
            PoolError::Stopping => (Code::Unavailable, "this replica is stopping; ask another one"),
        };
        let message = message.to_owned();
        v1::Failure { code: code.into(), message, retry_after_ms: RETRY_AFTER_MS, ..v1::Failure::default() }
    }
}
