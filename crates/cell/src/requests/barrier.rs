//! What a replica learns from the leader before it serves a read or keeps a session alive.

use bramah_machine::SessionId;

/// What [`Cell::barrier`](crate::Cell::barrier) returns.
#[derive(Clone, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Barrier {
    /// State at this index or later contains everything that was acknowledged before the barrier was
    /// requested.
    pub index: u64,
    /// The requested sessions that have ended.
    pub lapsed: Vec<SessionId>,
    /// See [`LeaseRenewal::granted_ms`].
    pub granted_ms: u32,
}

/// What [`Cell::renew_leases`](crate::Cell::renew_leases) returns.
#[derive(Clone, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct LeaseRenewal {
    /// The sessions that have ended, and so have no new lease.
    pub lapsed: Vec<SessionId>,
    /// Each of the other sessions now has a lease of at least this many milliseconds, counted from the call,
    /// and of at least its own `lease_ms`. Tell the client the greater one (guarantee S-2). 0 if there are no
    /// other sessions.
    pub granted_ms: u32,
}

impl From<Barrier> for LeaseRenewal {
    fn from(Barrier { lapsed, granted_ms, .. }: Barrier) -> Self {
        Self { lapsed, granted_ms }
    }
}
