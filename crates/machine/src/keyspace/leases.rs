//! Leases, and when they end.
//!
//! A renewal is a command, and a lease ends by the time of the cell. That time never runs faster than the monotonic
//! clock of the leader, and stands still without one, so a lease does not end early (guarantee V-4).

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::error::Error;

/// Shorter times to live are raised to this many seconds, as etcd does.
pub const MIN_TTL: i64 = 2;
/// Maximum time to live in seconds.
pub const MAX_TTL: i64 = 9_000_000_000;

/// About how much memory a lease takes.
pub(super) const LEASE_BYTES: u64 = 96;

/// A lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Lease {
    /// For how many seconds it is granted and renewed.
    pub ttl: i64,
    /// When it expires, in cell time.
    pub ends_ms: u64,
}

/// All leases.
#[derive(Clone, Debug, Default)]
pub struct Leases {
    by_id: OrdMap<i64, Lease>,
    by_end: OrdSet<(u64, i64)>,
}

impl Leases {
    /// A lease, if it has not been revoked.
    pub fn get(&self, id: i64) -> Option<Lease> {
        self.by_id.get(&id).copied()
    }

    /// All leases, in the order of their ids.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i64, Lease)> {
        self.by_id.iter().map(|(id, lease)| (*id, *lease))
    }

    /// The number of leases.
    pub fn count(&self) -> u64 {
        self.by_id.len() as u64
    }

    /// When the next lease ends, and its id.
    pub fn next_end(&self) -> Option<(u64, i64)> {
        self.by_end.get_min().copied()
    }

    /// The ids of the leases that are over, the oldest first. Times are whole milliseconds, so a lease is over only in
    /// the one after its end.
    pub(super) fn over_at(&self, now_ms: u64) -> impl Iterator<Item = i64> {
        self.by_end.iter().take_while(move |(ends_ms, _)| *ends_ms < now_ms).map(|(_, id)| *id)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.count() * LEASE_BYTES
    }

    /// Returns the time to live that the lease gets.
    pub(super) fn grant(&mut self, id: i64, ttl: i64, now_ms: u64) -> Result<i64, Error> {
        let ttl = ttl.max(MIN_TTL);
        self.restore(id, Lease { ttl, ends_ms: end_of(ttl, now_ms) }).map(|()| ttl)
    }

    pub(crate) fn restore(&mut self, id: i64, lease: Lease) -> Result<(), Error> {
        match () {
            () if id == 0 => return Err(Error::LeaseNotFound),
            () if !(MIN_TTL..=MAX_TTL).contains(&lease.ttl) => return Err(Error::TtlTooLarge),
            () if self.by_id.contains_key(&id) => return Err(Error::LeaseExists),
            () => {}
        }
        self.by_id.insert(id, lease);
        self.by_end.insert((lease.ends_ms, id));
        Ok(())
    }

    /// Returns the time to live.
    pub(super) fn renew(&mut self, id: i64, now_ms: u64) -> Result<i64, Error> {
        let lease = self.by_id.get_mut(&id).ok_or(Error::LeaseNotFound)?;
        self.by_end.remove(&(lease.ends_ms, id));
        lease.ends_ms = end_of(lease.ttl, now_ms);
        self.by_end.insert((lease.ends_ms, id));
        Ok(lease.ttl)
    }

    pub(super) fn remove(&mut self, id: i64) -> Result<(), Error> {
        let lease = self.by_id.remove(&id).ok_or(Error::LeaseNotFound)?;
        self.by_end.remove(&(lease.ends_ms, id));
        Ok(())
    }

    /// Gives every lease its whole time again.
    pub(crate) fn renew_all(&mut self, now_ms: u64) {
        for (id, _) in self.clone().iter() {
            let _ = self.renew(id, now_ms);
        }
    }
}

fn end_of(ttl: i64, now_ms: u64) -> u64 {
    now_ms.saturating_add(ttl.unsigned_abs().saturating_mul(1_000))
}
