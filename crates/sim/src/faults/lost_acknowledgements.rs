//! What a caching client sends is lost for a while, and perhaps also what it is sent.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct LostAcknowledgements;

impl Fault for LostAcknowledgements {
    fn name(&self) -> &'static str {
        "lost acknowledgements"
    }

    fn why(&self) -> &'static str {
        "a client that does not answer may still read its cache, so writes wait until its lease is over (guarantee C-1)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts = storm.random().random_range(200..7_000);
        let both_ways = storm.random().random_bool(0.7);
        let host = storm.take_caching_host(lasts)?;
        storm.block(self.name(), storm.links_to_replicas(host, both_ways), lasts);
        Some(format!("a cache cannot {} for {lasts} ms", if both_ways { "send or receive" } else { "send" }))
    }
}
