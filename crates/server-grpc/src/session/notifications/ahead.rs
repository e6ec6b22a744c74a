//! Holds back the watches that begin after a revision which this replica has not reached, until a read barrier has shown
//! whether the replica was behind.

use std::collections::BTreeMap;

use bramah_cell::Cell;
use bramah_server_front::translate;
use bramah_wire::v1;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

/// The watches of one stream that wait for a barrier, by their numbers.
#[derive(Default)]
pub(super) struct WatchesAhead {
    /// They arrived before the present barrier began.
    covered: BTreeMap<u64, v1::Watch>,
    later: BTreeMap<u64, v1::Watch>,
    barrier: Option<BoxFuture<'static, Result<(), v1::Failure>>>,
}

impl WatchesAhead {
    /// The number of the watch must not be in use.
    pub(super) fn add(&mut self, watch: v1::Watch) {
        self.later.insert(watch.number, watch);
    }

    /// Returns whether the watch was waiting.
    pub(super) fn remove(&mut self, number: u64) -> bool {
        self.covered.remove(&number).or_else(|| self.later.remove(&number)).is_some()
    }

    /// The watches whose barrier has ended, and its result. Cancel-safe.
    pub(super) async fn next(&mut self, cell: &Cell) -> (Vec<v1::Watch>, Result<(), v1::Failure>) {
        if self.barrier.is_none() && !self.later.is_empty() {
            self.covered = std::mem::take(&mut self.later);
            self.barrier = Some(pass_barrier(cell.clone()).boxed());
        }
        let Some(barrier) = &mut self.barrier else { return std::future::pending().await };
        let passed = barrier.await;
        self.barrier = None;
        (std::mem::take(&mut self.covered).into_values().collect(), passed)
    }
}

async fn pass_barrier(cell: Cell) -> Result<(), v1::Failure> {
    // After the deadline of a call, the watches get a transient failure, and the client sends them again.
    let passed = cell.read_barrier(translate::deadline(0)).await;
    passed.map(drop).map_err(|error| translate::propose_failure(&error))
}
