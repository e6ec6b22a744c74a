//! `bramah agent`, for hosts whose programs talk to Consul at `localhost`.
//!
//! It has no gossip and no data folder. One session shows its `presence`, and it is the keeper of its node's checks. It forwards
//! everything else to an `upstream` replica, which also stores what is registered.
//!
//! **Unstable.** This is a part of the program `bramah`. Any release may change any of it.

#![allow(missing_docs, clippy::exhaustive_structs, reason = "the crate is unstable")]

mod hcl;
mod config;
mod upstream;
mod host;
mod presence;
mod forward;
mod dns;
mod run;

pub use bramah_consul::names::of_service as service_name;
pub use config::Config;
pub use host::{Local, Options};
pub use run::Agent;
