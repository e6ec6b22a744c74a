//! Tells whether a client has the replica to itself.

use std::time::Duration;

use tokio::time::Instant;

/// A client counts as a user of the replica for this long after a request.
pub const ACTIVE_FOR: Duration = Duration::from_secs(5);

/// While others use the replica too, a client that has paused may make the requests of this time at once.
pub const BURST: Duration = Duration::from_millis(100);

/// The newest request, and the newest one of any other client.
pub struct RecentClients<Id> {
    last: Option<(Id, Instant)>,
    last_of_other: Option<Instant>,
}

impl<Id> Default for RecentClients<Id> {
    fn default() -> Self {
        Self { last: None, last_of_other: None }
    }
}

impl<Id: PartialEq> RecentClients<Id> {
    /// Notes a request. Returns whether another client uses the replica.
    pub fn note(&mut self, client: Id, now: Instant) -> bool {
        if let Some((_, at)) = self.last.take_if(|(last, _)| *last != client) {
            self.last_of_other = Some(at);
        }
        self.last = Some((client, now));
        self.last_of_other.is_some_and(|last| now - last < ACTIVE_FOR)
    }
}
