//! What tools see of the three stores. They ask an [`Inventory`], whether the state is that of a replica or of a backup.

mod rows;
mod inventory;
mod usage;
mod tree;
mod etcd;
mod consul;

pub use bramah_machine::internal::access::Store;
use bramah_machine::keyspace::Token;
use bramah_machine::{Principal, State};

pub use self::inventory::{Entry, Inventory, Result, Rows};
pub use self::rows::{LockSummary, Page, Part, SessionSummary, StoreUsage};
pub use self::usage::usage;

/// A store as a caller may see it. `token` is that of etcd's Auth.
pub fn open<'a>(
    store: Store,
    state: &'a State,
    principal: &'a Principal,
    token: Option<&'a Token>,
) -> Result<Box<dyn Inventory + 'a>> {
    Ok(match store {
        Store::Tree => Box::new(tree::Tree { state, principal }),
        Store::Etcd => Box::new(etcd::Etcd::open(state, principal, token)?),
        Store::Consul => Box::new(consul::Consul::open(state, principal)),
    })
}
