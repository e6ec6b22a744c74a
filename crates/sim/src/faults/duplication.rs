//! Data arrives a second time on another connection, perhaps long after.

use super::Fault;
use crate::storm::Storm;

pub(super) struct Duplication;

impl Fault for Duplication {
    fn name(&self) -> &'static str {
        "duplication"
    }

    fn why(&self) -> &'static str {
        "a copy of a vote, an append or a command must change nothing (Raft section 5.5; guarantee S-6)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        let replica = storm.any_up()?;
        let host = storm.host_of(replica);
        let port = storm.network().replay(host)?;
        storm.was_replayed(port);
        storm.fired(self.name());
        Some(format!("replica {} gets the beginning of an old connection again", replica + 1))
    }
}
