//! An operator ends the session of a client that holds a lock or has a cache, or deletes its lock.

use rand::RngExt;

use super::Fault;
use crate::storm::Storm;

pub(super) struct EndedSession;

impl Fault for EndedSession {
    fn name(&self) -> &'static str {
        "ended session"
    }

    fn why(&self) -> &'static str {
        "its client may trust its locks and its cache until it is told, or until its lease has run out (guarantees S-12, L-8)"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        // During the storm, few holders are cut off or dead when their sessions are ended.
        storm.afterwards(self.name(), |storm, fault| {
            storm.end_sessions_of_holders(fault);
            storm.delete_locks_of_holders();
        });
        if storm.random().random_bool(0.5) {
            return None;
        }
        let session = storm.end_any_session(self.name())?;
        Some(format!("an operator ends session {session}"))
    }
}
