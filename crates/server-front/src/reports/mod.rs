//! What a replica tells about itself and its cell. Nothing here changes the state, or decides about a call.

pub mod process;
pub mod warnings;
pub mod metrics;
pub mod stores;
pub mod rights;
pub mod shared_settings;
pub mod status;
pub mod overview;
