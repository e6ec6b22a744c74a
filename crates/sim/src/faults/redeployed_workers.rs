//! Services with a semaphore and a work queue are closed in the middle of their work.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct RedeployedWorkers;

impl Fault for RedeployedWorkers {
    fn name(&self) -> &'static str {
        "redeployed workers"
    }

    fn why(&self) -> &'static str {
        "each deployment closes clients whose work still runs, which must not give their permits and items to others"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts = storm.random().random_range(4_000..10_000);
        storm.run_workers(self.name(), lasts);
        Some(format!("workers come and go for {lasts} ms"))
    }
}
