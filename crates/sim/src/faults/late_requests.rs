//! HTTP requests wait at a follower until their client has gone on.

use super::Fault;
use crate::storm::Storm;

pub(super) struct LateRequests;

impl Fault for LateRequests {
    fn name(&self) -> &'static str {
        "late requests"
    }

    fn why(&self) -> &'static str {
        "a request that its client has given up on must not undo what that client did next"
    }

    fn strike(&self, storm: &mut Storm) -> Option<String> {
        storm
            .afterwards(self.name(), Storm::overtake_requests)
            .then(|| "they come when all other faults are over".to_owned())
    }
}
