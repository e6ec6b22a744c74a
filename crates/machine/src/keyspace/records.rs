//! The contents of a keyspace as a list, in which they move between a cell and etcd.

use serde::{Deserialize, Serialize};

use super::Keyspace;
use super::auth::{Role, User};
use super::error::Error;
use super::version::Version;

/// No imported revision or count is greater, so that it stays far below the bound of snapshots however it grows.
const MAX_IMPORTED: i64 = 1 << 56;

/// One item of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Record {
    /// A version of a key. Versions come in the order of their revisions.
    Version(Version),
    /// A lease. Its time to live restarts on import.
    Lease {
        /// Its id.
        id: i64,
        /// Its time to live in seconds.
        ttl: i64,
    },
    /// A user with its name.
    User(String, User),
    /// A role with its name.
    Role(String, Role),
}

/// The keyspace's metadata besides its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Totals {
    /// The revision of the latest change.
    pub revision: i64,
    /// The compacted revision; -1 for none.
    pub compacted: i64,
    /// Whether Auth is enabled.
    pub auth_is_enabled: bool,
    /// The revision of Auth.
    pub auth_revision: u64,
}

impl Keyspace {
    /// All records. This sorts all keys: call it on a clone, not on the thread that applies entries.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let versions = self.store.versions().map(|version| Record::Version((**version).clone()));
        let leases = self.leases.iter().map(|(id, lease)| Record::Lease { id, ttl: lease.ttl });
        let users = self.auth.users().map(|(name, user)| Record::User(name.to_owned(), user.clone()));
        let roles = self.auth.roles().map(|(name, role)| Record::Role(name.to_owned(), role.clone()));
        versions.chain(leases).chain(users).chain(roles)
    }

    /// The keyspace's metadata besides its records.
    pub fn totals(&self) -> Totals {
        Totals {
            revision: self.store.revision,
            compacted: self.store.compacted,
            auth_is_enabled: self.auth.is_enabled,
            auth_revision: self.auth.revision,
        }
    }

    pub(super) fn add_record(&mut self, record: Record, now_ms: u64) -> Result<(), Error> {
        match record {
            Record::Version(version) if version.revision.max(version.puts) > MAX_IMPORTED => {
                Err(Error::OutOfOrder)
            }
            Record::Version(version) => self.store.restore(version.into()),
            Record::Lease { id, ttl } => self.leases.grant(id, ttl, now_ms).map(drop),
            Record::User(name, mut user) => {
                user.roles.sort_unstable();
                self.auth.add_user(name, User { password_revision: 0, ..user })
            }
            Record::Role(name, role) => self.auth.add_role(name, role),
        }
    }

    pub(super) fn finish_import(&mut self, totals: Totals) -> Result<(), Error> {
        let is_sane = totals.revision <= MAX_IMPORTED && totals.auth_revision <= MAX_IMPORTED as u64;
        if is_sane { self.set_totals(totals) } else { Err(Error::OutOfOrder) }
    }

    /// Completes a keyspace whose records were added.
    pub(crate) fn set_totals(&mut self, totals: Totals) -> Result<(), Error> {
        if totals.auth_revision > u64::MAX / 2 {
            return Err(Error::OutOfOrder);
        }
        self.store.restore_revisions(totals.revision, totals.compacted)?;
        self.auth.revision = totals.auth_revision;
        if totals.auth_is_enabled { self.auth.enable() } else { Ok(()) }
    }
}
