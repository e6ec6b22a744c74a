//! What the protocols for clients and the duties of the leader share. It uses only the public interface of the cell.
//!
//! A front end implements [`protocol::Protocol`]. It authenticates callers with `identity`, and limits their request rates
//! and memory with `admission`. `calls` executes single calls for gRPC and for the HTTP API. `translate` turns messages
//! into commands, and outcomes into messages. `reports` has all that only tells what the replica does.
//!
//! **Unstable.** This is a part of `bramah-server`, which exports what programs may use. All else can change in any release.

#![allow(
    missing_docs,
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "the crate is unstable"
)]

pub mod identity;
pub mod admission;
pub mod backups;
pub mod audit;
mod transport;
pub mod dns_directory;
pub mod pinned;
pub mod denial;
pub mod translate;
pub mod members;
pub mod reports;
mod sessions;
pub mod calls;
pub mod closing;
pub mod dialer;
mod bridges;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod fuzz;

pub use bridges::{etcd, mirrors};
pub use calls::{grpc_callers, observer, other_sessions, writer};
pub use sessions::{expiry, keep_alive_batcher, opening, watch_start};
pub use transport::{connection, encryption, expected_cell, protocol};

use std::time::Duration;

/// How often background tasks look for something to do. Following the log instead would cost every write something.
pub const LOOK_EVERY: Duration = Duration::from_millis(250);
