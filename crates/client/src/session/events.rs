//! What can happen to a client's session as a whole (guarantees E-1, S-4).

use std::time::Duration;

use serde::Serialize;

/// How many events wait for a reader. When there are more, the oldest are left out.
pub(crate) const BUFFER: usize = 64;

/// The leader of a cell, as a replica knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Leader {
    /// The replica number.
    pub replica: u64,
    /// The leader's term.
    pub term: u64,
    /// The client address.
    pub address: String,
}

/// Whether the client knows that its session is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SessionState {
    /// The lease is valid, so the session is alive.
    Healthy,
    /// The lease has run out by the client's conservative estimate, so the session may have expired. Calls
    /// wait.
    Jeopardy,
}

/// An event of a client's session.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionEvent {
    /// The lease has run out, as far as the client knows. The session may have lost its handles and locks, and calls
    /// wait. [`SessionEvent::Safe`] or [`SessionEvent::Expired`] follows within the grace period.
    Jeopardy {
        /// The session.
        session: u64,
        /// How long the client waits before it gives the session up.
        grace: Duration,
    },
    /// The session has recovered from jeopardy, with all its handles and locks.
    Safe {
        /// The session.
        session: u64,
    },
    /// The session has expired, and with it all its handles and locks.
    Expired {
        /// The session.
        session: u64,
        /// Why the session expired.
        reason: String,
    },
    /// The cell has a new leader, or the same leader in a new term.
    LeaderChanged {
        /// The new leader.
        leader: Leader,
    },
}
