//! Somebody tries to learn what is hidden.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct CuriousCaller;

impl Fault for CuriousCaller {
    fn name(&self) -> &'static str {
        "curious caller"
    }

    fn why(&self) -> &'static str {
        "a principal that may not read a node learns nothing about it from answers, refusals, listings or events, whoever leads (guarantee A-2)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let lasts = storm.random().random_range(4_000..12_000);
        storm
            .hide_and_probe(self.name(), lasts)
            .then(|| format!("somebody tries to learn secrets for {lasts} ms"))
    }
}
