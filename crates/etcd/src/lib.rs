//! The etcd protocol, as implemented by a Bramah cell (docs/etcd.md).
//!
//! [`pb`] contains the messages, [`Method`] lists the methods, and [`Status`] describes their errors. [`framing`]
//! frames messages for gRPC, and [`json`] converts them for the JSON gateway. [`Client`] calls a cell or etcd, and
//! [`snapshot`] reads and writes etcd snapshot files. This crate does not depend on a running cell.

/// The messages, generated from `proto/etcd.proto`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::exhaustive_enums, clippy::exhaustive_structs)]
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
#[doc(hidden)]
pub mod moving;

pub use client::{Client, Requests, Responses};
pub use key_value::hash_kv;
pub use methods::Method;
pub use status::{Code, Status};

/// The keyspace data model that the messages refer to.
pub use bramah_machine::keyspace;

/// The etcd version that a cell is compatible with. Clients read it to decide which features they may use.
pub const VERSION: &str = "3.7.0";
