//! etcd's protocol, as a Bramah cell speaks it (docs/etcd.md).
//!
//! [`pb`] has the messages, [`Method`] the calls, and [`Status`] their errors. [`framing`] puts messages into gRPC, and
//! [`json`] translates them for the gateway. [`Client`] calls a cell or etcd, and [`snapshot`] reads and writes
//! etcd's snapshot file. The crate knows no cell.

/// The messages, generated from `proto/etcd.proto`.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod pb {
    include!("generated/etcd.rs");
}

mod status;
pub mod methods;
pub mod framing;
pub mod json;
pub mod escape;
mod key_value;
mod client;
pub mod snapshot;

pub use client::{Client, Requests, Responses};
pub use key_value::hash_kv;
pub use methods::Method;
pub use status::{Code, Status};

/// The contents of a keyspace, which the messages are about.
pub use bramah_machine::keyspace;

/// The version of etcd whose behaviour a cell has. Clients read it to decide what they may use.
pub const VERSION: &str = "3.7.0";
