//! The keyspace: flat keys with revisions, history, leases and users, which behave as those of etcd (docs/etcd.md).
//!
//! It is part of the [`State`](crate::State) next to the tree, and has a revision of its own. A [`Call`] changes it.
//! The reply to a call is not replicated: only the replica that sent the call computes it, into its [`Effects`].
//!
//! The keyspace never reads the tree. The state passes in what the ACLs and the quota allow.

mod error;
mod key_range;
mod version;
mod index;
mod store;
mod query;
mod leases;
mod auth;
mod access;
mod senders;
mod txn;
mod records;
mod mirrored;
pub(crate) mod changes;
pub(crate) mod move_cause;
pub(crate) mod link;
mod call;
pub(crate) mod quotas;
pub(crate) mod contested;
mod effort;
#[cfg(test)]
mod tests;

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

pub(crate) use access::ByAcls;
pub use access::{ACL, Access, Token};
pub use auth::{Auth, AuthChange, Grant, MAX_NAME_BYTES, ROOT, Role, User};
pub use call::{Call, Effects, ImportStep, Operation, Origin};
pub(crate) use call::{Sharing, Surroundings};
pub(crate) use contested::lock_of;
pub use error::Error;
pub(crate) use index::GROUP;
pub use key_range::KeyRange;
pub use leases::{Lease, Leases, MAX_TTL, MIN_TTL};
pub use query::{Found, Query, Reading, SortTarget};
pub use records::{Record, Totals};
pub(crate) use senders::{Sender, Senders};
pub use store::Store;
pub(crate) use txn::COMPARES_PER_ENTRY;
pub use txn::{Applied, Branches, Compare, Delete, Put, Read, Reply, Step, Target, Txn};
pub use version::{KeyEvent, Version};

/// The first cell version that has a keyspace.
pub const SINCE_VERSION: u32 = 3;

/// Maximum size of an encoded request with a [`Call`]: etcd's 1.5 MiB, and room for the other fields.
pub const MAX_CALL_BYTES: usize = (1536 + 64) << 10;

/// The same from [`HISTORY_VERSION`](crate::HISTORY_VERSION) on: 10 MiB, the most that etcd recommends.
pub const MAX_LARGE_CALL_BYTES: usize = (10 * 1024 + 64) << 10;

/// Maximum size of the keyspace, with its history, if the root has no quota of bytes and the cell has no capacity.
pub const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// The keyspace of a cell. Cloning copies only pointers, and a clone is not affected by later changes.
#[derive(Clone, Debug, Default)]
pub struct Keyspace {
    pub(crate) store: Store,
    pub(crate) leases: Leases,
    pub(crate) auth: Auth,
    pub(crate) alarms: OrdSet<Alarm>,
    pub(crate) senders: senders::Senders,
    pub(crate) import: Option<Import>,
}

/// An alarm that an operator has raised. It refuses writes until it is disarmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Alarm {
    /// The member that it names.
    pub member: u64,
    /// Whether it is a corruption alarm, as opposed to a no-space alarm.
    pub is_corruption: bool,
}

/// An import that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Import {
    id: u64,
    last_step_ms: u64,
}

impl Keyspace {
    /// The keys and their history.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The leases.
    pub fn leases(&self) -> &Leases {
        &self.leases
    }

    /// The users and roles.
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// The alarms that operators have raised.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.alarms.iter().copied()
    }

    /// Whether an import is in progress. Nobody may use the keyspace during an import.
    pub fn is_importing(&self) -> bool {
        self.import.is_some()
    }

    /// About how much memory the keys, their history, the leases, the users and the roles take. The quota limits this.
    pub fn bytes(&self) -> u64 {
        self.store.bytes() + self.leases.bytes() + self.auth.bytes
    }
}
