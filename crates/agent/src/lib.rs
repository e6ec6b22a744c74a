//! `bramah agent`, for hosts whose programs talk to Consul at `localhost`.
//!
//! # How it works
//!
//! It has no gossip. One session shows its `presence`, and it is the keeper of its node's checks. It `forward`s each request to an
//! `upstream` replica, which decides whether the caller may do it.
//!
//! With a data folder, the host owns its registrations. The `ledger` has what the cell has accepted, each entry with the token that
//! has registered it, and the changes that the cell has not seen yet. During an `outage`, the agent answers from there. Afterwards, and
//! whenever the node differs from the ledger, `agreement` sends what is missing with those tokens, and removes what is left over.
//!
//! **Unstable.** This is a part of the program `bramah`. Any release may change any of it.

#![allow(
    missing_docs,
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "the crate is unstable"
)]

mod hcl;
pub mod config;
mod entries;
mod ledger;
mod folder;
mod upstream;
mod host;
mod membership;
mod outage;
mod agreement;
mod presence;
mod metrics;
mod forward;
mod watches;
mod dns;
mod ports;
mod run;

pub use bramah_consul::names::of_service as service_name;
pub use config::Config;
pub use folder::Folder;
pub use host::{Local, Options};
pub use ledger::Ledger;
pub use ports::{Ports, check_tls};
pub use run::Agent;
pub use upstream::transport;
