//! Puts a replica together, starts it and stops it: [`Server`] on threads of its own, and [`InPlace`] on the caller's
//! runtime. Both start the same `services`.

mod config;
mod threads;
mod unused_services;
mod services;
mod server;
mod in_place;
pub mod probe;
#[cfg(feature = "testing")]
mod test_cell;

use std::time::Duration;

pub use config::ServerConfig;
pub use in_place::{InPlace, start_with_consul};
pub use server::{Server, roll_call};
#[cfg(feature = "testing")]
pub use test_cell::TestCell;

/// How long each part may take to end when the replica stops: the streams of clients, the workers of a runtime, a
/// scheduled backup, the audit log and the traces.
const STOP_LIMIT: Duration = Duration::from_secs(2);
