//! The places in which a cell keeps data.

use serde::{Deserialize, Serialize};

/// One of the places in which a cell keeps data. The order of the variants is part of the durable format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "internal; a tool must handle each store")]
pub enum Store {
    /// The nodes, with the registry of services.
    Tree,
    /// etcd's keys.
    Etcd,
    /// Consul's keys.
    Consul,
}

impl Store {
    /// All stores.
    pub const ALL: [Store; 3] = [Store::Tree, Store::Etcd, Store::Consul];

    /// Its name in routes, metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Store::Tree => "tree",
            Store::Etcd => "etcd",
            Store::Consul => "consul",
        }
    }
}
