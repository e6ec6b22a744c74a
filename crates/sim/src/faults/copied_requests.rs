//! An HTTP client sends delayed copies of each request to several replicas.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct CopiedRequests;

impl Fault for CopiedRequests {
    fn name(&self) -> &'static str {
        "copied requests"
    }

    fn why(&self) -> &'static str {
        "proxies and impatient clients repeat requests, and each idempotency key counts once (guarantee S-6)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts = storm.random().random_range(3_000..8_000);
        storm.count_over_http(self.name(), lasts);
        Some(format!("an HTTP client repeats its requests for {lasts} ms"))
    }
}
