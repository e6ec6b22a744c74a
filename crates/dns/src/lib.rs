//! A DNS server for a service registry, over UDP and TCP. It encodes all records in advance.
//!
//! [`Server`] follows a [`Directory`], which provides a sequence of immutable [`View`]s. The server encodes
//! the records of each service that changed, and replaces its table as a whole. To answer a query, it parses
//! the query without allocating, finds the records, and copies them. `docs/dns.md` describes the names, and
//! what is refused.

mod platform;
mod counts;
mod name;
mod query;
mod view;
mod settings;
#[allow(missing_docs, clippy::exhaustive_enums, clippy::exhaustive_structs, reason = "internal")]
mod consul;
mod zone;
mod order;
mod table;
mod answer;
mod alias;
mod forward;
mod recursion;
mod udp;
mod tcp;
mod server;

pub use counts::Counts;
pub use name::{Name, NameError};
pub use server::{Server, StartError};
pub use settings::{Forward, NameServer, NoneHealthy, Order, Settings, SettingsError};
pub use view::{Directory, Instance, Service, View};

/// Answers single queries without a network, for tests and measurements.
pub mod direct {
    pub use crate::answer::{Reply, Responder, Transport};
    pub use crate::table::{Builder, Table};
    pub use crate::zone::Zone;
}

/// What the other crates of Bramah need from this one. **It is unstable:** any release may change or remove any of it.
#[doc(hidden)]
pub mod internal {
    pub use crate::answer::{MAX_CONSUL_UDP_BYTES, respond_to};
    pub use crate::consul::{Asker, ClosedBy, ConsulNames, ConsulZone, Endpoint, Host};
    pub use crate::recursion::Recursion;
    pub use crate::server::{consul_table, start_with_consul};
}
