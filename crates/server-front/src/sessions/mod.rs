//! What the protocols share to open, renew and end sessions. The sessions themselves are in the replicated state.

pub mod keep_alive_batcher;
pub mod expiry;
pub mod watch_start;
pub mod opening;
pub(crate) mod session_addresses;
