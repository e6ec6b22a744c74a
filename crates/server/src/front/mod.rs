//! What the protocols for clients share. It uses only the public interface of the cell.
//!
//! `calls` executes single calls for gRPC and for the HTTP API. `translate` turns messages into commands, and outcomes
//! into messages.

pub(crate) mod keep_alive_batcher;
pub(crate) mod expected_cell;
pub(crate) mod dns_directory;
pub(crate) mod connection;
pub(crate) mod pinned;
pub(crate) mod translate;
pub(crate) mod watch_start;
pub(crate) mod observer;
mod batcher;
pub(crate) mod members;
pub(crate) mod status;
pub(crate) mod opening;
mod session_addresses;
pub(crate) mod calls;
pub(crate) mod other_sessions;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod fuzz;

use std::time::Duration;

/// How often background tasks look for something to do. Following the log instead would cost every write something.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);
